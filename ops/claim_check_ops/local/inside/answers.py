"""Patches for MiniStack's answers to requests."""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

import inspect
import json
import re
from collections.abc import Callable
from contextvars import ContextVar
from http import HTTPStatus
from typing import Any, Final

_LOCAL_ORIGIN: Final = re.compile(
    rb"https?://(localhost|[\w.-]+\.(localhost|test)|127(\.\d+){3}|0\.0\.0\.0|\[::1\])(:\d+)?"
)
"""Hosts that no public website can have. The origin ``null`` isn't local: any website can send it from a frame."""

_REFUSAL: Final = b"The request comes from another website. Fix: serve your page from http://localhost.\n"


def reject_other_websites(gateway: Any) -> None:
    """Make MiniStack reject requests from other websites.

    Listening on loopback doesn't keep them out, because any page in the developer's browser can send requests there,
    and MiniStack allows every origin. The rule covers all services, since CloudFormation, S3, and SQS can run code too.
    """
    serve = gateway.app

    async def serve_local_origins(scope: dict[str, Any], receive: Any, send: Any) -> None:
        origins = [value for name, value in scope.get("headers", ()) if name == b"origin"]
        if all(map(_LOCAL_ORIGIN.fullmatch, origins)):
            await serve(scope, receive, send)
        elif scope["type"] == "websocket":
            await send({"type": "websocket.close"})
        else:
            await send({"type": "http.response.start", "status": 403, "headers": [(b"content-type", b"text/plain")]})
            await send({"type": "http.response.body", "body": _REFUSAL})

    gateway.app = serve_local_origins


def check_presigned_signatures(s3: Any) -> None:
    """Reject a request that differs from its presigned URL, which MiniStack does only if IAM is enforced."""
    check_form_and_expiry = s3._verify_presigned_sigv4

    def verify(method: str, path: str, headers: dict[str, str], query: dict[str, Any]) -> Any:
        def parameter(name: str) -> str:
            return str(s3._qp(query, f"X-Amz-{name}", ""))

        error = check_form_and_expiry(method, path, headers, query)
        if error or not parameter("Signature") or parameter("Algorithm") != "AWS4-HMAC-SHA256":
            return error
        key, *scope, _ = parameter("Credential").split("/")
        credential = s3.resolve_credential(key, s3.get_account_id())
        if isinstance(credential, s3.CredentialResolutionError):  # without IAM, any key is accepted
            return None
        request = s3.build_canonical_request(method, path, headers, query, parameter("SignedHeaders"))
        signed = s3.build_string_to_sign(parameter("Date"), *scope, request)
        if s3.calculate_signature(credential.secret_access_key, *scope, signed) == parameter("Signature"):
            return None
        return s3._error("SignatureDoesNotMatch", "The request differs from the one that was signed.", 403, path)

    s3._verify_presigned_sigv4 = verify


def add_event_versions(s3: Any, eventbridge: Any) -> None:
    """Add ``version-id`` to the EventBridge events of a versioned bucket, as AWS does."""
    version_of_event = ContextVar[str | None]("version_of_event", default=None)
    fire_s3_event = s3._fire_s3_event
    dispatch_event = eventbridge._dispatch_event

    def fire_with_version(*arguments: object, **keywords: object) -> object:
        given = inspect.signature(fire_s3_event).bind(*arguments, **keywords).arguments
        token = version_of_event.set(given.get("version_id"))
        try:
            return fire_s3_event(*arguments, **keywords)
        finally:
            version_of_event.reset(token)

    def dispatch_with_version(event: dict[str, Any], *arguments: object, **keywords: object) -> object:
        if version_of_event.get() and event["Source"] == "aws.s3":
            detail = json.loads(event["Detail"])
            detail["object"]["version-id"] = version_of_event.get()
            event = {**event, "Detail": json.dumps(detail)}
        return dispatch_event(event, *arguments, **keywords)

    s3._fire_s3_event = fire_with_version
    eventbridge._dispatch_event = dispatch_with_version


type _Response = tuple[int, dict[str, str], bytes]


