"""The S3 ingestion scenario. It changes objects in two buckets, and checks that the ledger and inventory follow."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any, ClassVar, Final

from botocore.exceptions import ClientError

from claim_check.aws.session import Clients
from claim_check.aws.wiring import ledger_reconciliation
from claim_check.dead_letters.messages import dead_letter_reason
from claim_check.dynamodb.client import from_dynamodb
from claim_check.errors import ClaimCheckError
from claim_check.ingest.events import ObjectEvent
from claim_check.ingest.ledger import LedgerRow
from claim_check.ingest.notifications import parse
from claim_check.ingest.table import DynamoDbLedger
from claim_check.runtime import Runtime
from claim_check.settings import IngestSettings, ReconciliationSettings
from claim_check_examples.inventory import UnreadableObject
from claim_check_ops.local.embedded_aws import EmbeddedAws
from demo.deployment import is_empty, outputs_with, peek, session_of, variables_of
from demo.scenario import Row, Scenario, Step

WAYS: Final = {"Ingest": "S3", "Ordered": "EventBridge"}
"""The service that delivers each ingest's events, keyed by the prefix of its stack outputs."""

_TEXT: Final = b"hello"
_CSV: Final = b"name,amount\nbread,3\nbutter,2\n"
_BROKEN_CSV: Final = b"name,amount\n\xff\xfe\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class IngestDeployment:
    """A deployed `S3Ingest`.

    Attributes:
        aws: The emulator that it's deployed to.
        way: The service that delivers its events: S3 or EventBridge.
        settings: The ingest function's settings.
        reconciliation: The reconciler's settings.
        table: The name of the inventory table.
        session: AWS clients for reconciling. If IAM is enforced, they use the reconciler's role.
    """

    aws: EmbeddedAws
    way: str
    settings: IngestSettings
    reconciliation: ReconciliationSettings
    table: str
    session: Clients

    @property
    def prefix(self) -> str:
        """The key prefix that the ingest is limited to."""
        return self.reconciliation.filters[0].prefix if self.reconciliation.filters else ""


def find_ingests(aws: EmbeddedAws, outputs: Iterable[Mapping[str, str]]) -> list[IngestDeployment]:
    """Find the demo's `S3Ingest` constructs in the outputs of the deployed stacks.

    Raises:
        LookupError: No stack has the ``IngestBucketName`` output.
    """
    found = outputs_with(outputs, "IngestBucketName")
    return [_ingest(aws, found, prefix, way) for prefix, way in WAYS.items()]


