"""Compresses the message stored in an inbox item, if that can save a DynamoDB write unit.

The compressed bytes are stored as a string, with seven bits per character. This format is stored, so don't change it.

`claim_check.inbox.kept_messages` says why a row keeps its message.
"""

import math
import zlib
from collections.abc import Mapping
from typing import Any, Final

from claim_check.inbox.kept_messages import KEPT_MESSAGE_BYTES
from claim_check.spec.limits import KIB

WRITE_UNIT_BYTES: Final = KIB

_MESSAGE: Final = "message"
_MARK: Final = "z1"
"""The prefix that identifies the format and dictionary. No JSON starts with it."""

_ZERO_IF_ABSENT: Final = ("leaseUntil", "attemptsSpent")
"""Attributes to omit from a completed row if they're zero. A condition that compares one must allow for that.

Omitting them leaves space for about 70 more bytes of JSON.
"""

_SHORTEST_BYTES: Final = 50
"""A lower bound on the size of a compressed message."""

_RAW_DEFLATE: Final = -13
"""The zlib ``wbits`` for no header or checksum, and an 8 KiB window that fits the dictionary and any message."""

_MEMORY_LEVEL: Final = 5
"""The zlib ``memLevel``. Higher levels take longer to initialize, and don't compress short messages any better."""

_BITS: Final = 7
_LOW_BITS: Final = bytes(byte & 0x7F for byte in range(256))
_HIGH_BIT: Final = bytes(byte >> _BITS for byte in range(256))
_BIT_AS_HIGH_BIT: Final = [bytes((byte >> bit & 1) << _BITS for byte in range(256)) for bit in range(_BITS)]
_INSTEAD_OF_NUL: Final = "\x80"
"""The replacement for NUL characters, which many programs reject when a table is exported to them."""


def with_compressed_message(item: dict[str, Any]) -> dict[str, Any]:
    message = item.get(_MESSAGE, "")
    if not message.startswith("{"):
        return item
    content = message.encode()
    size = _size_at_most(item)
    if _write_units(size - len(content) + _SHORTEST_BYTES) >= _write_units(size) or len(content) > KEPT_MESSAGE_BYTES:
        return item
    compressor = zlib.compressobj(wbits=_RAW_DEFLATE, memLevel=_MEMORY_LEVEL, zdict=DICTIONARY)
    compressed = _MARK + _to_text(compressor.compress(content) + compressor.flush())
    if len(compressed.encode()) >= len(content):
        return item
    stored = item | {_MESSAGE: compressed}
    if item["state"] == "COMPLETED":
        for name in _ZERO_IF_ABSENT:
            if not stored[name]:
                del stored[name]
    return stored


def with_plain_message(item: Mapping[str, Any]) -> Mapping[str, Any]:
    """Reverse `with_compressed_message`. A message that can't be decompressed is left unchanged."""
    message = item.get(_MESSAGE)
    if not isinstance(message, str) or not message.startswith(_MARK):
        return item
    decompressor = zlib.decompressobj(wbits=_RAW_DEFLATE, zdict=DICTIONARY)
    try:
        plain = decompressor.decompress(_from_text(message.removeprefix(_MARK)), KEPT_MESSAGE_BYTES + 1).decode()
    except ValueError, zlib.error:
        return item
    return {**item, _MESSAGE: plain} if decompressor.eof else item


def _write_units(size: int) -> int:
    return math.ceil(size / WRITE_UNIT_BYTES)


def _size_at_most(item: Mapping[str, Any]) -> int:
    """Return an upper bound on the size of an item of strings and numbers. The exact `item_size` is slower."""
    values = [len(value.encode()) if type(value) is str else len(str(value)) // 2 + 2 for value in item.values()]
    return sum(map(len, item)) + sum(values)


def _to_text(data: bytes) -> str:
    """Encode bytes as text: first each byte's low seven bits, then the high bits, packed seven to a character."""
    data += b"\x01" * (-len(data) % _BITS)  # decompression ignores this padding
    high_bits = sum(int.from_bytes(data[bit::_BITS].translate(_HIGH_BIT)) << bit for bit in range(_BITS))
    characters = data.translate(_LOW_BITS) + high_bits.to_bytes(len(data) // _BITS)
    return characters.decode("ascii").replace("\0", _INSTEAD_OF_NUL)


def _from_text(text: str) -> bytes:
    """Reverse `_to_text`. Raise `ValueError` if the string isn't in that format."""
    characters = text.replace(_INSTEAD_OF_NUL, "\0").encode("ascii")
    groups, rest = divmod(len(characters), _BITS + 1)
    if rest:
        raise ValueError("the text is incomplete")
    length = groups * _BITS
    data = bytearray(characters[:length])
    for bit in range(_BITS):
        high_bits = characters[length:].translate(_BIT_AS_HIGH_BIT[bit])
        data[bit::_BITS] = (int.from_bytes(data[bit::_BITS]) | int.from_bytes(high_bits)).to_bytes(len(high_bits))
    return bytes(data)


# --- The preset dictionary -------------------------------------------------------------------------------------------
# It holds strings that are common in small JSON events. Stored rows depend on every byte of it, so never change it. A
# new dictionary needs a new `_MARK`.

_WORDS: Final = (
    "the and for with from that this has been was not your please application/pdf image/jpeg text/plain arn:aws: "
    "us-east-1 .amazonaws.com/ https://www. https://api. @example.com @gmail.com Street pending completed failed "
    "cancelled active success standard default PENDING COMPLETED FAILED ACTIVE SUCCESS CREATED UPDATED"
)
_NUMBERS: Final = (
    "latitude longitude width height duration score priority limit page index sequence balance weight discount tax "
    "subtotal size count version timestamp total price unit_price unitPrice amount quantity"
)
_OBJECTS: Final = (
    "error context properties attributes details detail location device request response object payload user account "
    "customer payment shipping billing address metadata data"
)
_LISTS: Final = "errors roles results records events lines products tags items"
_TEXTS: Final = (
    "Name Type Status Value Key Arn Description action author body brand category channel color comment company "
    "content date domain environment event filename format host key label language level locale message method model "
    "note number operation owner path phone platform provider reason reference region resource role service source "
    "subject summary target text time timezone title token unit username value street line1 city state zip country "
    "code url account_id accountId session_id sessionId request_id requestId transaction_id transactionId product_id "
    "productId customer_id customerId order_id orderId user_id userId first_name firstName last_name lastName "
    "postal_code postalCode updated_at updatedAt created_at createdAt sku email currency description status type name"
)
_VALUES: Final = r"\":null,\"enabled\":true,\"deleted\":false,\"USD\",\"EUR\",T00:00:00.000Z\"},{\"id\":\"+00:00\"}],\""
_ENVELOPE: Final = (
    r'"payloadRef":{"contentType":"application/octet-stream"},"idempotencyKey":"","domainRef":{"Id":"'
    r'{"v":1,"eventVersion":1,"occurredAt":"2027-01-01T00:00:00Z","publishedAt":"202'
    r'Z","inline":{"contentType":"application/json","body":"{\"id\":\"'
)


def _members(names: str, before: str, after: str) -> str:
    """Format names as JSON object keys, with the quotes escaped as they are in an envelope's inline payload."""
    return "".join(rf"{before}\"{name}\":{after}" for name in names.split())


DICTIONARY: Final = (
    _WORDS
    + _members(_NUMBERS, ",", "")
    + _members(_OBJECTS, "},", "{")
    + _members(_LISTS, ",", "[{")
    + _members(_TEXTS, r"\",", r"\"")
    + _VALUES
    + _ENVELOPE
).encode()