def read_ranges_of_versions(s3: Any) -> None:
    """Honor ``Range`` in a request for an object's version, as AWS does.

    Unpatched, MiniStack returns the whole object.
    """
    get_object = s3._get_object

    def get_range(bucket: str, key: str, headers: dict[str, str], query: object = None) -> _Response:
        status, sent, body = get_object(bucket, key, headers, query)
        wanted = headers.get("range") if status == HTTPStatus.OK else None
        if not wanted or (bounds := s3._parse_range(wanted, len(body))) is None:
            return status, sent, body
        first, last = bounds
        sent = {name: value for name, value in sent.items() if not name.lower().startswith("x-amz-checksum")}
        sent |= {"Content-Length": str(last - first + 1), "Content-Range": f"bytes {first}-{last}/{len(body)}"}
        return HTTPStatus.PARTIAL_CONTENT.value, sent, body[first : last + 1]

    s3._get_object = get_range


def reject_missing_keys(dynamodb: Any) -> None:
    """Cancel a transaction whose item lacks a key attribute, as AWS does. Unpatched, MiniStack stores the item."""
    type_mismatch = dynamodb._key_type_mismatch_reason

    def mismatch(table: dict[str, Any], attributes: dict[str, Any]) -> Any:
        for name in filter(None, (table["pk_name"], table["sk_name"])):
            if name not in attributes:
                return f"One or more parameter values were invalid: Missing the key {name} in the item"
        return type_mismatch(table, attributes)

    dynamodb._key_type_mismatch_reason = mismatch


def match_policies_as_aws(evaluator: Any) -> None:
    """Authorize an SQS or SNS batch call as its single-message action, and accept a secret's name for its ARN.

    Batch calls have no IAM actions of their own, but MiniStack checks the call's name, which a correct policy never
    contains. And its ``Ref`` to a secret returns the name, where AWS returns the ARN.
    """
    action_matches, resource_matches = evaluator._action_matches, evaluator._resource_matches

    def match_action(action: str, *listed: list[str]) -> Any:
        return action_matches(action.removesuffix("Batch") if action.startswith(("sqs:", "sns:")) else action, *listed)

    def match_resource(arn: str, resources: list[str], not_resources: list[str]) -> Any:
        secrets = [f"arn:aws:secretsmanager:*:*:secret:{name}*" for name in resources if ":" not in name]
        return resource_matches(arn, [*resources, *secrets], not_resources)

    evaluator._action_matches, evaluator._resource_matches = match_action, match_resource


CALL_COUNTS: Final = "CallCounts"

type _Answer = dict[str, Any]

_COUNTS: Final[dict[str, Callable[[_Answer], dict[str, int]]]] = {
    "SendMessage": lambda _: {"NumberOfMessagesSent": 1},
    "SendMessageBatch": lambda answer: {"NumberOfMessagesSent": len(answer.get("Successful", ()))},
    "DeleteMessage": lambda _: {"NumberOfMessagesDeleted": 1},
    "DeleteMessageBatch": lambda answer: {"NumberOfMessagesDeleted": len(answer.get("Successful", ()))},
    "ReceiveMessage": lambda answer: {
        "NumberOfMessagesReceived": len(answer.get("Messages", ())),
        "NumberOfEmptyReceives": int(not answer.get("Messages")),
    },
}


def count_queue_calls(sqs: Any) -> None:
    """Make MiniStack count the calls to each queue, so that SQS's CloudWatch metrics can be emulated.

    To read the totals as JSON, ask ``GetQueueAttributes`` for the ``CallCounts`` attribute by name.
    """
    for action, count in _COUNTS.items():
        sqs._HANDLERS[action] = _counting(sqs, sqs._HANDLERS[action], count)
    get_attributes = sqs._HANDLERS["GetQueueAttributes"]

    def get_attributes_and_counts(request: dict[str, Any], url: str) -> _Answer:
        answer: _Answer = get_attributes(request, url)
        if CALL_COUNTS in (request.get("AttributeNames") or ()):
            queue = sqs._get_q(request.get("QueueUrl", url))
            answer["Attributes"][CALL_COUNTS] = json.dumps(queue.get(CALL_COUNTS, {}))
        return answer

    sqs._HANDLERS["GetQueueAttributes"] = get_attributes_and_counts


def _counting(sqs: Any, handle: Any, count: Callable[[_Answer], dict[str, int]]) -> object:
    async def handle_and_count(request: dict[str, Any], url: str) -> _Answer:
        totals = sqs._get_q(request.get("QueueUrl", url)).setdefault(CALL_COUNTS, {})
        result = handle(request, url)
        answer: _Answer = await result if inspect.isawaitable(result) else result
        for metric, number in count(answer).items():
            totals[metric] = totals.get(metric, 0) + number
        return answer

    return handle_and_count
