"""Pins the defaults that are stated outside `docs/limits.md`, and lists the files that state each one.

When you change a default, the first test prints the lines that still have the old value.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache
from itertools import pairwise

import pytest

from claim_check.outbox import items
from claim_check.publish import invocation
from claim_check.spec import limits
from claim_check.spec.backoff import DEFAULT_BACKOFF, receive_count_for
from claim_check.spec.limits import DAY_SECONDS, KIB, MIB
from claim_check.webhooks import https
from claim_check_cdk import ClaimCheckPipeline
from claim_check_cdk.queues.queue_arguments import VISIBILITY_FACTOR
from claim_check_cdk.stores import postgres_store
from tests.support.pages import ROOT
from tests.support.templates import HANDLER, PACKAGE, make_stack

# What follows a number in the text, with the size of that unit.
MINUTES = {"[ -]min": 60, "": 1}
DAYS = {r"( \* |[ -])day": DAY_SECONDS}
KIBIBYTES = {" KiB": KIB, "": 1}
MEBIBYTES = {" MiB": MIB, "": 1}
ANY_UNIT = {"": 1}


@dataclass(frozen=True, kw_only=True)
class Default:
    """A default, as the code has it and as the text states it.

    Attributes:
        actual: Returns its value in the code.
        stated: Its value in the text.
        units: How the text writes it.
        topic: A pattern that's on the same line as the number, or on the line before.
        places: The files that state it.
        unrelated: The files in which that number, on that topic, means something else.
    """

    actual: Callable[[], float]
    stated: float
    units: Mapping[str, int]
    topic: str
    places: str
    unrelated: str = ""


def count_alarms() -> int:
    return len(ClaimCheckPipeline(make_stack(), "Pipeline", handler=HANDLER, handler_package=PACKAGE).alarms.alarms)


DEFAULTS = {
    "retry_for": Default(
        actual=lambda: limits.DEFAULT_RETRY_SECONDS,
        stated=15 * 60,
        units=MINUTES,
        topic="retr[iy]|outage|fail",
        places="""
            README.md constructs/claim_check_cdk/consumers/props.py docs/examples/retries/app.py
            docs/examples/retries/test_outage.py docs/guides/ordering.md docs/guides/retries.md docs/tutorial.md
            lambda_src/claim_check/testing/runs.py ops/claim_check_ops/plan/limits.py
            ops/claim_check_ops/project/README.md
        """,
        unrelated="""
            constructs/claim_check_cdk/monitoring/queue_alarms.py docs/internals/test-suite.md docs/reference/metrics.md
            lambda_src/claim_check/consume/redelivery.py
        """,
    ),
    "inline_limit": Default(
        actual=lambda: limits.DEFAULT_INLINE_LIMIT_BYTES,
        stated=64 * KIB,
        units=KIBIBYTES,
        topic="inline|S3",
        places="""
            constructs/claim_check_cdk/pipeline/props.py docs/examples/typescript/producer.ts docs/reference/messages.md
        """,
    ),
    "alarms": Default(
        actual=count_alarms,
        stated=10,
        units={r" (\w+ ){0,2}(alarms|pipeline)": 1},
        topic="alarms",
        places="README.md docs/operate/monitoring.md",
    ),
    "payload retention": Default(
        actual=lambda: limits.DEFAULT_PAYLOAD_DAYS,
        stated=39,
        units=ANY_UNIT,
        topic="day|retention",
        places="""
            README.md docs/deploy/retention.md docs/deploy/security.md docs/examples/readme/test_template.py
            ops/claim_check_ops/project/test_invoices_stack.py
        """,
    ),
    "time to rerun": Default(
        actual=lambda: (
            limits.DEFAULT_PAYLOAD_DAYS * DAY_SECONDS
            - (limits.DEFAULT_RETENTION_SECONDS + limits.SQS_MAX_RETENTION_SECONDS)
        ),
        stated=21 * DAY_SECONDS,
        units=DAYS,
        topic="rerun",
        places="ops/claim_check_ops/cli/inbox.py",
    ),
    "deliveries": Default(
        actual=lambda: receive_count_for(DEFAULT_BACKOFF),
        stated=57,
        units=ANY_UNIT,
        topic="receive|deliver",
        places="docs/examples/forked_construct/app.py lambda_src/claim_check/testing/runs.py",
    ),
    "retention": Default(
        actual=lambda: limits.DEFAULT_RETENTION_SECONDS,
        stated=4 * DAY_SECONDS,
        units=DAYS,
        topic="queue|retention",
        places="""
            constructs/claim_check_cdk/consumers/props.py constructs/claim_check_cdk/extensions/webhook_delivery.py
            constructs/claim_check_cdk/queues/message_queue.py docs/deploy/security.md docs/examples/retention/app.py
            docs/examples/retention/worked.py docs/guides/retries.md lambda_src/claim_check/testing/runs.py
            ops/claim_check_ops/project/test_invoices_stack.py
        """,
        unrelated="""
            constructs/claim_check_cdk/queues/retained_for_queues.py constructs/claim_check_cdk/rules/queue_timing.py
        """,
    ),
    "timeout": Default(
        actual=lambda: limits.DEFAULT_TIMEOUT_SECONDS,
        stated=3 * 60,
        units={"[ -]min": 60},
        topic="timeout|default",
        places="""
            constructs/claim_check_cdk/consumers/props.py docs/deploy/fork.md docs/guides/from-powertools.md
            docs/guides/large-loads.md
        """,
    ),
    "visibility timeout": Default(
        actual=lambda: VISIBILITY_FACTOR * limits.DEFAULT_TIMEOUT_SECONDS,
        stated=18 * 60,
        units={r"([ -]min| \* 60|\))": 60},
        topic="timeout|visib|processing",
        places="""
            constructs/claim_check_cdk/monitoring/alarm_set.py docs/examples/powertools_after/app.py
            docs/examples/retention/worked.py lambda_src/claim_check/consume/visibility.py
        """,
    ),
    "max_payload": Default(
        actual=lambda: limits.DEFAULT_MAX_PAYLOAD_BYTES,
        stated=512 * MIB,
        units=MEBIBYTES,
        topic="payload",
        places="""
            README.md constructs/claim_check_cdk/extensions/s3_ingest.py constructs/claim_check_cdk/pipeline/props.py
            docs/examples/typescript/producer.ts
        """,
        unrelated="benchmarks/figures/reading.py",
    ),
    "unconfirmed uploads": Default(
        actual=lambda: limits.UNCONFIRMED_SECONDS,
        stated=7 * DAY_SECONDS,
        units=DAYS,
        topic="confirm",
        places="""
            constructs/claim_check_cdk/buckets/payload_bucket.py docs/deploy/security.md docs/guides/direct-uploads.md
        """,
    ),
    "writes in a transaction": Default(
        actual=lambda: limits.TRANSACTION_MAX_ITEMS - 1,
        stated=99,
        units=ANY_UNIT,
        topic="items|writes",
        places="""
            docs/concepts.md docs/examples/ingest/catalogue/handlers.py docs/guides/handlers.md
            docs/guides/large-loads.md lambda_src/claim_check/dynamodb/transaction.py
        """,
    ),
    "unsent messages in a group": Default(
        actual=lambda: items._MOST_BEFORE,
        stated=1900,
        units=ANY_UNIT,
        topic="group",
        places="docs/reference/outbox.md",
    ),
    "size of the code": Default(
        actual=lambda: limits.LAMBDA_MAX_CODE_BYTES,
        stated=250 * MIB,
        units=MEBIBYTES,
        topic="MiB",
        places="docs/guides/packaging.md",
    ),
    "max_connections": Default(
        actual=lambda: postgres_store._MAX_CONNECTIONS,
        stated=100,
        units=ANY_UNIT,
        topic="connections",
        places="constructs/claim_check_cdk/stores/postgres_store.py docs/guides/postgresql.md",
    ),
    "payload of a producer function": Default(
        actual=lambda: round(invocation.MAX_PAYLOAD_BYTES / MIB, 1),
        stated=4.5,
        units={" MiB": 1},
        topic="MiB",
        places="README.md constructs/claim_check_cdk/pipeline/producer_function.py docs/guides/publishing.md",
    ),
    "webhook response": Default(
        actual=lambda: https.TIMEOUT_SECONDS,
        stated=10,
        units={" seconds": 1},
        topic="endpoint|respon",
        places="constructs/claim_check_cdk/extensions/webhook_delivery.py docs/guides/webhooks.md",
    ),
}

_FOLDERS = ("benchmarks", "constructs", "demo", "docs", "lambda_src", "ops", "stacks")
_SUFFIXES = {".html", ".md", ".py", ".sh", ".tf", ".ts"}
_SKIPPED = re.compile(r"/\.|/cdk\.out/|/node_modules/|/spec/limits\.py")
_WORDS = ("zero", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve")
_COPIED = re.compile(
    r"<!-- (?:include|output|excerpt): .*?```.*?```|<!-- (\w+)(?::[\w. ]+)? -->.*?<!-- /\1 -->", re.DOTALL
)
"""The parts of a page that come from other files. `test_pages.py` checks that they're current."""


