"""Builds the job for a dead-letter queue from its settings and AWS clients."""

from claim_check.aws.powertools import default_runtime
from claim_check.aws.session import Clients, shared
from claim_check.aws.sqs import queue_at
from claim_check.dead_letters.archive_job import DeadLetterJob
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.inbox_stores import inbox_table
from claim_check.runtime import Runtime
from claim_check.settings import DeadLetterSettings


def dead_letter_job(
    settings: DeadLetterSettings, *, clients: Clients | None = None, runtime: Runtime | None = None
) -> DeadLetterJob:
    """Create the job that monitors one consumer's dead-letter queue.

    The job emits metrics, such as the number of messages and the age of the oldest. If an archive bucket is set, the
    job also archives the messages that will soon expire.
    """
    clients = clients or shared()
    runtime = runtime or default_runtime(settings, settings.consumer)
    table = settings.inbox_table
    bucket = settings.archive_bucket
    return DeadLetterJob(
        queue_at(clients, settings.dlq_url, polling=True),
        settings,
        archive=S3DeadLetterArchive(clients.s3, bucket) if bucket else None,
        inbox=inbox_table(table, clients, runtime) if table else None,
        runtime=runtime,
    )
