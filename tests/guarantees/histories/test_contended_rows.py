"""Seeded histories in which processes update the same rows in any order, and every file counts once."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from random import Random

import psycopg
import pytest

from claim_check.sharing import congestion
from claim_check.spec.limits import MIB
from tests.support.contention import add, lose_a_deadlock, running, stock, turn_locks, url_with_empty_stock
from tests.support.effort import effort
from tests.support.worker_world import wait_for

pytestmark = pytest.mark.integration

PROCESSES = 3
FILES = 12
END_THE_TURNS = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'"


def handler_for(database, files, kinds):
    def handle(message, tx, number, call):
        def apply(articles, tx):
            tx.connection.execute("SET LOCAL deadlock_timeout = '100ms'")
            for article in articles:
                with suppress(*[psycopg.Error] if "skip" in kinds[number] else []), tx.connection.transaction():
                    add(tx, article)

        if "lose" in kinds[number] and call <= 2:
            lose_a_deadlock(tx)
        if "read" in kinds[number]:
            message.read()
        if "slow" in kinds[number]:
            database.execute(b"SELECT pg_sleep(0.3)")
        if "kill" in kinds[number]:
            database.execute(END_THE_TURNS.encode())
        if "load" in kinds[number]:
            tx.load(files[number], apply, size=3)
        else:
            apply(files[number], tx)

    return handle


@pytest.mark.parametrize("seed", range(effort(20, sample=2)))
def test_every_file_counts_once_and_no_conflict_costs_an_attempt(database, monkeypatch, seed):
    """Files are loaded whole or in batches, and share too little memory. Some are slow, or end a turn's connection."""
    monkeypatch.setattr(congestion, "MIN_TURN_SECONDS", 0.2)
    url = url_with_empty_stock(database)
    random = Random(seed)
    files = [random.sample(range(20), 6) for _ in range(PROCESSES * FILES)]
    kinds = [random.sample(["load", "read", "slow", "kill", "skip", "lose", "plain", "plain"], 2) for _ in files]
    handle = handler_for(database, files, kinds)

    def drain(process):
        while process.queued() and process.clock.now() < ends_at:
            process.pass_time()
            process.invoke()
        return process.queued(), process.dead_lettered()

    with ExitStack() as stack, ThreadPoolExecutor(PROCESSES) as pool:
        processes = [
            stack.enter_context(running(url, handle, fifo=index == 0, max_attempts=1, memory_budget_bytes=6 * MIB))
            for index in range(PROCESSES)
        ]
        for index, process in enumerate(processes):
            group = (lambda number: f"group-{number % 4}") if process.fifo else (lambda _: None)
            process.send_numbers(range(index * FILES, (index + 1) * FILES), group=group, content=bytes(2 * MIB))
        ends_at = processes[0].clock.now() + 3600
        assert list(pool.map(drain, processes)) == [([], [])] * PROCESSES
        wait_for(lambda: not turn_locks(database), "every turn has released its lock")
    assert stock(database) == Counter(article for articles in files for article in articles)
