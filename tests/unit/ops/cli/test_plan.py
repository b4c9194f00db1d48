"""``claim-check plan``: costs and limits, and the defaults of the constructs that it assumes."""

import json
import re
from typing import Any

import pytest

from tests.support.cli import run_cli
from tests.support.retention import RETENTION_DAYS

pytestmark = pytest.mark.partly_slow(keep_every=3)


def planned(options: str) -> dict[str, Any]:
    result = run_cli("plan", "--json", *options.split())
    assert result.exit_code == 0, result.output
    found: dict[str, Any] = json.loads(result.stdout)
    return found


@pytest.mark.parametrize("options, share", [("", 1), ("--consumers 4", 0), ("--consumers 4 --inline 1", 1)])
def test_small_payloads_go_to_s3_by_default_only_behind_a_topic(options: str, share: int) -> None:
    assert planned(f"--rate 1 --payload 1kB {options}")["inlineShare"] == share


def test_costs_of_one_gib_payloads_match_a_manual_calculation() -> None:
    found = planned("--rate 0.5 --payload 1GiB --retention-days 73 --no-cold-storage")
    assert found["messagesPerMonth"] == 1_314_000
    assert found["usdPerMillionMessages"]["S3 storage"] == pytest.approx(1e6 * 73.5 * 24 / 730 * 0.023)
    assert found["usdPerMillionMessages"]["S3 requests"] == pytest.approx((2 + 64) * 5 + 0.4), "parts, and one GET"
    for costs in (found["usdPerMonth"], found["usdPerMillionMessages"]):
        assert costs.pop("total") == pytest.approx(sum(costs.values()), abs=0.05)
    assert found["storedBytes"] == 0.5 * 73 * 86_400 * 1024**3


@pytest.mark.parametrize("retention, billed_days", [(39, 90), (106, 100)])
def test_cold_storage_costs_a_move_and_at_least_90_days(retention: int, billed_days: int) -> None:
    found = planned(f"--rate 0.5 --payload 1GiB --retention-days {retention}")
    stored = (6.5 * 0.023 + billed_days * 0.004) * 24 / 730
    assert found["usdPerMillionMessages"]["S3 storage"] == pytest.approx(1e6 * stored + 20, abs=0.01)


@pytest.mark.parametrize(
    "options, day",
    [
        ("--payload 2049KiB --retention-days 38", 6),
        ("--payload 2MiB", None),
        ("--payload 10MB --compression-ratio 5", None),
        ("--payload 10MB --retention-days 37", None),
    ],
)
def test_payloads_move_to_cold_storage_only_where_it_saves_money(options: str, day: int | None) -> None:
    found, standard = (planned(f"--rate 1 {options} {flag}") for flag in ("", "--no-cold-storage"))
    assert found["coldAfterDays"] == day
    assert (found["usdPerMonth"]["total"] < standard["usdPerMonth"]["total"]) == (day is not None)


def test_a_delay_adds_the_outbox_row_and_lengthens_the_retention() -> None:
    plain, delayed = (planned(f"--rate 2 --payload 500B {delay}") for delay in ("", "--delay 30d"))
    assert "outbox" not in plain["usdPerMonth"]
    assert (plain["retentionDays"], delayed["retentionDays"]) == (RETENTION_DAYS, 70)
    gib_days = (2 * 1575 * 30 + 650 * 70) * 1e6 / 1024**3  # the waiting row and its index entry, then the sent row
    stored = gib_days * 24 / 730 * 0.45
    assert delayed["usdPerMillionMessages"]["outbox"] == pytest.approx(2 * 8 * 0.625 + stored, abs=0.01)
    assert delayed["usdPerMonth"]["DynamoDB"] > plain["usdPerMonth"]["DynamoDB"]


def test_inline_payloads_have_no_s3_costs_or_limits() -> None:
    found = planned("--rate 10 --inline 1")
    assert found["storedBytes"] == found["usdPerMonth"]["S3 storage"] == found["usdPerMonth"]["S3 requests"] == 0
    assert not [one for one in found["limits"] if "bucket" in one["name"]]


def test_full_batches_cost_less_and_cpu_bound_handlers_cost_more() -> None:
    rare, busy = (planned(f"--rate {rate} --batch-size 10")["usdPerMillionMessages"] for rate in (1, 5000))
    assert (rare["SQS and SNS"], busy["SQS and SNS"]) == (1.6, 0.52)
    computing = planned("--rate 5000 --seconds 1 --batch-size 10 --concurrent-records 1")["usdPerMillionMessages"]
    waiting = planned("--rate 5000 --seconds 1 --batch-size 10")["usdPerMillionMessages"]
    assert computing["Lambda"] > 9 * waiting["Lambda"]


