"""Compares the Lambda consumer's two modes with Powertools, on the share of a core that a function's memory buys."""

from __future__ import annotations

import hashlib
import itertools
import statistics
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child, cpu_share
from benchmarks.cpu_share import FULL_CORE_MIB, PERIOD_SECONDS
from benchmarks.far_services import CONNECTION_BYTES_PER_SECOND, S3_SECONDS, SQS_SECONDS, far_services
from benchmarks.figure import Figure
from benchmarks.figures import peers
from benchmarks.orders import order_json
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import claim_record, json_record
from claim_check.limits import DEFAULT_MEMORY_MIB, KIB, SQS_MAX_BATCH_ENTRIES
from claim_check.settings import ConsumerSettings, memory_for_payloads

if TYPE_CHECKING:
    from benchmarks.stand import Stand

CLAIM_BYTES: Final = 2_000_000
ROUNDS: Final = 11
CLAIM_ROUNDS: Final = 3
INVOCATIONS: Final = 4
"""The invocations per round in one-message mode. A single one could fit into the quota that the other side left."""

_DEFAULT_SHARE: Final = DEFAULT_MEMORY_MIB / FULL_CORE_MIB
_ONE_MESSAGE: Final = Topic(Section.CONSUMING, "One message per invocation vs. Powertools", "Powertools")
_THREADS: Final = Topic(Section.CONSUMING, "Ten messages on threads vs. Powertools", "Powertools")
_THREADS_METHOD: Final = (
    "This is the mode without the flag, or with `batch_size=10`. The messages and the CPU limits are the same as "
    "above, but each round is one invocation with ten messages, which Powertools processes one at a time. Threads "
    "overlap only the waiting, so they gain less on a small function. This library's time includes one call to shorten "
    "the visibility timeout, which a quick batch of new messages skips."
)


@dataclass(frozen=True, slots=True)
class Case:
    """One row's messages and function."""

    messages: str
    memory_mib: int = DEFAULT_MEMORY_MIB
    one_message: bool = False
    has_claims: bool = False
    fifo: bool = False
    goal: float | None = None

    def variables(self) -> dict[str, str]:
        """Return the environment variables of such a function."""
        suffix = ".fifo" if self.fifo else ""
        return ConsumerSettings.to_environment(
            queue_url=peers.SETTINGS["CLAIM_CHECK_QUEUE_URL"] + suffix,
            dlq_url=peers.SETTINGS["CLAIM_CHECK_DLQ_URL"] + suffix,
            memory_budget_bytes=memory_for_payloads(self.memory_mib),
            one_message=self.one_message,
        )


_FIFO: Final = Case("one small message of a FIFO group", one_message=True, fifo=True)
CASES: Final = (
    Case("one small message", one_message=True, goal=1.1),
    Case("one small message", FULL_CORE_MIB, one_message=True),
    Case("one claim of 2 MB", one_message=True, has_claims=True),
    _FIFO,
    Case("ten small messages"),
    Case("ten small messages", FULL_CORE_MIB),
    Case("ten claims of 2 MB", has_claims=True, goal=1.0),
    Case("ten claims of 2 MB", FULL_CORE_MIB, has_claims=True),
)


def measure(stand: Stand) -> Iterator[Figure]:
    """Check the CPU limit with a busy loop, and then time each case under it."""
    environment = peers.lambda_environment(stand)
    share = child.run(f"{cpu_share.__name__}:share_of_busy_loop", environment=environment, share=_DEFAULT_SHARE)
    name = f"CPU time of a busy loop : the share of {DEFAULT_MEMORY_MIB} MiB"
    how = "A value well below 1 means that the machine is too busy for this group."
    yield Figure.at_most(name, round(share / _DEFAULT_SHARE, 2), 1.15, unit="x", how=how)

    rows = dict(_rows(stand, environment))
    methods = {_ONE_MESSAGE: _one_message_method(share, rows[_FIFO]), _THREADS: _THREADS_METHOD}
    for case, row in rows.items():
        topic = _ONE_MESSAGE if case.one_message else _THREADS
        name = f"time of {case.messages} at {case.memory_mib:,} MiB : Powertools"
        if case.goal is None:
            figure = Figure.noted(name, round(row.ratio, 2), unit="x", how=methods[topic])
        else:
            figure = Figure.at_most(name, round(row.ratio, 2), case.goal, unit="x", how=methods[topic])
        yield figure.on_page(topic, row)


