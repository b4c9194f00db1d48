"""The S3 locations that a consumer reads payloads from, and whether an IAM resource pattern covers them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from claim_check.settings import TENANT_PLACEHOLDER, ConsumerSettings, DropLocation
from claim_check_cdk.rules.deployed_names import arn_of, matches
from claim_check_cdk.rules.deployments import Deployment
from claim_check_cdk.rules.resource_policies import BUCKET, listed
from claim_check_cdk.rules.template import Templates, parse_json


class Location(NamedTuple):
    """A set of S3 objects, selected by bucket, key prefix, and key suffix.

    ``bucket`` is the bucket name as it appears in the consumer's settings.
    """

    bucket: str
    prefix: str
    suffix: str = ""

    def overlaps(self, templates: Templates, resource_pattern: object) -> bool:
        """Return whether an IAM resource pattern matches any object in this location."""
        objects = str(resource_pattern).rpartition(":::")[2]
        *before_wildcard, ending = re.split(r"[*?]", objects)
        if not (ending.endswith(self.suffix) or (before_wildcard and self.suffix.endswith(ending))):
            return False
        folders = [f"{name}/{self.prefix}" for name in self._bucket_spellings(templates)]
        return any(objects.startswith(folder) or matches(folder + self.suffix, objects) for folder in folders)

    def _bucket_spellings(self, templates: Templates) -> Iterator[str]:
        yield self.bucket
        referenced = templates.referenced(self.bucket, BUCKET)
        if referenced is not None:
            yield arn_of(referenced)
        yield from (arn_of(bucket) for bucket in templates.of_type(BUCKET) if bucket.raw("BucketName") == self.bucket)


def sender_locations(deployment: Deployment) -> Iterator[Location]:
    """Yield the S3 locations in a consumer's ``load_from`` and ``foreign`` settings.

    Malformed settings aren't reported here, because `functions.check_settings` reports them.
    """
    entries = listed(parse_json(deployment.setting(ConsumerSettings, "load_from")))
    for entry in DropLocation._ungrouped(entries):  # noqa: SLF001 - shared with the runtime, but not public
        if isinstance(entry, dict):
            yield Location(*(str(entry.get(field, "")) for field in Location._fields))
    foreign = parse_json(deployment.setting(ConsumerSettings, "foreign"))
    for folder in listed(foreign.get("buckets")) if isinstance(foreign, dict) else ():
        bucket, *prefix = re.split(r"/(?![^{]*\})", str(folder), maxsplit=1)  # A placeholder can contain a slash.
        yield Location(bucket, "".join(prefix).partition(TENANT_PLACEHOLDER)[0])
