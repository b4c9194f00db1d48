"""Deletes the selected data from each store."""

from __future__ import annotations

import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from importlib.metadata import version
from itertools import islice, product
from typing import Any, Final
from urllib.parse import urlsplit

from claim_check.aws.session import shared
from claim_check.aws.webhooks import DynamoDbEndpoints
from claim_check.aws.wiring import inbox_table, outbox_table
from claim_check.consume.inbox import Guard, InboxRow, InboxStore
from claim_check.object_keys import id_hash, key_hash, tenant_prefix
from claim_check.parallel import ParallelCalls
from claim_check.settings import ConsumerSettings, DeadLetterSettings, ProducerSettings, RelaySettings, WebhookSettings
from claim_check.tables import inbox_key_of_hash
from claim_check.webhooks import delivery_id
from claim_check_ops import terminal
from claim_check_ops.deployments import Function, NoDeployment, settings_of
from claim_check_ops.dlq.messages import DeadLetteredMessage
from claim_check_ops.dlq.queue import WINDOW, DeadLetterQueue
from claim_check_ops.dlq.views import WHY_UNSEEN
from claim_check_ops.inbox.lookup import idempotency_keys

ERASED: Final = "Erased"
"""Code of an inbox row that has no data of its event any more."""

_NOT_REACHED: Final = ("messages in flight or in queues", "logs and traces", "backups", "your own tables and buckets")
_BATCH: Final = 100
_READ_UNIT_BYTES: Final = 8192


