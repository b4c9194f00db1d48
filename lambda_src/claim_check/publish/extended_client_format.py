"""The wire formats for consumers that use Amazon's Extended Client Libraries. See `foreign.extended_client`."""

import codecs
from dataclasses import replace

from claim_check.errors import InvalidEvent
from claim_check.foreign import extended_client
from claim_check.messages.delivery import MessageAttribute
from claim_check.messages.envelope import Envelope
from claim_check.payloads.source import PayloadSource
from claim_check.spec.limits import KIB


class ExtendedClientFormat:
    """Replaces the default format in `Preparation`. ``legacy`` selects the names that older clients expect."""

    def __init__(self, *, legacy: bool) -> None:
        self._legacy = legacy

    def encode(self, envelope: Envelope) -> tuple[str, dict[str, MessageAttribute]]:
        return extended_client.encode(envelope, legacy=self._legacy)

    def can_inline(self, text: str) -> bool:
        return extended_client.fits_inline(text)

    def for_upload(self, source: PayloadSource) -> PayloadSource:
        _require_utf8(source)
        return replace(source, compressible=False)  # those clients read the object as plain text


def _require_utf8(source: PayloadSource) -> None:
    """Raise `InvalidEvent` unless a payload is UTF-8, as Extended Clients require. This takes constant memory."""
    decoder = codecs.getincrementaldecoder("utf-8")()
    body = source.body()
    pieces = [body] if isinstance(body, bytes) else iter(lambda: body.read(256 * KIB), b"")
    try:
        for piece in pieces:
            decoder.decode(piece)
        decoder.decode(b"", final=True)
    except UnicodeDecodeError:
        raise InvalidEvent(
            "payload",
            "not UTF-8 text, and the wire format is the Extended Client's",
            limit="text: those clients decode every payload as UTF-8, and fail on anything else",
            fix="encode it (base64), or publish it in the wire format claim-check",
        ) from None
