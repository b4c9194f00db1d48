"""The claim-check pattern on SQS and S3: the runtime library.

A basic pipeline needs only the modules in this folder, and these core packages:

- `messages` defines events, their envelopes, and SQS deliveries.
- `payloads` writes objects to S3, and verifies them as it reads them back.
- `publish` and `consume` are the two ends of the queue. `consume` doesn't depend on a particular database.
- `dynamodb` provides a handler's transaction in the default store.
- `telemetry` emits logs, metrics, and spans.
- `aws` is the only package that calls AWS. `aws.wiring` assembles the parts for the Lambda entry points in `handlers`.

The other packages are optional, and are imported only when they're used: `sql`, `worker`, `rows`, `foreign`, `outbox`,
`ingest`, `uploads`, `webhooks`, `states`, `dead_letters`, `reconciliation`, and `testing`. They can import the core.
The modules in this folder, such as `settings`, `limits`, and `errors`, are shared with the CDK constructs.
`stored_formats` reads the data that earlier releases stored.

By default, each message has a process to itself. If you ask for a batch size or a concurrency, the messages of a batch
share one process, on threads. The docstring of `consume` maps that package, and marks the parts that only threads need.

To follow a message through a consumer in either mode, read these modules in order:

1. `handlers` creates Lambda's entry point, ``consumer``, on first use. `aws.wiring.consumer` builds the object that it
   calls, and `aws.wiring.inbox_table` chooses the store.
2. `consume.batch` groups the messages, and reports failures to Lambda at the end.
3. `consume.processor` takes the lease on one message, makes an attempt, and records the result.
4. `consume.attempt` opens the payload, calls the handler through `handler.progress`, and commits the writes that
   `dynamodb.transaction` has collected. `handler.repeats` decides when to call the handler again, and `handler.commit`
   retries a throttled commit.
5. `inbox.transitions` expresses the lease (``gate``) and the commit (``complete``) as changes to the inbox row.
6. `dynamodb.inbox` turns those changes into conditional writes, and `dynamodb.client` sends them.

For specific questions, start here::

    Where is an event validated, before anything is written?       messages.event
    When is a caller's file read?                                  payloads.handover
    Where is a received message rejected?                          consume.acceptance
    How are messages from other producers read?                    foreign.reading
    How does a dropped file become an event?                       drops.notifications
    Where is a duplicate recognized?                               inbox.gate
    What does tx.get compare?                                      dynamodb.reads, handler.races
    What is done for Django, SQLAlchemy, and Powertools loggers?   handler.frameworks
    How is a load committed in batches?                            handler.loads.loads
    What decides whether and when to retry?                        consume.failures
    What removes the downloads of a killed process?                payloads.download_note
    How does a publisher learn the outcome?                        states.reader

Each exported name is imported on first use. Errors that aren't exported here are in `claim_check.errors`.
"""

from __future__ import annotations

import concurrent.futures.thread as _  # noqa: F401 - it can't be imported at exit, where `Producer` may first be used
from importlib import import_module
from importlib.machinery import PathFinder
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from claim_check.consume.batch import Consumer
    from claim_check.dynamodb.transaction import Transaction
    from claim_check.dynamodb.writes import Condition, Table
    from claim_check.errors import (
        AccessDenied,
        AlreadyStaged,
        ChecksumMismatch,
        ClaimCheckError,
        ClaimMismatch,
        Conflict,
        ConsumeError,
        DeadlineExceeded,
        EventTooLarge,
        InfrastructureUnavailable,
        InvalidEvent,
        InvalidPayload,
        InvalidSetting,
        MissingPayload,
        Overtaken,
        PayloadConflict,
        PermanentError,
        PublishError,
        RetryLater,
        TransactionLimit,
        Unavailable,
        UploadRefused,
    )
    from claim_check.handler.calling import expecting
    from claim_check.handler.message import Message
    from claim_check.handler.router import Router
    from claim_check.handlers import lambda_handler
    from claim_check.messages.envelope import Envelope
    from claim_check.messages.event import Event
    from claim_check.messages.payload_kinds import Claim, Inline, UnverifiedClaim, UnverifiedInline
    from claim_check.payloads.file_format import FileFormat
    from claim_check.payloads.store import PayloadStore
    from claim_check.payloads.verified_stream import VerifiedStream
    from claim_check.publish.producer import Producer
    from claim_check.publish.sender import Published, Unpublished
    from claim_check.settings import ForeignMessages
    from claim_check.states.event_state import EventState
    from claim_check.states.reader import EventStates
    from claim_check.worker.loop import Worker

__all__ = [
    "AccessDenied",
    "AlreadyStaged",
    "ChecksumMismatch",
    "Claim",
    "ClaimCheckError",
    "ClaimMismatch",
    "Condition",
    "Conflict",
    "ConsumeError",
    "Consumer",
    "DeadlineExceeded",
    "Envelope",
    "Event",
    "EventState",
    "EventStates",
    "EventTooLarge",
    "FileFormat",
    "ForeignMessages",
    "InfrastructureUnavailable",
    "Inline",
    "InvalidEvent",
    "InvalidPayload",
    "InvalidSetting",
    "Message",
    "MissingPayload",
    "Overtaken",
    "PayloadConflict",
    "PayloadStore",
    "PermanentError",
    "Producer",
    "PublishError",
    "Published",
    "RetryLater",
    "Router",
    "Table",
    "Transaction",
    "TransactionLimit",
    "Unavailable",
    "Unpublished",
    "UnverifiedClaim",
    "UnverifiedInline",
    "UploadRefused",
    "VerifiedStream",
    "Worker",
    "expecting",
    "lambda_handler",
]

_NAMES_BY_MODULE: Final = {
    "consume.batch": "Consumer",
    "handler.calling": "expecting",
    "handler.message": "Message",
    "handler.router": "Router",
    "dynamodb.transaction": "Transaction",
    "dynamodb.writes": "Condition Table",
    "handlers": "lambda_handler",
    "messages.envelope": "Envelope",
    "messages.payload_kinds": "Claim Inline UnverifiedClaim UnverifiedInline",
    "messages.event": "Event",
    "payloads.file_format": "FileFormat",
    "payloads.store": "PayloadStore",
    "payloads.verified_stream": "VerifiedStream",
    "publish.producer": "Producer",
    "publish.sender": "Published Unpublished",
    "settings": "ForeignMessages",
    "states.event_state": "EventState",
    "states.reader": "EventStates",
    "worker.loop": "Worker",
}
"""The module that defines each exported name. Names that aren't listed here are in `errors`."""


def _lookup(name: str) -> object:
    if name in __all__:
        module = next((module for module, names in _NAMES_BY_MODULE.items() if name in names.split()), "errors")
        return getattr(import_module(f"{__name__}.{module}"), name)
    if name.isidentifier() and PathFinder.find_spec(f"{__name__}.{name}", __path__):
        return import_module(f"{__name__}.{name}")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


if not TYPE_CHECKING:  # hidden from type checkers, or they would accept any attribute name

    def __getattr__(name: str) -> object:
        """Import an exported name or a submodule on first use."""
        globals()[name] = _lookup(name)
        return globals()[name]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
