"""Compresses the message of an inbox item where that can save a write unit of DynamoDB.

The result is text with seven bits in each character. A binary attribute would be an eighth shorter, but a consumer of
version 0.2 fails when the gate returns one. See docs/internals/decisions.md#completed-rows-keep-their-message.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Mapping
from typing import Any, Final

from claim_check.aws.message_dictionary import DICTIONARY
from claim_check.consume.inbox.kept_messages import KEPT_MESSAGE_BYTES
from claim_check.limits import KIB

WRITE_UNIT_BYTES: Final = KIB

_MESSAGE: Final = "message"
_MARK: Final = "z1"
"""Names the format and the dictionary. No JSON begins like this, so version 0.2 takes it for no message."""

_ZERO_IF_ABSENT: Final = ("leaseUntil", "attemptsSpent")
"""No condition reads them of a completed row. Without them, it has room for about 70 more bytes of JSON."""

_SHORTEST_BYTES: Final = 50
"""No message is compressed to less."""

_RAW_DEFLATE: Final = -13
"""No header and no checksum; the window of 8 KiB holds the dictionary and the longest message."""

_MEMORY_LEVEL: Final = 5
"""Larger tables take longer to clear, and find no more in a short text."""

_BITS: Final = 7
_LOW_BITS: Final = bytes(byte & 0x7F for byte in range(256))
_HIGH_BIT: Final = bytes(byte >> _BITS for byte in range(256))
_BIT_AS_HIGH_BIT: Final = [bytes((byte >> bit & 1) << _BITS for byte in range(256)) for bit in range(_BITS)]
_INSTEAD_OF_NUL: Final = "\x80"
"""Many programs to which a table may be exported reject NUL."""


def with_compressed_message(item: dict[str, Any]) -> dict[str, Any]:
    """An item as it is stored."""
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
    """The inverse of `with_compressed_message`. A message that cannot be decompressed stays as it is."""
    message = item.get(_MESSAGE)
    if not isinstance(message, str) or not message.startswith(_MARK):
        return item
    decompressor = zlib.decompressobj(wbits=_RAW_DEFLATE, zdict=DICTIONARY)
    try:
        plain = decompressor.decompress(_from_text(message.removeprefix(_MARK)), KEPT_MESSAGE_BYTES + 1).decode()
    except (ValueError, zlib.error):
        return item
    return {**item, _MESSAGE: plain} if decompressor.eof else item


def _write_units(size: int) -> int:
    return math.ceil(size / WRITE_UNIT_BYTES)


def _size_at_most(item: Mapping[str, Any]) -> int:
    """Bytes of an item of texts and numbers: a few more than `claim_check.dynamodb.items.item_size`, which is slow."""
    values = [len(value.encode()) if type(value) is str else len(str(value)) // 2 + 2 for value in item.values()]
    return sum(map(len, item)) + sum(values)


def _to_text(data: bytes) -> str:
    """The low seven bits of each byte, then a character with the high bits of each seven bytes."""
    data += b"\x01" * (-len(data) % _BITS)  # inflating ignores what follows the end
    high_bits = sum(int.from_bytes(data[bit::_BITS].translate(_HIGH_BIT)) << bit for bit in range(_BITS))
    characters = data.translate(_LOW_BITS) + high_bits.to_bytes(len(data) // _BITS)
    return characters.decode("ascii").replace("\0", _INSTEAD_OF_NUL)


def _from_text(text: str) -> bytes:
    """The inverse of `_to_text`; raises `ValueError` for another text."""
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
