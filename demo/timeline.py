"""Times each step of a message, using the debug logs of the functions that handled it."""

import json
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from claim_check.errors import ErrorCode
from claim_check.telemetry import Level, Silent
from demo.deployment import Deployment, variables_of

STEPS: Final = {
    "payload stored": "put",
    "published": "send",
    "received": "queue",
    "inbox checked": "gate",
    "payload opened": "download",
    "handled": "handler",
    "committed": "commit",
    "returned": "delete",
}
"""Maps each log message to the step that it completes."""

_NEXT: Final = dict(zip(STEPS, list(STEPS.values())[1:], strict=False))
"""Maps each log message to the next step, which is the one that failed if an error follows."""

_READ_TWICE: Final = {"the payload differs; it is read once more": "handler"}
_PUT: Final = ("storing the payload", "payload stored")


@dataclass(frozen=True, slots=True)
class Line:
    """One log line about a message.

    ``event`` names the step that was logged, such as ``received``. The value ``returned`` means that the Lambda
    invocation ended, after which Lambda deletes the message.
    """

    at: float
    event: str
    message_id: str | None = None
    sqs_message_id: str | None = None
    error_code: str | None = None


@dataclass(frozen=True, slots=True)
class Segment:
    """A step with its duration, and its error code if it failed."""

    step: str
    seconds: float
    error_code: str | None = None


@dataclass
class LocalLog(Silent):
    """Telemetry that records the log lines of a producer in this process, with timestamps."""

    lines: list[Line] = field(default_factory=list)

    def log(self, level: Level, event: str, **fields: str | float | None) -> None:  # noqa: ARG002 - the `Telemetry` interface requires level
        self.lines.append(_line(time.time(), event, fields))


def log_steps(deployment: Deployment) -> None:
    """Turn on debug logging in a deployment's functions, so that they log each step."""
    for name in _functions(deployment):
        variables = variables_of(deployment.aws, name) | {"POWERTOOLS_LOG_LEVEL": "DEBUG"}
        deployment.aws.lambda_.update_function_configuration(FunctionName=name, Environment={"Variables": variables})


def logged(deployment: Deployment) -> list[Line]:
    """Return the log lines that a deployment's functions wrote about messages."""
    return [line for name in _functions(deployment) for line in parse(deployment.aws.lambda_logs(name))]


def _functions(deployment: Deployment) -> list[str]:
    return [deployment.producer_function, deployment.consumer_function]


def parse(output: Iterable[str]) -> Iterator[Line]:
    """Parse a Lambda function's log output, and yield a `Line` for each log entry that has a message ID.

    Also yield a `Line` for each received message when its invocation ends, with ``event`` set to ``"returned"``. The
    end is recognized by the CloudWatch metrics entry, which the function prints last.
    """
    seen: set[str] = set()
    for text in output:
        if text.startswith("START "):
            seen.clear()
        if not text.startswith("{"):
            continue
        document = json.loads(text)
        if "_aws" in document:
            at = document["_aws"]["Timestamp"] / 1000
            yield from (Line(at, "returned", sqs_message_id=sqs_id) for sqs_id in seen)
        elif "messageId" in document or "sqsMessageId" in document:
            line = _line(datetime.fromisoformat(document["timestamp"]).timestamp(), document["message"], document)
            if line.event == "received" and line.sqs_message_id:
                seen.add(line.sqs_message_id)
            yield line


def _line(at: float, event: str, fields: Mapping[str, object]) -> Line:
    ids = (str(fields[name]) if fields.get(name) else None for name in ("messageId", "sqsMessageId", "errorCode"))
    return Line(at, event, *ids)


def path(lines: Iterable[Line], *, message_id: str | None, sqs_message_id: str | None, sent: float) -> list[Segment]:
    """Return one message's steps in order, leaving out any whose start or end wasn't logged.

    Args:
        lines: Log lines, which can be about any messages.
        message_id: The event's ID, or None if it has none.
        sqs_message_id: The ID that SQS assigned, or None if the sender doesn't know it.
        sent: When the send call returned, in epoch seconds. It's used if the sender logged nothing.
    """
    lines = sorted(lines, key=lambda line: line.at)
    if sqs_message_id is None:
        sqs_message_id = next(
            (line.sqs_message_id for line in lines if line.message_id == message_id and line.sqs_message_id), None
        )
    own = [line for line in lines if sqs_message_id is not None and line.sqs_message_id == sqs_message_id]
    published = next((line for line in own if line.event == "published"), Line(sent, "published"))
    stored = [
        line for line in lines if line.message_id == message_id and line.event in _PUT and line.at <= published.at
    ]
    moments = [*stored[-2:], published, *(line for line in own if line.event != "published")]
    segments, last = list[Segment](), moments[0]
    for place, moment in enumerate(moments[1:], start=2):
        if moment.event == "returned" and any(later.event == "received" for later in moments[place:]):
            continue  # the message was redelivered, so this invocation didn't delete it
        step = (STEPS | _READ_TWICE).get(moment.event)
        if moment.error_code:
            step = "gate" if moment.error_code == ErrorCode.CONFLICT else _NEXT.get(last.event)
        if step is not None:
            segments.append(Segment(step, max(0.0, moment.at - last.at), moment.error_code))
            last = moment
    return segments
