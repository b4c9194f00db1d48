"""AWS helpers for the CLI: clients, pagination, error messages, and SQS queue attributes."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from email.utils import mktime_tz, parsedate_tz
from typing import Any, Final

from botocore.exceptions import BotoCoreError, ClientError
from botocore.session import Session

from claim_check.aws.account import account_and_region, fix_in_shell, is_not_found
from claim_check.aws.failures import code_of, kind_of
from claim_check.aws.session import session_hooks, shared
from claim_check.errors import ClaimCheckError, ReadRefused, Unavailable
from claim_check.messages.delivery import is_fifo, queue_name
from claim_check.private_apis.credential_errors import is_expiry
from claim_check.spec.limits import SQS_MAX_MESSAGE_BYTES
from claim_check.stub_types import SQSClient

AWS_ERRORS: Final = (ClaimCheckError, ClientError, BotoCoreError)
"""What a failed request raises, whether it went through the library or straight to boto3."""

_QUOTED_REQUEST: Final = re.compile(
    r"\s*(The Canonical String|x-amz-security-token\s*[:=]|AWS4-\w+-\S+ |Credential=|Signature=).*",
    re.DOTALL | re.IGNORECASE,
)
_ACCESS_KEY: Final = re.compile(r"\bA[KS]IA[A-Z0-9]{16}\b")


def client(service: str) -> Any:
    return shared().client(service)


@contextmanager
def new_session(*hooks: Callable[[Session], None]) -> Iterator[None]:
    """Inside a ``with`` block, create the shared clients from a new session that the hooks have adjusted."""
    session_hooks.extend(hooks)
    shared.cache_clear()
    try:
        yield
    finally:
        for hook in hooks:
            session_hooks.remove(hook)
        shared.cache_clear()


def without_credentials(message: str) -> str:
    """Cut off an error where it quotes the signed request, which includes the session token, and hide key IDs."""
    return _ACCESS_KEY.sub("(access key)", _QUOTED_REQUEST.sub("", message))


def location() -> str:
    """Describe the current account and Region, for use in "not found" errors."""
    return account_and_region(client("sts"))


class ExpiredToken(BotoCoreError):
    """Has the name of AWS's error code for expired credentials, so that both are explained alike."""

    fmt = "The AWS credentials have expired"


@contextmanager
def expiry_as_aws_error() -> Iterator[None]:
    """Convert the bare `RuntimeError` that botocore raises once ``AWS_CREDENTIAL_EXPIRATION`` has passed."""
    try:
        yield
    except RuntimeError as error:
        if is_expiry(error):
            raise ExpiredToken from error
        raise


def explained(error: BaseException) -> str:
    """Return an error's message, with a hint about a missing resource's account or the shell's AWS configuration."""
    text = str(error)
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, ClientError | BotoCoreError):
        if is_expiry(cause):
            return explained(ExpiredToken())
        cause = cause.__cause__ or cause.__context__
    if cause is None:
        return text
    problem, separator, own_fix = text.partition(". Fix: ")
    problem = without_credentials(problem)
    text = f"{problem}{separator}{own_fix}"
    if is_not_found(cause):
        return text if location() in problem else f"{problem.rstrip('.')} (in {location()}){separator}{own_fix}"
    if own_fix and kind_of(cause) == "transient":  # the error's own fix says what is safe to retry
        return text
    if fix := fix_in_shell(cause):
        return f"{problem.rstrip('.')}. Fix: {fix}"
    return text


def listed(service: Any, operation: str, field: str, **request: object) -> list[Any]:
    return [item for page in service.get_paginator(operation).paginate(**request) for item in page.get(field, [])]


def event_source_mappings(lambda_: Any) -> list[Any]:
    return listed(lambda_, "list_event_source_mappings", "EventSourceMappings")


@dataclass(frozen=True, slots=True, kw_only=True)
class Queue:
    """An SQS queue's attributes, with approximate counts. ``described_at`` is by SQS's clock, rounded down."""

    url: str
    arn: str
    retention_seconds: int
    max_message_bytes: int = SQS_MAX_MESSAGE_BYTES
    visible: int = 0
    in_flight: int = 0
    delayed: int = 0
    dlq_arn: str | None = None
    created_at: float = 0.0
    described_at: float | None = field(default=None, compare=False)

    @property
    def name(self) -> str:
        return queue_name(self.url)

    @property
    def fifo(self) -> bool:
        return is_fifo(self.url)

    @property
    def total(self) -> int:
        return self.visible + self.in_flight + self.delayed


def find_queue(sqs: SQSClient, name: str) -> Queue | None:
    """Look up a queue by name, or return None if it doesn't exist. Raises `ReadRefused` or `Unavailable`."""
    try:
        url = sqs.get_queue_url(QueueName=name)["QueueUrl"]
    except (ClientError, BotoCoreError) as error:
        if is_not_found(error):
            return None
        raise _failure(error, name) from error
    return get_queue(sqs, url)


def get_queue(sqs: SQSClient, url: str) -> Queue:
    try:
        answer = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])
    except (ClientError, BotoCoreError) as error:
        raise _failure(error, queue_name(url)) from error
    attributes = {str(name): value for name, value in answer["Attributes"].items()}
    date = parsedate_tz(answer.get("ResponseMetadata", {}).get("HTTPHeaders", {}).get("date"))
    return Queue(
        url=url,
        arn=attributes["QueueArn"],
        retention_seconds=int(attributes["MessageRetentionPeriod"]),
        max_message_bytes=int(attributes.get("MaximumMessageSize", SQS_MAX_MESSAGE_BYTES)),
        visible=int(attributes.get("ApproximateNumberOfMessages", 0)),
        in_flight=int(attributes.get("ApproximateNumberOfMessagesNotVisible", 0)),
        delayed=int(attributes.get("ApproximateNumberOfMessagesDelayed", 0)),
        dlq_arn=json.loads(attributes.get("RedrivePolicy") or "{}").get("deadLetterTargetArn"),
        created_at=float(attributes.get("CreatedTimestamp", 0)),
        described_at=mktime_tz(date) if date else None,
    )


def _failure(error: ClientError | BotoCoreError, queue: str) -> ReadRefused | Unavailable:
    if kind_of(error) in {"transient", "conflict"}:
        return Unavailable(f"SQS could not describe the queue {queue}: {code_of(error)}")
    return ReadRefused(
        f"SQS rejected the request to describe the queue {queue}: {code_of(error)}. Fix: check its name, and that "
        "you have sqs:GetQueueUrl and sqs:GetQueueAttributes"
    )
