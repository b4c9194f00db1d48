"""The inbox, which commits a handler's writes only once, however often SQS delivers a message.

A consumer keeps one row for each event, keyed by the consumer's name, the tenant, and the idempotency key. To process a
message, it makes two conditional writes to that row:

1. The *gate* takes a *lease*. It sets the row to ``IN_PROGRESS``, and stores an expiry time and a new random *owner
   token*. The write fails if the row is ``COMPLETED``, or if another delivery's lease hasn't expired. It also fails
   if the row is for different content, or has no attempts left.
2. The *commit* sets the row to ``COMPLETED``, in the same database transaction as the handler's writes. The transaction
   fails unless the row is still ``IN_PROGRESS``, and still has that token and the same fingerprint.

**The gate stops duplicates.** Once an event is committed, another delivery can't get a lease, so it never reaches the
handler. Completed rows do expire, but `claim_check.consume.acceptance` rejects a message that is older than a row's
lifetime.

**The token stops a consumer that has lost its lease.** Leases expire so that a crash can't block an event forever. But
a consumer that seems dead may only be slow::

    Consumer A                    The row                  Consumer B
    passes the gate               IN_PROGRESS, token a
    stalls; its lease expires
                                  IN_PROGRESS, token b     passes the gate
    commit requires a: rejected
                                  COMPLETED, token b       commit requires b: accepted

The database rejects A's whole transaction, including the handler's writes, and A gets `LostLease`. Had A committed
before B reached the gate, B would have been a duplicate. The commit's condition doesn't involve the time, so an
inaccurate clock can make two handlers run at once, but can't make both commit.

Each transition is a method of `Inbox`::

    From                               To               Method                 When
    no row, FAILED                     IN_PROGRESS      gate                   A delivery arrives
    IN_PROGRESS                        IN_PROGRESS      gate                   The lease has expired
    IN_PROGRESS                        COMPLETED        complete               The handler has returned
    IN_PROGRESS                        FAILED           fail                   The message will be retried
    IN_PROGRESS                        IN_PROGRESS      extend                 A worker sends a heartbeat
    IN_PROGRESS                        IN_PROGRESS      advance                A load commits a batch
    IN_PROGRESS, FAILED                DEAD_LETTERING   start_dead_lettering   The consumer gives up
    DEAD_LETTERING                     DEAD_LETTERING   start_dead_lettering   The same message is redelivered
    DEAD_LETTERING                     DEAD_LETTERED    finish_dead_lettering  The copy is in the DLQ
    DEAD_LETTERING                     FAILED           reopen                 The consumer no longer has a DLQ
    DEAD_LETTERED, DEAD_LETTERING      IN_PROGRESS      gate                   The message was redriven
    COMPLETED                          COMPLETED        gate                   A newer duplicate renews the row

`repairs.InboxRepairs` has the others, most of which operators make through the CLI::

    any state, without a lease         FAILED           replace_payload        A file is re-uploaded with new content
    COMPLETED                          FAILED           rerun                  claim-check inbox rerun
    FAILED, or an expired lease        COMPLETED        skip                   claim-check inbox skip
    not COMPLETED                      DEAD_LETTERED    replace_payload        claim-check dlq replace
    not COMPLETED                      DEAD_LETTERED    mark_deleted           claim-check dlq delete
    any state                          COMPLETED        erase                  claim-check erase

Some rejected messages must not change an event's row. For example, an undecodable message names no event, and a
conflicting message reuses the key of a different event. `Inbox.start_dead_lettering_apart` tracks such a message in
a separate row, keyed by the SQS message ID.

Start with `gate.may_take`, the condition of the first write, and `store.Guard`, that of the second. `Inbox` makes the
writes, and `InboxRow` says what a row means. For what a crash leaves behind at each step, see
docs/internals/protocol.md#failure-windows.
"""

from claim_check.inbox.gate import Verdict, judge, may_take
from claim_check.inbox.kept_messages import KEPT_MESSAGE_BYTES
from claim_check.inbox.rows import (
    ERASED,
    PAUSED,
    RERUN,
    SKIPPED,
    InboxRow,
    Position,
    Status,
)
from claim_check.inbox.store import (
    Guard,
    InboxReader,
    InboxStore,
    InboxTable,
    Refused,
    Taken,
    WriteRefused,
    taken,
)
from claim_check.inbox.transitions import FailResult, Inbox, Lease, NotTaken

__all__ = [
    "ERASED",
    "KEPT_MESSAGE_BYTES",
    "PAUSED",
    "RERUN",
    "SKIPPED",
    "FailResult",
    "Guard",
    "Inbox",
    "InboxReader",
    "InboxRow",
    "InboxStore",
    "InboxTable",
    "Lease",
    "NotTaken",
    "Position",
    "Refused",
    "Status",
    "Taken",
    "Verdict",
    "WriteRefused",
    "judge",
    "may_take",
    "taken",
]