@cache
def handwritten() -> dict[str, str]:
    """Return the text of each file, in lowercase, with empty lines for its copied parts."""
    texts = {}
    for path in [ROOT / "README.md", *(path for folder in _FOLDERS for path in (ROOT / folder).rglob("*"))]:
        file = path.relative_to(ROOT).as_posix()
        if path.suffix in _SUFFIXES and not _SKIPPED.search(file):
            text = path.read_text(encoding="utf-8")
            if path.suffix == ".md":
                text = _COPIED.sub(lambda part: "\n" * part[0].count("\n"), text)
            texts[file] = text.lower()
    return texts


def spellings(number: float) -> set[str]:
    return {f"{number:.12g}", f"{number:,.12g}", *(word for value, word in enumerate(_WORDS) if value == number)}


def mentions(default: Default) -> dict[str, list[str]]:
    """Return the lines that have the stated value, by file."""
    numbers = {number: unit for unit, size in default.units.items() for number in spellings(default.stated / size)}
    alternatives = "|".join(re.escape(number) + unit for number, unit in numbers.items())
    value = re.compile(rf"(?<![\w.,-])(?:{alternatives})(?![.,_]?\d)", re.IGNORECASE)
    found: dict[str, list[str]] = {}
    for file, text in handwritten().items():
        if file not in default.unrelated.split() and any(number in text for number in numbers):
            for row, (before, line) in enumerate(pairwise(["", *text.splitlines()]), start=1):
                if value.search(line) and re.search(default.topic, before + line, re.IGNORECASE):
                    found.setdefault(file, []).append(f"{file}:{row}")
    return found


@pytest.mark.parametrize("default", DEFAULTS.values(), ids=DEFAULTS)
def test_the_stated_value_is_the_default(default: Default) -> None:
    if default.actual() != default.stated:
        lines = "\n".join(line for lines in mentions(default).values() for line in lines)
        pytest.fail(f"The default is now {default.actual()}. Fix: update `stated`, and these lines:\n{lines}")


@pytest.mark.parametrize("default", DEFAULTS.values(), ids=DEFAULTS)
def test_only_the_listed_files_state_a_default(default: Default) -> None:
    """Fix: link to docs/limits.md instead. If a sentence needs the number, or no longer has it, update `places`."""
    found, listed = mentions(default).keys() - {"docs/limits.md"}, set(default.places.split())
    assert found == listed, f"Not listed: {sorted(found - listed)}. Without the value: {sorted(listed - found)}"
