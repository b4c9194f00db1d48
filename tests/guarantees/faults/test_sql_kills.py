"""Workers write to PostgreSQL while processes are killed, connections cut, and the server crashes or fails over."""

import signal
import time
from contextlib import closing
from itertools import cycle
from multiprocessing.process import BaseProcess
from random import Random
from urllib.parse import urlsplit

import pytest

from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import encode
from claim_check.messages.payload_kinds import Inline
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import DAY_SECONDS
from claim_check.sql import Database
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.local.postgres import EmbeddedPostgres
from tests.guarantees.faults.sql_worker import ACCOUNTS, VISIBILITY_SECONDS, work
from tests.support.chaos import OTHERS, PATIENCE_SECONDS, DatabaseFaults, Processes, start_process
from tests.support.effort import effort, sampled
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]

MESSAGES = effort(10_000, sample=200)
MESSAGES_BETWEEN = effort(50, sample=20)
"""Messages that are processed until the next thing goes wrong."""

STATEMENTS = 24
"""Before each of them a process is killed: a message takes 6 or 7."""

WORKERS = 2


def test_every_write_is_committed_once_despite_killed_workers_and_database_failures(
    embedded_aws: EmbeddedAws, postgres_server: EmbeddedPostgres, database: Database
) -> None:
    database.execute(b"CREATE TABLE effect (id int)")
    database.execute(b"CREATE TABLE account AS SELECT id, 0 AS balance FROM generate_series(0, %s) AS id", [ACCOUNTS])
    ((name,),) = database.execute(b"SELECT current_database()")
    database.execute(f"ALTER DATABASE {name} SET deadlock_timeout = '20ms'".encode())
    sqs = embedded_aws.client("sqs")
    queue, dlq = (sqs.create_queue(QueueName=f"{name}{suffix}")["QueueUrl"] for suffix in ("", "-dlq"))
    for first in range(0, MESSAGES, 10):
        entries = [{"Id": str(number), "MessageBody": body(number)} for number in range(first, first + 10)]
        assert not sqs.send_message_batch(QueueUrl=queue, Entries=entries).get("Failed")
    settings = ConsumerSettings(
        consumer="payments",
        bucket="payloads",
        queue_url=queue,
        dlq_url=dlq,
        inbox_table=urlsplit(postgres_server.url)._replace(path=f"/{name}").geturl(),
        inbox_ttl_seconds=DAY_SECONDS,
        concurrency=4,
        max_attempts=100,
    )

    def start(dies_at: int | None = None) -> BaseProcess:
        return start_process(work, embedded_aws.environment(), settings, dies_at)

    def waiting(url: str) -> int:
        names = ("ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible")
        found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=list(names))["Attributes"]
        return sum(int(found[name]) for name in names)

    for statement in sampled(range(STATEMENTS), every=6):
        process = start(statement)
        process.join(PATIENCE_SECONDS)
        assert process.exitcode == -signal.SIGKILL

    server = DatabaseFaults(database)
    with closing(Processes([start] * WORKERS, seed=14)) as workers:
        often = (workers.kill_one, server.cut_a_connection)
        strikes = cycle((*often, server.crash, *often, server.fail_over, *often, *often))
        random = Random(14)
        until = time.monotonic() + PATIENCE_SECONDS
        calm = MESSAGES
        while left := waiting(queue):
            assert time.monotonic() < until, f"{left} messages are left"
            time.sleep(random.uniform(0, 0.2))
            if left < calm:
                next(strikes)()
                calm = left - MESSAGES_BETWEEN
        # A handler that lost its lease may not have rolled back yet. A longer wait would hide a leak,
        # because the server ends a transaction that has been idle for a whole lease.
        open_transactions = b"SELECT count(*) " + OTHERS + b" AND starts_with(state, 'idle in')"
        wait_until(
            lambda: server.execute(open_transactions) == [(0,)], what="rollbacks", timeout=VISIBILITY_SECONDS / 3
        )
    assert server.execute(b"SELECT count(*), count(DISTINCT id) FROM effect") == [(MESSAGES, MESSAGES)]
    assert server.execute(b"SELECT sum(balance) FROM account") == [(2 * MESSAGES,)]
    assert server.execute(b"SELECT state, count(*) FROM claim_check.inbox GROUP BY 1") == [("COMPLETED", MESSAGES)]
    assert waiting(dlq) == 0


def body(number: int) -> str:
    return encode(
        Envelope(
            message_id=str(number),
            event_type="Paid",
            tenant_id="t-1",
            idempotency_key=str(number),
            payload=Inline(content_type="application/json", body="{}"),
            domain_ref={},
        )
    )
