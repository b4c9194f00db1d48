"""Finds the queues and rows that removed components have left behind, which nothing processes any more."""

import re
import time
from collections import Counter
from collections.abc import Collection, Iterable
from itertools import islice
from typing import Final, cast

from botocore.exceptions import ClientError

from claim_check import inbox_stores
from claim_check.aws.account import is_not_found
from claim_check.errors import ClaimCheckError
from claim_check.messages.delivery import queue_name
from claim_check.outbox import wiring
from claim_check.settings import ConsumerSettings, RelaySettings
from claim_check.stub_types import CloudWatchClient, SQSClient
from claim_check_ops.operations.status import checks
from claim_check_ops.operations.status.facts import MAX_ROWS, UNSENT
from claim_check_ops.operations.status.metrics import read_metrics
from claim_check_ops.operations.status.minute_cache import once_a_minute
from claim_check_ops.operations.status.model import Component
from claim_check_ops.operations.status.parallel_reads import rows_in
from claim_check_ops.shell import aws
lazy from claim_check.sql.outbox import PostgresOutbox

OWN_QUEUE: Final = re.compile(r"-(?!20\d\d[01]\d[0-3]\d)[0-9A-F]{8}(\.fifo)?$")  # a date is no hash
"""Matches the hash suffix that `MessageQueue` gives to source queue names. CloudFormation names the other queues."""


def unread_queues(sqs: SQSClient, cloudwatch: CloudWatchClient, used: Collection[str]) -> list[Component]:
    """Return the queues that still hold messages after their consumer was removed. ``used`` names the queues in use."""
    components = []
    # Without a page size, SQS returns only the first page.
    for url in aws.listed(sqs, "list_queues", "QueueUrls", PaginationConfig={"PageSize": 1000}):
        name = queue_name(url)
        if name in used or not OWN_QUEUE.search(name):
            continue
        try:
            queue = aws.get_queue(sqs, url)
        except ClaimCheckError as error:
            if isinstance(error.__cause__, ClientError) and is_not_found(error.__cause__):
                continue  # SQS still lists a queue for a while after its deletion
            raise
        if not queue.total:
            continue
        if findings := list(checks.unread_queue(queue, read_metrics(cloudwatch, queue=name))):
            components.append(Component(kind="queue", name=name, waiting=queue.total, findings=findings))
    return components


def former_consumers(table: str, consumers: Iterable[ConsumerSettings]) -> list[Component]:
    """Return a status report entry for each consumer that is no longer deployed, but still has rows in an inbox."""
    present = {consumer.consumer for consumer in consumers if _address(consumer.inbox_table) == _address(table)}
    try:
        names = inbox_stores.inbox_table(table).consumers(rows=100) - present
    except ClaimCheckError:  # `grant_operator` doesn't allow scans, and other checks report an unreachable inbox
        return []
    return [Component(kind="consumer", name=name, findings=list(checks.renamed_consumer(present))) for name in names]


def former_destinations(table: str, relays: Iterable[RelaySettings]) -> list[Component]:
    """Report each destination that has overdue or delayed messages in an outbox table, but no deployed relay."""
    store = wiring.outbox_table(table)
    present = {name for relay in relays if _address(relay.table) == _address(table) for name in relay.destinations}
    if store.shared:
        now = time.time()
        rows = [row for row in rows_in(UNSENT, store.open_rows) if checks.is_left_unsent(row, now)]
        for name in cast("PostgresOutbox", store).scheduled_destinations() - present:
            rows += islice(store.open_rows("SCHEDULED", [name]), MAX_ROWS)
    else:
        # The relay fails such a row once it's due. The index can't select by destination, so check the next ones.
        rows = once_a_minute(("scheduled", table), lambda: list(islice(store.open_rows("SCHEDULED"), MAX_ROWS)))
    unsent = Counter(row.destination for row in rows if row.destination not in present)
    return [
        Component(
            kind="outbox", name=f"destination {name}", dead=count, findings=list(checks.removed_destination(count))
        )
        for name, count in unsent.items()
    ]


def _address(table: str) -> str:
    """Return a table's name, or a database's URL without the login and options, which can differ between its users.

    A URL without a host is returned in full, because only its options, such as a secret's ARN, identify the server.
    """
    address = re.sub(r"(?<=://)[^/]*@", "", table.partition("?")[0])
    return address if re.search(r"://[^/:]", address) else table
