"""Claim checks over SQS and S3: the runtime library.

A plain pipeline needs the modules in this folder, the core, and `aws`:

- `messages`: the event, its envelope, and a delivery of it;
- `payloads`: writes objects to S3, and reads them back verified;
- `publish` and `consume`: the two ends of the queue. `consume` knows no store;
- `dynamodb`: the transaction of a handler in the default store;
- `telemetry`: logs, metrics, and spans;
- `aws`: the only package that calls AWS. `aws.wiring` connects the parts, and `handlers` has Lambda's entry points.

The other packages are optional, and are imported only by what uses them: `sql`, `worker`, `rows`, `foreign`, `outbox`,
`ingest`, `uploads`, `webhooks`, `states`, `dead_letters`, `reconciliation`, and `testing`. They can import the core.
The modules in this folder are what the constructs share with the runtime, such as `settings`, `limits`, and `errors`.
`_compat` keeps earlier releases working, and is reached only through the hooks in `_former`.

Each name below is imported when it is first used. `claim_check.errors` has the errors that are not exported here.
"""

from __future__ import annotations

from importlib import import_module
from importlib.machinery import PathFinder
from typing import TYPE_CHECKING, Final

from claim_check._former import forward

if TYPE_CHECKING:
    from claim_check.consume.batch import Consumer
    from claim_check.consume.calling import expecting
    from claim_check.consume.message import Message
    from claim_check.consume.router import Router
    from claim_check.dynamodb.transaction import Condition, Table, Transaction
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
    from claim_check.handlers import lambda_handler
    from claim_check.messages.envelope import Claim, Envelope, Inline, UnverifiedClaim, UnverifiedInline
    from claim_check.messages.event import Event
    from claim_check.payloads.file_format import FileFormat
    from claim_check.payloads.store import PayloadStore
    from claim_check.payloads.verified_stream import VerifiedStream
    from claim_check.publish.producer import Producer, Published, Unpublished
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
    "consume.calling": "expecting",
    "consume.message": "Message",
    "consume.router": "Router",
    "dynamodb.transaction": "Condition Table Transaction",
    "handlers": "lambda_handler",
    "messages.envelope": "Claim Envelope Inline UnverifiedClaim UnverifiedInline",
    "messages.event": "Event",
    "payloads.file_format": "FileFormat",
    "payloads.store": "PayloadStore",
    "payloads.verified_stream": "VerifiedStream",
    "publish.producer": "Producer Published Unpublished",
    "settings": "ForeignMessages",
    "states.event_state": "EventState",
    "states.reader": "EventStates",
    "worker.loop": "Worker",
}
"""All other names of ``__all__`` are in `errors`."""


def _lookup(name: str) -> object:
    if name in __all__:
        module = next((module for module, names in _NAMES_BY_MODULE.items() if name in names.split()), "errors")
        return getattr(import_module(f"{__name__}.{module}"), name)
    if name.isidentifier() and PathFinder.find_spec(f"{__name__}.{name}", __path__):
        return import_module(f"{__name__}.{name}")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


if not TYPE_CHECKING:  # type checkers would accept any name

    def __getattr__(name: str) -> object:
        """An exported name, or a module of this package."""
        globals()[name] = _lookup(name)
        return globals()[name]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


forward(__name__)
