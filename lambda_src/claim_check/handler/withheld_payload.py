"""What a handler with ``payload_access="none"`` gets in place of an inline payload."""

from __future__ import annotations

from claim_check.errors import InvalidSetting
from claim_check.messages.payload_kinds import Inline


class WithheldInline(Inline):
    """An inline payload's type, size, and checksum, without its body."""

    content_length = 0
    sha256 = ""

    def __init__(self, payload: Inline) -> None:
        for name in ("content_type", "content_length", "sha256", "verified"):
            object.__setattr__(self, name, getattr(payload, name))

    @property
    def body(self) -> str:
        raise InvalidSetting("message.payload.body: this consumer's payload access is 'none'. Fix: remove that setting")

    def __repr__(self) -> str:
        return f"Inline(content_type={self.content_type!r})"
