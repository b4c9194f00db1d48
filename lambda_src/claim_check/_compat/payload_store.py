"""The `PayloadStore` of release 0.1, whose job is done by `PayloadWriter` in later releases."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from claim_check._compat.classes import become
from claim_check._compat.warning import without_effect
from claim_check.messages.payload_kinds import Claim
from claim_check.payloads.decompression import holds_compressed, payload_body
from claim_check.payloads.objects import OpenedObject
from claim_check.payloads.source import PayloadSource
from claim_check.payloads.store import PayloadStore
from claim_check.payloads.writer import PayloadWriter


class FormerPayloadStore(PayloadWriter, PayloadStore):
    """The object that ``PayloadStore(...)`` returns when it's called with 0.1 arguments."""

    def put(self, source: PayloadSource, *, kept: bool = False, **identity: Any) -> Claim:  # type: ignore[override]
        """Write a payload. ``kept`` is accepted for compatibility, but has no effect.

        In release 0.1, ``kept`` marked an outbox payload for the reconciler's cleanup of unpublished payloads. That
        cleanup no longer exists.
        """
        if kept:
            without_effect("PayloadStore.put(kept=)")
        return super().put(source, **identity)

    def open(self, claim: Claim) -> OpenedObject:  # type: ignore[override]  # as in version 0.1
        """Open the S3 object that a claim points to, without verifying it."""
        opened = self._objects.open(bucket=claim.bucket, key=claim.key, version_id=claim.version_id)
        if not holds_compressed(opened.info, claim.content_length):
            return opened
        info = replace(opened.info, content_length=claim.content_length, checksum=None)
        return OpenedObject(info, payload_body(opened, claim.content_length))


def construct(store: PayloadStore, *args: Any, **kwargs: Any) -> None:
    """Handle a ``PayloadStore(...)`` call with 0.1 arguments, by giving the new object the behavior of release 0.1.

    The object's class is changed to `FormerPayloadStore`, and the object is then initialized as a `PayloadWriter`.
    """
    become(store, FormerPayloadStore, PayloadStore)
    PayloadWriter.__init__(store, *args, **kwargs)  # type: ignore[arg-type]  # it has just become one
