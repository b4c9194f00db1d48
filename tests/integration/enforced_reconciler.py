"""The calls that the reconciler must be allowed, and must be denied, with IAM enforced."""

import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from hashlib import sha256
from typing import Any, Final

from claim_check.dynamodb.client import to_dynamodb
from claim_check.dynamodb.inbox import inbox_item
from claim_check.inbox import InboxRow
from claim_check.settings import ReconcilerSettings
from claim_check.spec.object_keys import PAYLOAD_PREFIX, object_key, tenant_prefix
from claim_check.spec.tables import OPEN_INDEX, PARTITION_KEY, InboxState, inbox_key
from tests.integration.enforced import TENANT, CaseFailed, Function, claim_of, invoke
from tests.integration.enforced_denials import OUTSIDE, Call, Calls, _every_call_on, key_of

MESSAGE_ID: Final = "enforced"
COMPLETED: Final = "completed-only"
"""A tenant that has no other payloads."""


# --- Cases ----------------------------------------------------------------------------------------------------------


def reconcile(function: Function) -> None:
    """A payload that no row points at is found, and an open row whose payload does not exist."""
    key = claim_of(function, MESSAGE_ID, b"nobody knows it").key
    with _object(function, key), _row(function, claim_of(function, MESSAGE_ID, b"gone").key, "FAILED"):
        report = _run(function, key.rpartition("/")[0])
    if (report["status"], report["unknown"], report["dead_pointers"]) != ("finished", 1, 1):
        raise CaseFailed(str(report))


def delete_completed(function: Function) -> None:
    """Payloads that their consumer has completed are deleted; S3 checks the rights for each of them."""
    with ExitStack() as stack:
        for name in ("e-1", "e-2"):
            key = object_key(
                tenant_id=COMPLETED,
                event_type=function.event_type,
                idempotency_key=name,
                sha256=sha256(b"x").hexdigest(),
            )
            stack.enter_context(_object(function, key))
            stack.enter_context(_row(function, key, "COMPLETED", tenant=COMPLETED, name=name))
        report = _run(function, tenant_prefix(COMPLETED), CLAIM_CHECK_RECONCILER_KEEP_COMPLETED_SECONDS="0")
    if (report["completed"], report["deleted"]) != (2, 2):
        raise CaseFailed(str(report))


def _run(function: Function, prefix: str, **settings: str) -> dict[str, Any]:
    function.aws.dynamodb.delete_item(
        TableName=function.variables["CLAIM_CHECK_RECONCILER_TABLE"],
        Key={PARTITION_KEY: {"S": function.variables["CLAIM_CHECK_RECONCILER_NAME"]}},
    )
    settings |= {"CLAIM_CHECK_RECONCILER_GRACE_SECONDS": "0", "CLAIM_CHECK_RECONCILER_PAYLOAD_PREFIX": prefix}
    return invoke(function, {}, **settings)


@contextmanager
def _object(function: Function, key: str) -> Iterator[None]:
    """An object, which is removed afterwards."""
    function.aws.s3.put_object(Bucket=function.bucket, Key=key, Body=b"x", IfNoneMatch="*")
    try:
        yield
    finally:
        function.aws.s3.delete_object(Bucket=function.bucket, Key=key)


@contextmanager
def _row(
    function: Function, key: str, state: InboxState, *, tenant: str = TENANT, name: str = MESSAGE_ID
) -> Iterator[None]:
    """A row in the inbox of a consumer, which is removed afterwards."""
    consumer, table = next(iter(ReconcilerSettings.from_environment(function.variables).inboxes.items()))
    row = InboxRow(
        key=inbox_key(consumer=consumer, tenant_id=tenant, idempotency_key=name),
        state=state,
        consumer=consumer,
        sqs_message_id=str(uuid.uuid4()),
        payload_bucket=function.bucket,
        payload_key=key,
        updated_at=time.time(),
    )
    function.aws.dynamodb.put_item(TableName=table, Item=to_dynamodb(inbox_item(row)))
    try:
        yield
    finally:
        function.aws.dynamodb.delete_item(TableName=table, Key=to_dynamodb({PARTITION_KEY: row.key}))


# --- Denials --------------------------------------------------------------------------------------------------------


class ReconcilerCalls(Calls):
    """The reconciler's calls. It inspects its consumer's payloads and rows, and deletes payloads only if enabled."""

    @property
    def _inbox(self) -> str:
        return self.consumer.consumer.inbox_table

    def allowed(self) -> dict[str, Call]:
        """What stands beside the denials: the same calls where the function may make them."""
        payloads, table = self._payloads(), self._inbox
        own = self.own.bucket
        return {
            "query the open rows": lambda it: it.dynamodb.query(
                TableName=table,
                IndexName=OPEN_INDEX,
                KeyConditionExpression="openShard = :shard",
                ExpressionAttributeValues={":shard": {"S": "none"}},
            ),
            "list the payloads": lambda it: it.s3.list_objects_v2(Bucket=own, Prefix=PAYLOAD_PREFIX),
            **{name: call for name, call in payloads.items() if name.startswith(self._granted)},
        }

    def denied(self) -> dict[str, Call]:
        own = self.own.bucket
        state = self.own.variables["CLAIM_CHECK_RECONCILER_TABLE"]
        return {
            **self._foreign_queue("its consumer's queue", self.consumer.queue_url),
            **self._foreign_queue("another queue", self.other.queue_url),
            **{name: call for name, call in self._payloads().items() if not name.startswith(self._granted)},
            **self._objects("another bucket", self.other.bucket, key_of(event_type=self.other.event_type)),
            **self._objects("its bucket outside the prefix", own, OUTSIDE),
            **_every_call_on("the inbox", self._inbox),
            **{name: call for name, call in _every_call_on("its checkpoint", state).items() if "update" not in name},
            "list its bucket": lambda it: it.s3.list_objects_v2(Bucket=own),
            **self._account(),
        }

    @property
    def _granted(self) -> tuple[str, ...]:
        deletes = ReconcilerSettings.variable("keep_completed_seconds") in self.own.variables
        return ("get", "look", *(["delete"] if deletes else []))

    def _payloads(self) -> Mapping[str, Call]:
        return self._objects("its payloads", self.own.bucket, key_of(event_type=self.own.event_type))