def _rows(stand: Stand, environment: dict[str, str]) -> Iterator[tuple[Case, Row]]:
    document = order_json(CLAIM_BYTES, 0)
    sha256 = hashlib.sha256(document).hexdigest()
    payload = stand.folder / "large-order.json"
    payload.write_bytes(document)
    with far_services(payload, sqs_seconds=SQS_SECONDS) as endpoint:
        for case in CASES:
            label = f"Time for {case.messages}, at {case.memory_mib:,} MiB"
            stand.say(label)
            variables = environment | case.variables() | {"AWS_ENDPOINT_URL": endpoint}
            ours, theirs = child.run(f"{__name__}:seconds", environment=variables, sha256=sha256, **asdict(case))
            yield case, Row(label, Unit.MILLISECONDS, ours * 1000, theirs * 1000)


def _one_message_method(busy_share: float, fifo: Row) -> str:
    fifo_rate = 1 / (fifo.ours / 1000 + SQS_SECONDS)
    return (
        "This is the mode of the [`claim-check:one-message` flag](guides/handlers.md#one-message-or-threads), which "
        "new projects have. The other side uses the batch and idempotency utilities of Powertools for AWS Lambda, also "
        "with a batch size of 1. A small message holds 1 KiB of JSON. A claim refers to JSON in S3, which responds in "
        f"{S3_SECONDS * 1000:g} ms and transfers {CONNECTION_BYTES_PER_SECOND / 1e6:g} MB/s on each connection. Both "
        f"sides verify each claim and parse each payload. Each result is the median of {ROUNDS} alternating rounds, or "
        f"{CLAIM_ROUNDS} for claims, and a round is the mean of {INVOCATIONS} invocations.\n\n"
        f"Lambda gives a function one core at {FULL_CORE_MIB:,} MiB, and {_DEFAULT_SHARE:.2f} of one at the "
        f"constructs' default of {DEFAULT_MEMORY_MIB} MiB. To imitate that, each side is stopped whenever it has used "
        f"its share of a {PERIOD_SECONDS * 1000:g} ms period. The period is an assumption. Under the default's limit, "
        f"a busy loop got {busy_share:.2f} of a core. The stand-ins aren't limited.\n\n"
        "On a FIFO queue, this library also shortens each message's visibility timeout, so that a crash doesn't block "
        f"its group for long. If SQS takes {SQS_SECONDS * 1000:g} ms to delete a message and deliver the next, one "
        f"group gets at most {fifo_rate:.0f} messages a second in this mode, before Lambda's own overhead."
    )


def seconds(sha256: str, **fields: Any) -> list[float]:
    """Return the median time of an invocation for this library, and for Powertools. ``fields`` describe a `Case`."""
    case = Case(**fields)
    records = (_record(case, number, sha256) for number in itertools.count())
    batch_sizes = [1] * INVOCATIONS if case.one_message else [SQS_MAX_BATCH_ENTRIES]

    def batches() -> list[peers.Records]:
        return [list(itertools.islice(records, size)) for size in batch_sizes]

    entries = (peers.ours(), peers.powertools(has_claims=case.has_claims))
    for entry in entries:  # creates the clients and their connections
        _mean_seconds(entry, batches())
    rounds = [[(entry, batches()) for entry in entries] for _ in range(CLAIM_ROUNDS if case.has_claims else ROUNDS)]
    with cpu_share.limited_to(case.memory_mib / FULL_CORE_MIB):
        times = [[_mean_seconds(*side) for side in sides] for sides in rounds]
    return [statistics.median(side) for side in zip(*times, strict=True)]


def _record(case: Case, number: int, sha256: str) -> dict[str, Any]:
    if case.has_claims:
        record = claim_record("bench", str(number), CLAIM_BYTES, sha256)
    else:
        record = json_record(str(number), order_json(KIB, number))
    if case.fifo:
        record["eventSourceARN"] += ".fifo"
        record["attributes"]["MessageGroupId"] = "group"
    if not case.one_message:  # a quick batch of new messages would skip the visibility call in some rounds
        record["attributes"]["ApproximateReceiveCount"] = "2"
    return record


def _mean_seconds(entry: peers.Entry, batches: list[peers.Records]) -> float:
    began = time.perf_counter()
    for records in batches:
        peers.invoke(entry, records)
    return (time.perf_counter() - began) / len(batches)
