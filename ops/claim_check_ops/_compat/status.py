"""Builds the ``consumers`` key in the JSON output of ``claim-check status``, for scripts written for release 0.1.

A value that can't be read from AWS is null. The reason appears among the problems that the command reports in the rest
of its output.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

from claim_check.aws import wiring
from claim_check.consume.inbox.rows import UNFINISHED, is_overdue, is_stuck
from claim_check.messages.delivery import queue_name
from claim_check.settings import ConsumerSettings
from claim_check_ops.discovery.deployments import deployed
from claim_check_ops.discovery.inventory import DeployedFunction, current_inventory
from claim_check_ops.shell import aws, terminal
from claim_check_ops.status.checks import POLLING
from claim_check_ops.status.collect import read_mappings
from claim_check_ops.status.facts import MAX_ROWS
from claim_check_ops.status.metrics import read_oldest_ages
from claim_check_ops.status.parallel import ParallelReads

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow
    from claim_check_ops._compat.call import Call, Document
    from claim_check_ops.status.facts import EventSourceMapping

_FORMER_MAX_ROWS: Final = 10_000


def add_consumers(document: Document, call: Call) -> None:
    """Add a ``consumers`` list to the JSON output of ``claim-check status``, for scripts written for release 0.1.

    Each entry describes one consumer: its queue, dead-letter queue, inbox, polling state, and problems.
    """
    with terminal.exit_codes(failed=terminal.WRONG_USE):
        deployments = deployed(
            current_inventory(), os.environ, function=call.arguments["function"], consumer=call.arguments["consumer"]
        )
    functions = [members[0] for kind, members in deployments if kind is ConsumerSettings]
    with ParallelReads() as reads:
        mappings = reads.start("mappings", read_mappings, current_inventory()).result()
        started = [reads.start(str(function.name), _consumer, function, mappings, call) for function in functions]
    document["consumers"] = [consumer for read in started if (consumer := read.result())]


def _consumer(function: DeployedFunction, mappings: Sequence[EventSourceMapping] | None, call: Call) -> Document:
    settings = ConsumerSettings.from_environment(function.variables)
    with ParallelReads() as reads:
        queue = reads.start("queue", _queue, settings.queue_url)
        dlq = reads.start("dead-letter queue", _queue, settings.dlq_url)
        inbox = reads.start("inbox", _inbox, settings, call)
    polling = None
    if function.name is not None and mappings is not None:
        source = f":{queue_name(settings.queue_url)}"
        own = [mapping for mapping in mappings if mapping.function == function.name]
        polling = [mapping.state or "" for mapping in own if mapping.source_arn.endswith(source)]
    return {
        "consumer": settings.consumer,
        "function": function.name,
        "problems": _problems(dlq.result() or {}, inbox.result() or {}, polling),
        "polling": polling,
        "queue": queue.result(),
        "dlq": dlq.result(),
        "inbox": inbox.result(),
    }


def _problems(dlq: Document, inbox: Document, polling: Sequence[str] | None) -> list[str]:
    applies = {
        "dead letters": any(dlq.get(count) for count in ("visible", "inFlight", "delayed")),
        "stuck work": bool(inbox.get("stuck")),
        "blocked groups": bool(inbox.get("blocked")),
        "not polling": polling is not None and POLLING.isdisjoint(polling),
    }
    return [problem for problem in applies if applies[problem]]


def _queue(url: str | None) -> Document | None:
    if url is None:
        return None
    with ParallelReads() as reads:
        ages_read = reads.start("metrics", read_oldest_ages, aws.client("cloudwatch"), queue_name(url))
        queue = aws.get_queue(aws.client("sqs"), url)
    ages = ages_read.result()
    return {
        "visible": queue.visible,
        "inFlight": queue.in_flight,
        "delayed": queue.delayed,
        "oldestSeconds": ages[-1] if ages else None,
    }


def _inbox(settings: ConsumerSettings, call: Call) -> Document:
    max_rows = call.former.get("--max-rows", _FORMER_MAX_ROWS if call.former_meanings else MAX_ROWS)
    store = wiring.inbox_table(settings.inbox_table)
    rows = {}
    complete = True
    for state in (*UNFINISHED, "DEAD_LETTERED"):
        read = list(islice(store.open_rows(settings.consumer, state=state), max_rows + 1))
        rows[state] = read[:max_rows]
        complete = complete and len(read) <= max_rows
    now = time.time()
    unfinished = [row for state in UNFINISHED for row in rows[state]]
    out_of_attempts = sum(row.attempts >= settings.max_attempts for row in rows["FAILED"])
    return {
        "inProgress": len(rows["IN_PROGRESS"]),
        "overdue": sum(is_overdue(row, now) for row in unfinished),
        "stuck": sum(is_stuck(row, now, after_seconds=call.arguments["stuck_after"]) for row in unfinished),
        "blocked": out_of_attempts if settings.dlq_url is None else 0,
        "failed": _by_code(rows["FAILED"]),
        "parking": len(rows["DEAD_LETTERING"]),
        "parked": _by_code(rows["DEAD_LETTERED"]),
        "oldestSeconds": max((now - row.first_seen_at for row in unfinished), default=None),
        "complete": complete,
    }


def _by_code(rows: Iterable[InboxRow]) -> Mapping[str, int]:
    return dict(sorted(Counter(row.last_code or terminal.NOTHING for row in rows).items()))