@dataclass(kw_only=True)
class Erasure:
    """Deletes data of a tenant, or of some of its events, and is the report of that. A dry run only counts."""

    command: str = f"claim-check erase {version('claim-check-sqs')}"
    tenant_id: str
    event_hashes: list[str] = field(default_factory=list)
    dry_run: bool
    started_at: str = field(default_factory=lambda: terminal.iso(time.time()))
    ended_at: str | None = None
    deleted: Counter[str] = field(default_factory=Counter)
    not_deleted: list[str] = field(default_factory=list)
    not_reached: list[str] = field(default_factory=lambda: list(_NOT_REACHED))

    def places(self, found: Sequence[Function], ids: Sequence[str]) -> Iterator[tuple[str, Iterator[int]]]:
        """Where these functions store data. Reading the numbers of a place deletes so many items there."""
        consumers, relays = settings_of(ConsumerSettings, found), settings_of(RelaySettings, found)
        if not consumers:
            raise NoDeployment("No consumer is deployed in this account and Region. Fix: check Region and credentials")
        ids = [key for one in ids for key in idempotency_keys(one)]
        self.event_hashes += map(id_hash, ids)
        for table in {one.table for one in settings_of(WebhookSettings, found)}:
            endpoints = DynamoDbEndpoints(shared().dynamodb, table)
            names = sorted(endpoints.ids(self.tenant_id))
            self.event_hashes += [id_hash(delivery_id(one, name)) for one in ids for name in names]
            if not ids:
                yield f"endpoints in {table}", self._each(names, partial(endpoints.erase, self.tenant_id))
        outboxes, inboxes = {one.table for one in relays}, {one.inbox_table for one in consumers}
        if not ids:
            tables = [shared().dynamodb.describe_table(TableName=one) for one in outboxes | inboxes if "://" not in one]
            units = sum(one["Table"]["TableSizeBytes"] for one in tables) // _READ_UNIT_BYTES
            terminal.echo(f"{len(tables)} DynamoDB tables are read completely: {units:,} read request units", err=True)
        senders = [name for relay in relays for name in relay.destinations]  # the keys of an outbox have the same form
        keys = [
            inbox_key_of_hash(consumer=name, tenant_id=self.tenant_id, id_hash=one)
            for name, one in product([*senders, *(one.consumer for one in consumers)], self.event_hashes)
        ]
        for table in outboxes:
            outbox = outbox_table(table)
            staged = outbox.rows(keys).values() if ids else outbox.tenant_rows(self.tenant_id)
            yield f"outbox {urlsplit(table).path}", self._each((row.key for row in staged), outbox.delete)
        # A consumer adds a message to its row again if it could outlast the row. None outlasts twice the time.
        kept_seconds = 2 * max(one.inbox_ttl_seconds for one in consumers)
        for table in inboxes:
            inbox = inbox_table(table)
            rows = inbox.rows(keys).values() if ids else inbox.tenant_rows(self.tenant_id)
            full = (row for row in rows if row.last_code != ERASED)
            yield f"inbox {urlsplit(table).path}", self._each(full, partial(_forget, inbox, kept_seconds))
        jobs = settings_of(DeadLetterSettings, found)
        archives = {one.dlq_url: one.archive_bucket for one in jobs if one.archive_bucket}
        for url, consumer in {one.dlq_url: one for one in consumers if one.dlq_url}.items():
            dlq = DeadLetterQueue.of(consumer, archive_bucket=archives.get(url))
            yield (
                f"dead-lettered messages of {consumer.consumer}{', with archive' if dlq.archive else ''}",
                self._dead_letters(dlq, ids),
            )
        buckets = {one.producer.bucket for relay in relays for one in relay.destinations.values()}
        buckets |= {one.bucket for one in consumers} | {one.bucket for one in settings_of(ProducerSettings, found)}
        for bucket in buckets:  # last: until now, messages could need them
            yield f"payloads in {bucket}", self._payloads(bucket)
            yield f"unfinished uploads to {bucket}", self._uploads(bucket)

    def _each(self, items: Iterable[Any], delete: Callable[[Any], object]) -> Iterator[int]:
        """Delete items in parallel calls."""
        left = iter(items)
        with ParallelCalls(8) as pool:
            while batch := list(islice(left, _BATCH)):
                if not self.dry_run:
                    pool.start(delete, batch, wait=True)()
                yield len(batch)

    def _dead_letters(self, dlq: DeadLetterQueue, ids: Sequence[str]) -> Iterator[int]:
        """Delete the selected messages, and report those of which it is not known whether they are selected."""
        consumer = dlq.settings.consumer
        with dlq.sources(set()) as sources:
            for source in sources:
                unseen = dlq.count(source)
                while messages := dlq.inspector.read(source.take(WINDOW), source=source.name):
                    found = [one.delivery for one in messages if self._is_selected(one)]
                    refused = () if self.dry_run else source.remove(found)
                    self.not_deleted += [f"dead-lettered message {one}" for one in refused]
                    self.not_deleted += [
                        f"dead-lettered message {one.id} of {consumer} is not a valid event, but mentions what you "
                        "erase. Fix: check it with `claim-check dlq show --reveal`, and use `claim-check dlq delete`"
                        for one in messages
                        if one.envelope is None and not self._is_selected(one)
                        if any(name in one.delivery.body for name in ids or [self.tenant_id])
                    ]
                    unseen -= len(messages)
                    yield len(found) - len(refused)
                    source.keep()
                if unseen > 0:
                    text = f"about {unseen} dead-lettered messages of {consumer} were not searched: {WHY_UNSEEN}"
                    self.not_deleted.append(text)

    def _is_selected(self, message: DeadLetteredMessage) -> bool:
        return message.tenant_id == self.tenant_id and self._has(message.inbox_key or "")

    def _payloads(self, bucket: str) -> Iterator[int]:
        """Delete all versions, and the delete markers."""
        s3, prefix = shared().s3, tenant_prefix(self.tenant_id)
        for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix=prefix):
            versions = [*page.get("Versions", []), *page.get("DeleteMarkers", [])]
            found: Any = [{n: one[n] for n in ("Key", "VersionId")} for one in versions if self._has(one["Key"])]
            errors = []
            if found and not self.dry_run:
                errors = s3.delete_objects(Bucket=bucket, Delete={"Objects": found, "Quiet": True}).get("Errors", [])
            for one in errors:
                what = f"object {key_hash(one['Key'])} in {bucket}, version {one.get('VersionId')}"
                self.not_deleted.append(f"{what}: {one['Code']}")
            yield len(found) - len(errors)

    def _uploads(self, bucket: str) -> Iterator[int]:
        s3, prefix = shared().s3, tenant_prefix(self.tenant_id)
        pages = s3.get_paginator("list_multipart_uploads").paginate(Bucket=bucket, Prefix=prefix)
        found = (one for page in pages for one in page.get("Uploads", []) if self._has(one["Key"]))
        abort = partial(s3.abort_multipart_upload, Bucket=bucket)
        return self._each(found, lambda one: abort(Key=one["Key"], UploadId=one["UploadId"]))

    def _has(self, key: str) -> bool:
        """Whether the key of an object or a row is that of a selected event."""
        return not self.event_hashes or any(one in key for one in self.event_hashes)


def _forget(store: InboxStore, kept_seconds: int, row: InboxRow) -> None:
    """Keep only what a consumer needs to recognize the event of a row."""
    present: InboxRow | None = row
    while present is not None:
        now, guard = time.time(), Guard(owner=present.owner, state=present.state)
        same = {name: getattr(present, name) for name in ("key", "consumer", "sqs_message_id", "fingerprint")}
        new: Any = {"owner": uuid.uuid4().hex, "last_code": ERASED, "updated_at": now, "ttl": int(now) + kept_seconds}
        refused = store.replace(InboxRow(state="COMPLETED", **same, **new), guard=guard)
        present = refused.row if refused else None
