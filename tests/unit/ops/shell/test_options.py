"""Options take durations and sizes as people write them, and as the command prints them."""

import inspect
from typing import get_args

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from rich.filesize import decimal
from typer import BadParameter
from typer.main import get_command

from claim_check_ops.cli import app
from claim_check_ops.shell.options import (
    parse_bytes_per_second,
    parse_duration,
    parse_seconds,
    parse_size,
    parse_whole_seconds,
)
from claim_check_ops.shell.text import format_duration
from tests.support.cli import run_cli


@pytest.mark.parametrize(
    "text, seconds",
    [
        ("90s", 90),
        ("15m", 900),
        ("1.5h", 5400),
        ("3d", 259_200),
        ("12 min", 720),
        ("1.1 hours", 3960),
        ("1.5 days", 129_600),
        (" 1 second ", 1),
    ],
)
@pytest.mark.parametrize("parse", [parse_duration, parse_seconds, parse_whole_seconds])
def test_duration_with_a_unit_is_parsed_into_seconds(parse, text: str, seconds: float) -> None:
    assert parse(text) == seconds


@pytest.mark.parametrize("text", ["", "h", "-1h", "1w", "1 h 2 m", "5ms", "1M", "1,5 h", "nan", "9" * 400 + "d"])
@pytest.mark.parametrize("parse", [parse_duration, parse_seconds, parse_whole_seconds])
def test_invalid_duration_is_rejected_with_examples(parse, text: str) -> None:
    with pytest.raises(BadParameter, match="90s, 15m, 6h, or 3d"):
        parse(text)


def test_bare_number_is_accepted_by_parse_seconds_but_not_parse_duration() -> None:
    assert (parse_seconds("0.2"), parse_seconds("1e3"), parse_whole_seconds("60")) == (0.2, 1000, 60)
    with pytest.raises(BadParameter, match="number and a unit"):
        parse_duration("5")


def test_parse_whole_seconds_rounds_up_and_rejects_infinity() -> None:
    assert parse_whole_seconds("2.51 min") == 151
    with pytest.raises(BadParameter, match="is not a duration"):
        parse_whole_seconds("inf")


@given(st.floats(0, 1e12))
@example(1e-5)
@example(1000 * 86_400)
def test_formatted_duration_can_be_parsed_back(seconds: float) -> None:
    text = format_duration(seconds)
    assert parse_duration(text) == pytest.approx(seconds, rel=0.0051, abs=1e-6)


@pytest.mark.parametrize(
    "text, expected",
    [("100", 100), ("500kB", 500_000), ("67.1 MB", 67_100_000), ("16MiB", 2**24), ("1.5 GiB", 1.5 * 2**30)],
)
def test_size_is_parsed_into_bytes(text: str, expected: float) -> None:
    assert parse_size(text) == expected


@pytest.mark.parametrize("text", ["", "0", "0MB", "MB", "-1", "5XB", "1e3", "1,500 MB", "20 MB/s"])
def test_invalid_size_is_rejected_with_examples(text: str) -> None:
    with pytest.raises(BadParameter, match="16MiB"):
        parse_size(text)


@given(st.integers(1, 10**17))
@example(1)
@example(999)
@example(999_999)
@example(5 * 10**12)
def test_formatted_size_can_be_parsed_back(size: int) -> None:
    text = decimal(size)
    assert parse_size(text) == pytest.approx(size, rel=0.051)
    assert parse_bytes_per_second(f"{text}/s") == parse_bytes_per_second(text) == parse_size(text)


def numbers_without_a_parser(command):
    for subcommand in getattr(command, "commands", {}).values():
        yield from numbers_without_a_parser(subcommand)
    parameters = inspect.signature(command.callback, eval_str=True).parameters if command.callback else {}
    hints = {name: parameter.annotation for name, parameter in parameters.items()}
    for option in command.params:
        match get_args(hints.get(option.name)):
            case (kind, info) if {kind, *get_args(kind)} & {int, float} and info.parser is None:
                yield option.opts[0]


def test_every_numeric_option_is_a_count_or_accepts_a_unit() -> None:
    counts = {
        "--batch-size",
        "--event-version",
        "--limit",
        "--max-rows",
        "--max-failures",
        "--port",
        "--processes",
        "--concurrency",
        "--rate",
    }
    counts |= {"--inline", "--consumers", "--concurrent-records", "--groups", "--compression-ratio"}
    assert set(numbers_without_a_parser(get_command(app))) == counts


def commands_with_names(command, *words):
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from commands_with_names(subcommand, *words, name)
    parameters = {option: parameter for parameter in command.params for option in parameter.opts}
    if parameters.keys() & {"--consumer", "--pipeline"}:
        yield " ".join(words), command, parameters


def test_pipeline_option_is_an_alias_of_consumer() -> None:
    found = list(commands_with_names(get_command(app)))
    assert {words for words, *_ in found} >= {"status", "find", "send", "worker", "dlq list", "webhooks add"}
    for words, command, parameters in found:
        assert parameters.keys() >= {"--consumer", "--pipeline"}, words
        if words != "send":  # it has both, since a topic has several consumers
            with command.make_context(words, ["--pipeline", "Shop/orders"], resilient_parsing=True) as context:
                assert context.params[parameters["--consumer"].name] == "Shop/orders", words


@pytest.mark.parametrize(
    "arguments, says",
    [(["--pipeline", "a", "--consumer", "b"], "more than once"), (["--pipeline", ""], "must not be empty")],
)
def test_the_pipeline_option_is_rejected_when_empty_or_combined_with_the_consumer_option(
    arguments: list[str], says: str
) -> None:
    result = run_cli("inbox", "list", *arguments, env={"COLUMNS": "200"})
    assert (result.exit_code, says in result.stderr) == (2, True)


def test_plan_accepts_durations_with_units() -> None:
    def plan(seconds: str, days: str):
        return run_cli("plan", "--rate", "1", "--seconds", seconds, "--retention-days", days)

    assert plan("2 min", "40 days").stdout == plan("120", "40").stdout != plan("1", "40").stdout
    assert (plan("1 h", "40").exit_code, plan("1", "0").exit_code) == (2, 2)


def command_named(words):
    command = get_command(app)
    for word in words.split():
        command = command.commands[word]
    return command


@pytest.mark.parametrize("words", ["catch-up", "dlq delete", "dlq list", "dlq redrive", "inbox rerun"])
def test_since_takes_an_age_or_a_time(words):
    command = command_named(words)
    for value in ("2h", "2026-07-06T10:00Z"):
        assert command.make_context(words, ["--since", value]).params["since"]
    with pytest.raises(BadParameter, match="not an age or a time"):
        command.make_context(words, ["--since", "yesterday"])
