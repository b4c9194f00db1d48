"""The changes to an inbox row that no attempt makes: an operator's repairs, and those for a file's later uploads."""

from dataclasses import replace

from claim_check.errors import LostLease
from claim_check.inbox.rows import (
    DELETED,
    ERASED,
    NEVER,
    REOPENED,
    REOPENED_AFTER_SKIP,
    REPLACING,
    RERUN,
    SKIPPED,
    InboxRow,
    replaced_key,
)
from claim_check.inbox.store import Guard, look
from claim_check.inbox.transitions import Inbox
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import ComparedClaim
from claim_check.spec.limits import DAY_SECONDS
from claim_check.spec.tables import InboxState


class InboxRepairs(Inbox):
    """An inbox that can repair rows too.

    `rerun`, `skip`, and `replace_payload` store a new token, so calling one again with the same row raises `LostLease`.
    """

    def rerun(self, row: InboxRow) -> None:
        """Reopen a row that `can_be_rerun`, so that its event runs again. A skipped load resumes from its position."""
        reopened = self._changed(
            row,
            state="FAILED",
            owner=self._runtime.new_id(),
            attempts=0,
            last_code=RERUN,
            last_message=REOPENED_AFTER_SKIP if row.was_skipped else REOPENED,
        )
        self._replace(reopened, Guard.of(row))

    def skip(self, row: InboxRow, *, note: str) -> None:
        """Complete an unfinished row without running the handler, so that its message is deleted as a duplicate.

        The row keeps its copy of the message and a load's position, so that a rerun can continue the load.
        """
        skipped = self._changed(
            row, state="COMPLETED", owner=self._runtime.new_id(), last_code=SKIPPED, last_message=note
        )
        self._replace(skipped, Guard.of(row))

    def unreceived_row(self, envelope: Envelope, delivery: Delivery) -> InboxRow:
        """Build a row for a dead-lettered event that has no inbox row, without storing it."""
        expires = not isinstance(envelope.payload, ComparedClaim)
        row = self._wanted(envelope, delivery, now=self._runtime.now(), lease_until=0.0, expires=expires)
        return replace(row, state="DEAD_LETTERED")

    def record_replaced(self, row: InboxRow) -> None:
        """Store a *marker* row for a replaced payload, so that a late message with it counts as a duplicate."""
        marker = self._marker_of(row, row.event_fingerprint)
        if self._table.replace(marker, guard=None) is not None:
            self._table.replace(marker, guard=Guard(owner=REPLACING, state="COMPLETED"))  # renews its time to live

    def _marker_of(self, row: InboxRow, fingerprint: str) -> InboxRow:
        """Build the marker for the replaced payload that has this ``fingerprint``."""
        marker = InboxRow(
            key=replaced_key(row.key, fingerprint),
            state="COMPLETED",
            consumer=row.consumer,
            sqs_message_id=row.sqs_message_id,
            fingerprint=fingerprint,
            owner=REPLACING,
            last_code=ERASED,
            ttl=row.ttl,
        )
        return self._changed(marker)

    def replace_payload(
        self, row: InboxRow, envelope: Envelope, *, exists: bool, state: InboxState = "DEAD_LETTERED"
    ) -> InboxRow:
        """Point an event's row at the new payload of ``envelope``. The row keeps a load's position and digest.

        After ``dlq replace``, the row stays ``DEAD_LETTERED`` until the new message arrives. A consumer that is about
        to process a file's new upload passes ``state="FAILED"``, so that the gate lets it through.
        """
        replaced = self._changed(
            row.with_claim_of(envelope),
            state=state,
            owner=REPLACING + self._runtime.new_id(),
            fingerprint=envelope.fingerprint + row.fingerprint.removeprefix(row.event_fingerprint),
            lease_until=0.0,
            attempts=0,
            attempts_spent=row.attempts or row.attempts_spent,
            payload_bytes=envelope.payload.content_length,
            message=None,
        )
        self._replace(replaced, Guard.of(row, with_lease=True) if exists else None)
        return replaced

    def mark_deleted(self, row: InboxRow, *, note: str) -> None:
        """Record that an operator deleted a dead letter, and drop the row's copy of it, unless the row has changed.

        The row isn't completed, so the event is processed if it's published again. A row isn't marked if it's
        completed, leased, reopened for a rerun, or in an unknown state.
        """
        now = self._runtime.now()
        # Without its row, a partial load would repeat its items, and `catch-up` would report a file as missed.
        expires = row.ttl if row.position.loops or row.is_of_file else int(now) + DAY_SECONDS
        deleted = replace(row.without_copy(), last_code=DELETED, last_message=note, ttl=expires)
        if row.state == "DEAD_LETTERED":
            self._table.replace(deleted, guard=Guard.of(row))
        elif row.is_unfinished and not row.can_be_rerun and row.lease_until <= now:
            # SQS moved the message to the DLQ itself. The row must still show that the event was abandoned.
            spent = max(row.attempts, row.attempts_spent)
            moved = replace(deleted, state="DEAD_LETTERED", lease_until=0.0, attempts=0, attempts_spent=spent)
            self._table.replace(moved, guard=Guard.of(row, with_lease=True))
        elif row.state == "DEAD_LETTERING" and row.message is not None:
            self._table.replace(row.without_copy(), guard=Guard.of(row))

    def erase(self, row: InboxRow) -> None:
        """Erase a row's data, except for what recognizes a duplicate, and complete it so that it's never processed.

        Raises:
            UnsupportedVersion: A newer release wrote the row, which is left unchanged.
        """
        stored: InboxRow | None = row
        while stored is not None:  # repeats if the row changes concurrently
            if error := stored.version_error:
                raise error
            erased = InboxRow(
                key=stored.key,
                state="COMPLETED",
                consumer=stored.consumer,
                sqs_message_id=stored.sqs_message_id,
                fingerprint=stored.event_fingerprint,
                owner=self._runtime.new_id(),
                last_code=ERASED,
                ttl=stored.ttl,
            )
            refused = self._table.replace(self._changed(erased), guard=Guard.of(stored))
            stored = refused.row if refused else None

    # --- Files that are uploaded to a watched S3 prefix more than once: see `claim_check.drops.repeated_uploads` ------

    def look(self, key: str) -> InboxRow | None:
        """Return the row with this key, if there is one."""
        return look(self._table, key, consumer=self._consumer)

    def keep_forever(self, row: InboxRow, *, fingerprint: str) -> None:
        """Make a file's row permanent, with the ``fingerprint`` that ``once_per`` needs. It must not be leased."""
        position = row.fingerprint.removeprefix(row.event_fingerprint)  # a load's, which must survive
        kept = replace(row, ttl=NEVER, fingerprint=fingerprint + position)
        if self._table.replace(kept, guard=Guard.of(row, with_lease=True)) is not None:
            raise LostLease("the row of an earlier upload has just changed")

    def link(self, key: str, row: InboxRow, *, message_id: str, replacing: InboxRow | None = None) -> None:
        """Store a link under ``key``, which leads to a file's original event: ``row``, with the ID ``message_id``.

        ``replacing`` is the row that's already stored under ``key``, if any. It must not be leased.
        """
        link = replace(self._marker_of(row, REPLACING), key=key, message_id=message_id, ttl=NEVER)
        guard = None if replacing is None else Guard.of(replacing, with_lease=True)
        refused = self._table.replace(link, guard=guard)
        if refused is not None and (refused.row is None or refused.row.linked_id != message_id):
            raise LostLease("another upload of this file has just been received")
