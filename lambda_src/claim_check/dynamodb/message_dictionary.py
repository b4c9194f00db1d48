"""The preset zlib dictionary for messages stored in inbox rows. It holds strings that are common in small JSON events.

Stored rows depend on every byte of it, so never change it. A new dictionary needs a new ``_MARK`` in
`claim_check.dynamodb.message_compression`.
"""

from typing import Final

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