@pytest.mark.parametrize(
    "options,limit",
    [
        ("--rate 1000 --seconds 1", ("pipeline concurrency", 100, "set max_concurrency=100")),
        ("--rate 1000 --seconds 60", ("pipeline concurrency", 1.7, "set provisioned_pollers")),
        ("--rate 1 --payload 200MB", ("pipeline concurrency", 3.9, "set max_concurrency=20")),
        ("--rate 10 --groups 20", ("FIFO message groups", 200, "use more groups")),
    ],
)
def test_lowest_throughput_limit_is_listed_first_with_its_fix(options: str, limit: tuple[str, float, str]) -> None:
    limits = planned(f"{options} --batch-size 10")["limits"]
    assert tuple(limits[0].values()) == limit
    assert [one["messagesPerSecond"] for one in limits] == sorted(one["messagesPerSecond"] for one in limits)


def test_small_payloads_are_inline_unless_the_option_says_otherwise() -> None:
    assert planned("--rate 10 --payload 1kB")["usdPerMonth"]["S3 requests"] == 0
    assert planned("--rate 10 --payload 1kB --inline 0")["usdPerMillionMessages"]["S3 requests"] == 5.4


def test_sqs_bills_a_batch_of_large_messages_by_its_size() -> None:
    options = "--rate 1000 --batch-size 10 --payload"
    small, large = (planned(f"{options} {size}")["usdPerMillionMessages"] for size in ("1kB", "50kB"))
    assert (small["SQS and SNS"], large["SQS and SNS"]) == (0.52, 0.84)


def test_higher_traffic_lowers_the_tracing_cost_per_message_and_leaves_alarm_costs_unchanged() -> None:
    rare, busy = (planned(f"--rate {rate} --batch-size 10") for rate in (1, 1000))
    assert (rare["usdPerMillionMessages"]["X-Ray"], busy["usdPerMillionMessages"]["X-Ray"]) == (5, 0.03)
    assert rare["usdPerMonth"]["alarms and metrics"] == busy["usdPerMonth"]["alarms and metrics"] > 2
    assert rare["usdPerMillionMessages"]["logs"] > busy["usdPerMillionMessages"]["logs"] > 0


@pytest.mark.parametrize(
    "options,change,option",
    [
        ("--rate 20 --payload 2MB", "shorten the retention to 7 days", "--retention-days 7"),
        ("--rate 20 --payload 2MB --retention-days 7", 'set compression="gzip"', "--compression-ratio 5"),
        ("--rate 1000 --payload 1400B --batch-size 10", "set keep_messages=False", "--no-keep-messages"),
        ("--rate 1000 --payload 1kB", "set batch_size=10", "--batch-size 10"),
    ],
)
def test_applying_the_top_cost_saving_suggestion_lowers_the_estimate_by_the_promised_amount(
    options: str, change: str, option: str
) -> None:
    before, after = planned(options), planned(f"{options} {option}")
    largest = before["savings"][0]
    assert largest["change"] == change
    saved = before["usdPerMonth"]["total"] - after["usdPerMonth"]["total"]
    assert largest["usdPerMonth"] == pytest.approx(saved, abs=0.02)
    assert change not in [saving["change"] for saving in after["savings"]]
    assert change in run_cli("plan", *options.split(), env={"COLUMNS": "200"}).output


@pytest.mark.parametrize(
    "options",
    [
        "",
        "--rate 0",
        "--rate 1 --compression-ratio 0.2",
        "--rate 1 --payload large",
        "--rate 1 --inline 2",
        "--rate 1 --batch-size 0",
        "--rate 1 --batch-size 11 --groups 5",
    ],
)
def test_invalid_option_prints_one_error_and_exits_with_2(options: str) -> None:
    result = run_cli("plan", *options.split())
    assert result.exit_code == 2
    assert result.output.count("Error") == 1


def test_a_compression_ratio_close_to_one_does_not_change_the_cost_estimate():
    assert planned("--rate 20 --payload 3MB --compression-ratio 1.05") == planned("--rate 20 --payload 3MB")


@pytest.mark.parametrize("days, is_too_short", [(1, True), (7, False)])
def test_plan_suggests_zero_redrive_rounds_and_says_if_the_retention_is_still_too_short(days, is_too_short):
    printed = " ".join(run_cli("plan", "--rate", "1", "--retention-days", str(days)).output.split())
    assert "RetentionTerms(redrive_rounds=0)" in printed
    assert ("do not reach" in printed) is is_too_short


def printed(options: str) -> str:
    """What the command prints for people, in one line."""
    result = run_cli("plan", *options.split())
    assert result.exit_code == 0, result.output
    return " ".join(result.stdout.split())


def test_output_states_the_assumed_compression_of_inbox_messages() -> None:
    options = "--rate 100 --payload 1.4kB"
    least = planned(f"{options} --no-keep-messages")["usdPerMonth"]["DynamoDB"]
    output = printed(options)
    assert "a message with 1.4 kB of JSON to 605 bytes" in output
    assert f"as little as {least:,.0f} USD a month" in output


@pytest.mark.parametrize("options", ["1.4kB --no-keep-messages", "1.4kB --inline 0", "200B", "50kB", "2MB"])
def test_output_omits_the_compression_note_if_the_inbox_compresses_nothing(options: str) -> None:
    assert "the inbox compresses" not in printed(f"--rate 100 --payload {options}")


