"""The claim-check pattern on SQS and S3: the runtime library.

Publish with `Producer`, write a handler against `Message` and `Transaction`, or use `PayloadStore` without a pipeline.
To follow a message through a consumer, start at `handlers`, and then read `consume`.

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
    from claim_check.handler.batched import batched
    from claim_check.handler.calling import expecting
    from claim_check.handler.message import Message
    from claim_check.handler.orm_writes import safe_to_repeat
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
    "batched",
    "expecting",
    "lambda_handler",
    "safe_to_repeat",
]

_NAMES_BY_MODULE: Final = {
    "consume.batch": "Consumer",
    "handler.batched": "batched",
    "handler.calling": "expecting",
    "handler.orm_writes": "safe_to_repeat",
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