def _ingest(aws: EmbeddedAws, outputs: Mapping[str, str], prefix: str, way: str) -> IngestDeployment:
    ingester, reconciler = outputs[f"{prefix}FunctionName"], outputs[f"{prefix}ReconcilerFunctionName"]
    return IngestDeployment(
        aws=aws,
        way=way,
        settings=IngestSettings.from_environment(variables_of(aws, ingester)),
        reconciliation=ReconciliationSettings.from_environment(variables_of(aws, reconciler)),
        table=outputs[f"{prefix}InventoryTableName"],
        session=Clients(session_of(aws, reconciler)),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Dropped:
    """An S3 object that the scenario wrote, and its expected outcome.

    Attributes:
        case: The object's name in the results table.
        where: The deployed `S3Ingest` that watches the object's bucket.
        key: The object key.
        changes: How many times the object was written or deleted.
        dead_lettered: The error code that its notification must be dead-lettered with, or None if it must succeed.
        followed: Whether the key matches the key filter of the `S3Ingest`.
    """

    case: str
    where: IngestDeployment
    key: str
    changes: int = 1
    dead_lettered: str | None = None
    followed: bool = True


class Ingest(Scenario):
    """Writes and deletes objects, and checks how each was ingested.

    Attributes:
        dropped: The objects that were written.
    """

    title: ClassVar[str] = "Ingest"
    about: ClassVar[str] = "Objects come and go in two buckets; a ledger keeps the newest state of each."
    columns: ClassVar[tuple[str, ...]] = ("object", "events from", ">changes", "ledger", ">inventory")

    def __init__(self, ingests: Iterable[IngestDeployment]) -> None:
        super().__init__()
        self._ingests = {ingest.way: ingest for ingest in ingests}
        self._codes: dict[str, str] = {}
        self.dropped: list[Dropped] = []

    def phases(self) -> Iterator[Sequence[Step]]:
        """Yield steps that create, overwrite, copy, and delete S3 objects.

        If those steps succeed, a last step writes an object while the bucket's notifications are off. The reconciler
        must then find that object.
        """
        direct, ordered = self._ingests["S3"], self._ingests["EventBridge"]
        yield [
            self._written(direct, "put once", [_TEXT]),
            self._written(direct, "overwritten", [b"one", b"two", _TEXT]),
            self._written(direct, "deleted", [_TEXT, None]),
            self._written(direct, "deleted, put again", [b"old", None, _CSV]),
            self._written(direct, "odd key", [_TEXT], name="a b+c%20 ü😀.txt"),
            self._copied(direct),
            self._in_parts(direct),
            self._unreadable(direct),
            self._not_followed(direct),
            self._written(ordered, "overwritten", [b"one", b"two", _TEXT]),
            self._written(ordered, "deleted", [_TEXT, None]),
        ]
        if not self.problems:
            yield [self._lost(direct)]

    # --- Changes ----------------------------------------------------------------------------------------------------

    def _step(self, dropped: Dropped, change: Callable[[], object]) -> Step:
        def send() -> None:
            change()
            self.dropped.append(dropped)

        return dropped.case, send

    def _key(self, where: IngestDeployment, name: str) -> str:
        return f"{where.prefix}{self.run_id}/{name}"

    def _written(
        self, where: IngestDeployment, case: str, contents: list[bytes | None], *, name: str | None = None
    ) -> Step:
        """Return a step that writes each of ``contents`` to one key in turn. None deletes the object."""
        key = self._key(where, name or case)

        def change() -> None:
            for content in contents:
                if content is None:
                    where.aws.s3.delete_object(Bucket=where.settings.bucket, Key=key)
                else:
                    _put(where, key, content)

        return self._step(Dropped(case=case, where=where, key=key, changes=len(contents)), change)

    def _copied(self, where: IngestDeployment) -> Step:
        source, key = self._key(where, "copied from"), self._key(where, "copied")

        def change() -> None:
            _put(where, source, _TEXT)
            bucket = where.settings.bucket
            where.aws.s3.copy_object(Bucket=bucket, Key=key, CopySource={"Bucket": bucket, "Key": source})

        return self._step(Dropped(case="copied", where=where, key=key), change)

    def _in_parts(self, where: IngestDeployment) -> Step:
        place: Any = {"Bucket": where.settings.bucket, "Key": self._key(where, "in parts")}

        def change() -> None:
            upload = where.aws.s3.create_multipart_upload(**place)["UploadId"]
            part = where.aws.s3.upload_part(**place, UploadId=upload, PartNumber=1, Body=_CSV)
            parts: Any = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
            where.aws.s3.complete_multipart_upload(**place, UploadId=upload, MultipartUpload=parts)

        return self._step(Dropped(case="in parts", where=where, key=place["Key"]), change)

    def _unreadable(self, where: IngestDeployment) -> Step:
        key = self._key(where, "unreadable.csv")
        dropped = Dropped(case="unreadable CSV", where=where, key=key, dead_lettered=UnreadableObject.code)
        return self._step(dropped, lambda: _put(where, key, _BROKEN_CSV))

    def _not_followed(self, where: IngestDeployment) -> Step:
        key = f"elsewhere/{self.run_id}.txt"
        dropped = Dropped(case="not followed", where=where, key=key, followed=False)
        return self._step(dropped, lambda: _put(where, key, _TEXT))

    def _lost(self, where: IngestDeployment) -> Step:
        """Return a step that writes an object while the bucket's notifications are off, and then reconciles."""
        key = self._key(where, "notification lost")

        def change() -> None:
            with _without_notifications(where):
                _put(where, key, _TEXT)
            settings = replace(where.reconciliation, grace_seconds=0)
            try:
                report = ledger_reconciliation(settings, clients=where.session, runtime=Runtime()).run(restart=True)
            except ClaimCheckError as error:
                self.fail(f"reconciliation: {error}")
            else:
                if not any(report.counts[kind] for kind in ("new", "changed", "gone")):
                    self.fail("the reconciliation found no difference")

        return self._step(Dropped(case="notification lost", where=where, key=key), change)

    # --- Outcomes ---------------------------------------------------------------------------------------------------

    def look(self) -> list[Row]:
        """Read each object's outcome from the ledger, the handler's table, and the DLQ."""
        idle = all(is_empty(where.aws, where.settings.queue_url) for where in self._ingests.values())
        for where in self._ingests.values():
            for message in peek(where.aws, where.settings.dlq_url or ""):
                reason = dead_letter_reason(message)
                for record in parse(message.body):
                    if isinstance(record, ObjectEvent) and reason is not None:
                        self._codes[record.key.text] = reason.error_code
        return [self._outcome(dropped, idle=idle) for dropped in self.dropped]

    def _outcome(self, dropped: Dropped, *, idle: bool) -> Row:
        there, row, listed = _head(dropped), _ledger_row(dropped), _inventory_row(dropped)
        code = self._codes.get(dropped.key)
        expected = there if dropped.followed and dropped.dead_lettered is None else None
        problems = []
        if code != dropped.dead_lettered:
            problems.append(f"dead-lettered: {code}")
        if (row.etag if row else None) != (expected or {}).get("etag"):
            problems.append("the ledger does not say what the bucket holds")
        if (row is None) is (dropped.followed and dropped.dead_lettered is None):
            problems.append("the ledger has no row, or one too many")
        if (listed or {}).get("etag") != (expected or {}).get("etag"):
            problems.append("the inventory does not say what the bucket holds")
        if row is not None and expected is not None and row.version_id not in {None, expected["version"]}:
            problems.append("the ledger names another version")
        says = f"dead-lettered: {code}" if code else None
        if row is not None:
            says = f"{'present' if row.object else 'deleted'}: {row.kind.partition(':')[2] or row.kind}"
        values = (dropped.where.way, dropped.changes, says, f"{listed['size']} bytes" if listed else None)
        return Row(dropped.case, values, tuple(problems), settled=idle and not problems)


def _put(where: IngestDeployment, key: str, content: bytes) -> None:
    kind = "text/csv" if content in {_CSV, _BROKEN_CSV} else "text/plain"
    where.aws.s3.put_object(Bucket=where.settings.bucket, Key=key, Body=content, ContentType=kind)


@contextmanager
def _without_notifications(where: IngestDeployment) -> Iterator[None]:
    """Turn off the bucket's notifications until the block ends."""
    bucket = where.settings.bucket
    before: Any = dict(where.aws.s3.get_bucket_notification_configuration(Bucket=bucket))
    before.pop("ResponseMetadata")
    where.aws.s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={})
    try:
        yield
    finally:
        where.aws.s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=before)


def _head(dropped: Dropped) -> dict[str, str | None] | None:
    try:
        found = dropped.where.aws.s3.head_object(Bucket=dropped.where.settings.bucket, Key=dropped.key)
    except ClientError as error:
        if error.response.get("ResponseMetadata", {}).get("HTTPStatusCode") != HTTPStatus.NOT_FOUND:
            raise
        return None
    return {"etag": found["ETag"].strip('"'), "version": found.get("VersionId")}


def _ledger_row(dropped: Dropped) -> LedgerRow | None:
    ledger = DynamoDbLedger(dropped.where.aws.dynamodb, dropped.where.settings.ledger_table)
    return ledger.read(bucket=dropped.where.settings.bucket, key=dropped.key)


def _inventory_row(dropped: Dropped) -> dict[str, Any] | None:
    answer = dropped.where.aws.dynamodb.get_item(
        TableName=dropped.where.table, Key={"pk": {"S": dropped.key}}, ConsistentRead=True
    )
    item = answer.get("Item")
    return from_dynamodb(item) if item else None
