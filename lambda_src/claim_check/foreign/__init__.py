"""Reads messages from other producers: hand-written claims, CloudEvents, EventBridge events, and custom formats.

A consumer imports this package only if it has `claim_check.ForeignMessages` or ``load_from``.
"""

from claim_check.foreign.decoder import Decoded, Decoder, RawMessage

__all__ = ["Decoded", "Decoder", "RawMessage"]
