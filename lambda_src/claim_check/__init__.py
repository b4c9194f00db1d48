"""The claim-check pattern on SQS and S3: the runtime library.

Publish with `Producer`, write a handler against `Message` and `Transaction`, or use `PayloadStore` without a pipeline.
To follow a message through a consumer, start at `handlers`, and then read `consume`.

The pattern is in `messages`, `payloads`, `publish`, `inbox`, `consume`, `handler`, and `dynamodb`. They build on
`serialization`, `sharing`, `aws`, `access`, `telemetry`, `private_apis`, and `spec`.

The optional features are `outbox`, `rows`, `drops`, `ingest`, `foreign`, `uploads`, `webhooks`, `worker`, `states`,
`reconciliation`, `dead_letters`, `sql`, and `testing`.

Each exported name is imported on first use. Errors that aren't exported here are in `claim_check.errors`.
"""

import concurrent.futures.thread as _  # noqa: F401 - it can't be imported at exit, where `Producer` may first be used

lazy from claim_check.consume.consumer import Consumer
lazy from claim_check.dynamodb.transaction import Transaction
lazy from claim_check.dynamodb.writes import Condition, Table
lazy from claim_check.errors import (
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
lazy from claim_check.handler.batched import batched
lazy from claim_check.handler.expecting import expecting
lazy from claim_check.handler.message import Message
lazy from claim_check.handler.orms.outside_writes import safe_to_repeat
lazy from claim_check.handler.router import Router
lazy from claim_check.handlers import lambda_handler
lazy from claim_check.messages.envelope import Envelope
lazy from claim_check.messages.event import Event
lazy from claim_check.messages.payload_kinds import Claim, Inline, UnverifiedClaim, UnverifiedInline
lazy from claim_check.payloads.file_format import FileFormat
lazy from claim_check.payloads.store import PayloadStore
lazy from claim_check.payloads.verified_stream import VerifiedStream
lazy from claim_check.publish.producer import Producer
lazy from claim_check.publish.sender import Published, Unpublished
lazy from claim_check.settings import ForeignMessages
lazy from claim_check.states.event_state import EventState
lazy from claim_check.states.reader import EventStates
lazy from claim_check.worker.loop import Worker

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
