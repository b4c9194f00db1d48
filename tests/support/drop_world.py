"""A pipeline that loads the files of two partners, in memory."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from urllib.parse import quote_plus

from claim_check import Table
from claim_check.drops.processor import DropProcessor
from claim_check.drops.repeated_uploads import RepeatedUploads
from claim_check.settings import DropLocation
from claim_check.testing.uploads import DROPS, ListedObjects
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.fakes.s3_times import RoundingObjects
from tests.support.harness import Fakes

LOCATIONS = (
    DropLocation(bucket=DROPS, prefix="acme/", tenant_id="acme"),
    DropLocation(bucket=DROPS, prefix="globex/", suffix=".csv", tenant_id="globex", event_type="Orders"),
)
FILES = Table("files", partition_key="key")


def keep_file(message, tx):
    """Write a row with the content of the file."""
    tx.put(FILES, {"key": message.payload.key, "content": message.read()})


def notification(*records):
    """The body that S3 sends to a queue."""
    return json.dumps({"Records": list(records)})


def through_event_bridge(record, key):
    """The same event as EventBridge delivers it."""
    dropped = record["s3"]["object"]
    fields = {"key": key, "size": dropped["size"], "etag": dropped["eTag"], "version-id": dropped["versionId"]}
    detail = {"bucket": record["s3"]["bucket"], "object": fields}
    return json.dumps(
        {"source": "aws.s3", "detail-type": "Object Created", "time": record["eventTime"], "detail": detail}
    )


def locations(once_per):
    """`LOCATIONS` with a value of ``once_per``."""
    return tuple(location._replace(once_per=once_per) for location in LOCATIONS)


class DropObjects(RoundingObjects, ListedObjects):
    """Adds faults to version listings, and offers them in the form of an S3 client too, with one key per page."""

    def versions(self, **request):
        with self.faults.around("versions"):
            return super().versions(**request)

    def get_paginator(self, _):
        return self

    def paginate(self, **request):
        for (bucket, key), versions in sorted(self.objects.items()):
            if bucket == request["Bucket"] and key.startswith(request["Prefix"]):
                yield {"Versions": [_entry(key, one.info, one is versions[-1]) for one in reversed(versions) if one]}


def _entry(key, info, is_latest):
    return {
        "Key": key,
        "VersionId": info.version_id or "null",
        "IsLatest": is_latest,
        "ETag": f'"{info.etag}"',
        "Size": info.content_length,
        "LastModified": info.last_modified,
    }


@dataclass
class DropWorld(Fakes):
    """An in-memory pipeline whose consumers load from `LOCATIONS`."""

    def __post_init__(self):
        super().__post_init__()
        self.objects = DropObjects(self.clock, faults=self.faults)

    def consumer(self, handler=keep_file, **options):
        """A consumer, wired as for ``load_from``."""
        consumer = super().consumer(handler, **{"load_from": LOCATIONS, **options})
        events = consumer.processor
        uploads = RepeatedUploads(
            events._settings,
            inbox=events._inbox,
            reader=options.get("table") or FakeInboxReader(self.table.rows, self.faults),
            objects=lambda _: self.objects,
            runtime=events._runtime,
        )
        consumer.processor = DropProcessor(events, self.telemetry, uploads)
        return consumer

    def drop(self, key, content=b"id\n1\n", *, bucket=DROPS, content_type="binary/octet-stream"):
        """Write an object; returns the record of its notification, which is not sent."""
        info = self.objects.overwrite(bucket, key, content, content_type)
        fields = {"key": quote_plus(key, safe="/"), "size": len(content), "eTag": info.etag}
        return {
            "eventSource": "aws:s3",
            "eventName": "ObjectCreated:Put",
            "eventTime": datetime.fromtimestamp(self.clock.now(), UTC).isoformat(),
            "s3": {"bucket": {"name": bucket}, "object": {**fields, "versionId": info.version_id}},
        }

    def receive(self, *bodies, handler=keep_file, **options):
        """Send messages, and deliver them until the queue is empty."""
        for body in bodies:
            self.send_body(body)
        self.settle(lambda: self.consumer(handler, **options))

    def loaded(self):
        """Key and content of each committed row, in order."""
        return [(item["key"], item["content"]) for item in self.table.items(FILES.name)]

    def reasons(self):
        return [code for _, code in self.dead_lettered()]
