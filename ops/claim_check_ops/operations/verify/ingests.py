"""Verifies a deployed `S3Ingest` construct by uploading a test object to its bucket."""

import time
import uuid
from collections.abc import Iterable, Iterator
from dataclasses import replace

from claim_check.aws.bucket_encryption import BucketEncryption
from claim_check.aws.session import shared
from claim_check.ingest.ledger import VERIFICATION, LedgerRow
from claim_check.ingest.table import DynamoDbLedger
from claim_check.settings import KeyFilter
from claim_check_ops.discovery.components import Consumer, Ingest
from claim_check_ops.discovery.start_check import StartCheck, as_invoked
from claim_check_ops.operations.verify.checks import Check, NotTested, Steps, delete_object


class IngestTest:
    """The check for one ingest.

    Before uploading the test object, the check writes a marker row to the ledger of each ingest that will get it,
    which tells them not to call their handlers. Only operators can write such a row.
    """

    def __init__(self, ingest: Ingest, ingests: Iterable[Ingest], consumers: Iterable[Consumer]) -> None:
        """Choose the test object's key. Raise `NotTested` if one of the stack's consumers would load that object."""
        self._settings = settings = ingest.settings
        self._ledger = DynamoDbLedger(shared().dynamodb, settings.ledger_table)
        followed = next(iter(settings.filters), KeyFilter())
        # If a route decodes keys once too often or too seldom, these characters make the ingest miss the object.
        self._key = f"{followed.prefix}claim-check-verify-+ %41-{uuid.uuid4().hex}{followed.suffix}"
        if any(place.contains(settings.bucket, self._key) for one in consumers for place in one.settings.load_from):
            raise NotTested("its test object would be in a load_from location, and would be loaded")
        tables = {settings.ledger_table}
        for other in (one.settings for one in ingests if one.settings.bucket == settings.bucket):
            if any(keys.matches(self._key) for keys in other.filters or [KeyFilter()]):
                tables.add(other.ledger_table)
        self._ledgers = [DynamoDbLedger(shared().dynamodb, table) for table in tables]
        self._start = StartCheck(lambda: as_invoked(ingest.function))
        self._version: str | None = None
        self.name = settings.name

    def checks(self) -> Iterator[Check]:
        yield Check(self.name, "object", "applied", self._put())

    def _put(self) -> Steps:
        marked = self._removed(LedgerRow(bucket=self._settings.bucket, key=self._key, state="DELETED", revision=""))
        for ledger in self._ledgers:
            ledger.write(replace(marked, kind=VERIFICATION), seen=None, writes=())
        s3 = shared().s3
        answer = BucketEncryption(s3).write(s3.put_object, Bucket=self._settings.bucket, Key=self._key, Body=b"test")
        self._version = answer.get("VersionId")
        while (row := self._row(self._ledger)) is None or row.revision == marked.revision:
            yield "not applied"
            self._start.poll()
        yield "applied"
        # An ingest that applied the object during the cleanup would call its handler for the deletion.
        while any((row := self._row(ledger)) and row.revision == marked.revision for ledger in self._ledgers):
            yield "applied"

    def clean_up(self, _: list[str]) -> None:
        """Delete the test object, after marking it as deleted in the ledger so that S3's delete event has no effect."""
        if all(map(self._mark_deleted, self._ledgers)):
            delete_object(self._settings.bucket, self._key, self._version)

    def _mark_deleted(self, ledger: DynamoDbLedger) -> bool:
        """Return False if the ledger has no marker, which means that the object wasn't uploaded."""
        while (row := self._row(ledger)) is not None:
            if ledger.write(self._removed(row), seen=row.revision, writes=()) is None:
                return True
        return False

    def _row(self, ledger: DynamoDbLedger) -> LedgerRow | None:
        return ledger.read(bucket=self._settings.bucket, key=self._key)

    def _removed(self, row: LedgerRow) -> LedgerRow:
        expires = int(time.time()) + self._settings.tombstone_seconds
        return replace(row, state="DELETED", revision=str(uuid.uuid4()), exact=False, ttl=expires)
