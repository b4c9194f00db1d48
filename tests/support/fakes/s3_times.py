"""Dates objects as S3 does."""

import math
from dataclasses import replace
from datetime import UTC, datetime

from claim_check.testing.objects import InMemoryObjects


def last_modified(began_at: float) -> datetime:
    """Round an upload's start up to the next second. Unlike a test's, a real upload doesn't begin on the second."""
    return datetime.fromtimestamp(math.floor(began_at) + 1, UTC)


class RoundingObjects(InMemoryObjects):
    """The test kit's store, with S3's rounded times instead of exact ones."""

    def _write(self, bucket, key, *arguments, **options):
        version_id = super()._write(bucket, key, *arguments, **options)
        versions = self.objects[bucket, key]
        exact = versions[-1].info
        rounded = replace(exact, last_modified=last_modified(exact.last_modified.timestamp()))
        versions[-1] = replace(versions[-1], info=rounded)
        return version_id