@pytest.mark.parametrize(
    "options",
    ["--rate 1000 --groups 20", "--rate 5 --payload 1.4kB --consumers 2 --inline 1", "--rate 0.5 --batch-size 10"],
)
def test_all_three_tables_fit_a_terminal_of_80_columns(options: str) -> None:
    lines = run_cli("plan", *options.split(), env={"COLUMNS": "80"}).stdout.splitlines()
    assert len([line for line in lines if "───" in line]) == 3, "a table that is too wide is printed row by row"


@pytest.mark.parametrize(
    "options, below, above, warning",
    [
        ("--payload 900B --rate", 1300, 1400, "1,300 events per second. Fix: use several"),
        ("--payload 10kB --rate", 200, 210, "210 events per second. Fix: lower inline_limit"),
        ("--payload 50kB --rate", 45, 46, "46 events per second"),
        ("--payload 50kB --inline 0 --rate", 1300, 1400, "1,300 events per second"),
        ("--rate", 166, 167, "170 messages per second fail"),
        ("--rate", 13_000, 14_000, "quota is 40,000"),
        ("--rate", 8, 9, "29 million"),
        ("--seconds 600 --rate", 200, 201, "a queue allows 120,000"),
        ("--seconds 1800 --rate", 66, 67, "a queue allows 120,000"),
        ("--groups 100 --rate", 34, 35, "reaches 120,000 messages"),
        ("--batch-size 10 --groups 1000 --seconds 1 --rate", 5, 6, "Catching up takes"),
        ("--batch-size 10 --rate 12 --seconds 3 --groups", 10, 11, "Catching up takes"),
        ("--rate 12 --seconds 3 --groups 1000 --batch-size", 1, 2, "above. Fix: set max_concurrency=72."),
        ("--rate 1 --consumers", 12, 13, "22 pipelines, or 12"),
    ],
)
def test_a_ceiling_gets_a_warning_only_when_it_is_exceeded(options: str, below: int, above: int, warning: str) -> None:
    for value in (below, above):
        result = run_cli("plan", *options.split(), str(value))
        assert (result.exit_code, warning in " ".join(result.output.split())) == (0, value == above)


@pytest.mark.parametrize(
    "options, batch_size",
    [
        ("", 1),
        ("--concurrent-records 1", 1),
        ("--concurrent-records 4", 10),
        ("--batch-size 5", 5),
        ("--batch-size 1 --concurrent-records 4", 1),
    ],
)
def test_the_batch_size_is_one_unless_an_option_asks_for_threads(options, batch_size):
    assert planned(f"--rate 100 {options}")["batchSize"] == batch_size
    assert printed(f"--rate 100 {options}").startswith(f"This assumes a batch size of {batch_size},")


def test_a_batch_of_fifty_shares_one_invocation_but_takes_five_receives():
    fifty, ten = (
        planned(f"--rate 5000 --payload 1kB --batch-size {size} --concurrent-records {size} --seconds 2")
        for size in (50, 10)
    )
    assert fifty["limits"][0]["messagesPerSecond"] == 5 * ten["limits"][0]["messagesPerSecond"]
    assert fifty["usdPerMonth"]["Lambda"] == pytest.approx(ten["usdPerMonth"]["Lambda"] / 5, abs=0.01)
    assert fifty["usdPerMonth"]["SQS and SNS"] == ten["usdPerMonth"]["SQS and SNS"]


def test_a_large_batch_holds_only_what_arrives_within_the_longest_window():
    fifty, hundred = (planned(f"--rate 1 --batch-size {size}")["usdPerMonth"] for size in (50, 100))
    assert fifty == hundred


@pytest.mark.parametrize("batch_size, rate, needed", [(1, 5, 200), (4, 20, 50), (10, 50, 20)])
def test_throughput_and_suggested_concurrency_follow_the_batch_size(batch_size, rate, needed):
    limit = planned(f"--rate 100 --seconds 2 --batch-size {batch_size}")["limits"][0]
    assert (limit["messagesPerSecond"], limit["fix"]) == (rate, f"set max_concurrency={needed}")


@pytest.mark.parametrize("rate", [1, 200, 1000])
def test_with_one_message_batches_are_suggested_only_for_thread_safe_handlers(rate):
    options = f"--rate {rate}"
    savings = {saving["change"]: saving["condition"] for saving in planned(options)["savings"]}
    conditions = [condition for change, condition in savings.items() if "batch_size" in change or "window" in change]
    assert conditions
    assert all("thread-safe" in condition for condition in conditions)
    assert "raise max_concurrency, or set batch_size=10" in printed(options)


def test_the_table_suggests_a_batching_window_only_for_a_thread_safe_handler():
    options = "--rate 10 --payload 1kB --batch-size 10"
    assert re.search(r"set max_batching_window [\d,.]+ \d+% thread-safe", printed(options))


def test_advice_to_shorten_the_retention_warns_of_deletion() -> None:
    assert "deletes older messages" in " ".join(run_cli("plan", "--rate", "1").stdout.split())
