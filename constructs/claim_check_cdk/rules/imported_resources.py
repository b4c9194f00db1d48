"""Says what an imported resource needs, where a construct would have set that on a resource of its own."""

from collections.abc import Iterator

from claim_check.spec.object_keys import ARCHIVE_PREFIX, ARCHIVE_PREFIXES
from claim_check.spec.tables import OPEN_INDEX, OPEN_SHARD, OPEN_SINCE, PARTITION_KEY, TTL
from claim_check_cdk.base.durations import format_seconds
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.consumers.consumer_function import ImportedFunction
from claim_check_cdk.extensions.upload_api import ImportedUploadBucket
from claim_check_cdk.pipeline.dlq_monitor import ImportedArchiveBucket
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.stores.tables import ImportedTable


@rule(ImportedTable)
def warn_of_table_schema(_: Templates, imported: ImportedTable) -> Iterator[ConstructFinding]:
    yield ConstructFinding(
        "imported-table",
        imported.owner,
        f"'{imported.table.node.path}' is imported, so this app can't check it. It must have the partition key "
        f"{PARTITION_KEY} (a string), no sort key, the TTL attribute {TTL}, and an index '{OPEN_INDEX}' with the "
        f"keys {OPEN_SHARD} and {OPEN_SINCE} (strings) that projects all attributes.",
    )


@rule(ImportedUploadBucket)
def warn_of_cors_rules(_: Templates, imported: ImportedUploadBucket) -> Iterator[ConstructFinding]:
    yield ConstructFinding(
        "cors",
        imported.api,
        "The bucket is imported, so this app can't change its CORS rules. They must allow PUT with all "
        f"headers from {', '.join(imported.origins)}, or browsers can't upload.",
    )


@rule(ImportedArchiveBucket)
def warn_of_lifecycle_rules(_: Templates, imported: ImportedArchiveBucket) -> Iterator[ConstructFinding]:
    keep = format_seconds(int(imported.keep.to_seconds()))
    yield ConstructFinding(
        "archive-lifecycle",
        imported.monitor,
        f"bucket '{imported.bucket.node.path}' is imported, so this app can't change its lifecycle rules. It must "
        f"expire {' and '.join(ARCHIVE_PREFIXES)} after {keep}, as the retention plan assumes. Such a rule deletes "
        "everything under its prefix, so if other data is there, add the DLQ's name to each prefix, as in "
        f"{ARCHIVE_PREFIX}NAME/.",
    )


@rule(ImportedFunction)
def warn_of_environment(_: Templates, imported: ImportedFunction) -> Iterator[ConstructFinding]:
    kind = imported.kind
    work = "process" if kind == "consumer" else "publish"
    yield ConstructFinding(
        f"{kind}-environment",
        imported.owner,
        f"This app can't set the environment of '{imported.function.node.path}'. Where that function is defined, set "
        f"the variables that {kind}_environment() returns, or it won't {work} any messages.",
    )
