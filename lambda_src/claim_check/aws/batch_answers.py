"""What the response to a batch of messages means, for SQS, SNS and EventBridge alike."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final, TypeAlias

from botocore.exceptions import BotoCoreError, ClientError
from botocore.parsers import ResponseParserError

from claim_check.aws.failures import code_of, is_transient, kind_of
from claim_check.errors import PublishError, Unavailable
from claim_check.messages.delivery import SendResult

NO_ANSWER: Final = "NoAnswer"
"""Code of an entry that the response does not mention."""

_Answer: TypeAlias = Mapping[str, Any]

_UNREADABLE: Final = (ResponseParserError, UnicodeDecodeError, KeyError)
"""Errors from reading a truncated or unrelated response. For truncated JSON, botocore returns an empty one."""


def send_once(
    call: Callable[[], _Answer],
    read: Callable[[_Answer], Mapping[int, SendResult]],
    *,
    count: int,
    service: str,
    to_check: str,
) -> list[SendResult]:
    """Make one call with ``count`` messages, as `claim_check.messages.delivery.MessageSender.send_batch` describes it.

    ``read`` extracts the results from the response, by message index. ``to_check`` is the advice for a rejection.
    """
    try:
        answer = call()
        results = read(answer)
    except (ClientError, BotoCoreError) as error:
        if kind_of(error) in {"transient", "conflict"} or _repeated(getattr(error, "response", None) or {}):
            raise Unavailable(f"{service} did not accept the messages ({code_of(error)})") from error
        raise PublishError(f"{service} rejected the messages: {code_of(error)}; check {to_check}") from error
    except _UNREADABLE:
        results = {}
    if not results:
        raise Unavailable(f"{service} may have accepted the messages, but its response was cut off")
    unanswered = SendResult(error_code=NO_ANSWER)
    return [_judged(results.get(index, unanswered), repeated=_repeated(answer)) for index in range(count)]


def results_by_id(answer: _Answer) -> dict[int, SendResult]:
    """The results in a response of SQS or SNS, whose entries have their indexes as IDs."""
    results = {}
    for entry in answer.get("Failed", []):
        results[int(entry["Id"])] = SendResult(
            error_code=entry["Code"], sender_fault=entry["SenderFault"], explanation=entry.get("Message")
        )
    for entry in answer.get("Successful", []):
        results[int(entry["Id"])] = SendResult(sqs_message_id=entry["MessageId"])
    return results


def results_in_order(answer: _Answer) -> dict[int, SendResult]:
    """The results in a response of EventBridge, which does not say who caused a rejection."""
    results = {}
    for index, entry in enumerate(answer["Entries"]):
        if "EventId" in entry:
            results[index] = SendResult(sqs_message_id=entry["EventId"])
        else:
            results[index] = SendResult(
                error_code=entry["ErrorCode"], sender_fault=True, explanation=entry.get("ErrorMessage")
            )
    return results


def _judged(result: SendResult, *, repeated: bool) -> SendResult:
    """A rejection is final only if its cause lasts, and no earlier request can have sent the message."""
    if result.sender_fault and (repeated or is_transient(str(result.error_code))):
        return replace(result, sender_fault=False)
    return result


def _repeated(answer: _Answer) -> bool:
    """Whether the SDK has repeated the call by itself: the first may have been accepted, and its response lost."""
    return bool(answer.get("ResponseMetadata", {}).get("RetryAttempts"))
