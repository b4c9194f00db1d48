"""``claim-check status`` names the errors behind dead-lettered, retried, and blocking messages."""

import json
from dataclasses import replace

import boto3
import pytest
from botocore.stub import Stubber

from claim_check import Table
from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.inbox import DynamoDbInbox, inbox_row
from claim_check.testing.clock import START
from claim_check_ops.operations.status.facts import MAX_ROWS
from tests.support.harness import Fakes
from tests.support.status_world import DLQ, KEY, QUEUE, Command, row

ORDERS = Table("orders", partition_key="pk")
TIMES = "\N{MULTIPLICATION SIGN}"
KEY_ERROR = {"last_code": "HandlerFailed", "last_message": "builtins.KeyError at orders.py:7"}


@pytest.fixture
def command(monkeypatch):
    command = Command(monkeypatch)
    monkeypatch.setenv("COLUMNS", "1000")
    return command


def findings(command, *rows, dead=0, waiting=0):
    command.rows(*rows)
    command.services.sqs.queues[DLQ] = {"ApproximateNumberOfMessages": dead}
    command.services.sqs.queues[QUEUE] = {"ApproximateNumberOfMessagesNotVisible": waiting}
    return [line.strip() for line in command.run("status", "--consumer", "documents")[1].splitlines()[4:]]


def dead_rows(count, name="e", **fields):
    return [row("DEAD_LETTERED", f"{name}-{number}", **fields) for number in range(count)]


def test_dead_letter_finding_shows_the_error_and_its_count(command):
    assert findings(command, *dead_rows(200, **KEY_ERROR), dead=200) == [
        "dead-lettered messages: 200",
        f"200 {TIMES} KeyError at orders.py:7",
        "claim-check dlq list",
    ]
    (finding,) = json.loads(command.run("status", "--json")[1])["findings"]
    assert finding["causes"] == [
        {"count": 200, "code": "HandlerFailed", "error": "KeyError at orders.py:7", "estimated": False}
    ]


@pytest.mark.parametrize(
    "code, texts, expected",
    [
        ("Cancelled", ["shop.Cancelled at a.py:3"] * 2, "Cancelled at a.py:3"),
        ("NoStock", ["shop.errors.SoldOut at a.py:3"] * 2, "NoStock: SoldOut at a.py:3"),
        ("HandlerFailed", [f"item {n}: builtins.KeyError at a.py:3" for n in (1, 2)], "KeyError at a.py:3"),
        ("InvalidPayload", ["line 3: no 'a'", "line 41: no 'b'"], "InvalidPayload: line …: no …"),
        ("InvalidPayload", ["line 3: no 'a'", "line 1,041: no 'a'"], "InvalidPayload: line …: no 'a'"),
        ("Stale", ["message a: 5 s ago", "message b c: 5 s ago"], "Stale: message …: 5 s ago"),
        ("MissingPayload", ["see https://s3/a?signature"] * 2, "MissingPayload: see (URL)"),
        ("MissingPayload", [f"no {KEY}-other"] * 2, "MissingPayload: no key "),
    ],
    ids=["own error", "own code", "items of loads", "other values", "one value", "other lengths", "URL", "object key"],
)
def test_similar_errors_are_grouped_into_one_cause(command, code, texts, expected):
    rows = [row("DEAD_LETTERED", f"e-{n}", last_code=code, last_message=text) for n, text in enumerate(texts)]
    _, cause, _ = findings(command, *rows, dead=2)
    assert cause.startswith(f"2 {TIMES} {expected}")
    assert "secret" not in cause


def test_an_apostrophe_does_not_merge_causes(command):
    texts = "can't find the customer, so it isn't billed", "can't parse the total, so it isn't billed"
    rows = [row("DEAD_LETTERED", text, last_code="Code", last_message=text) for text in texts]
    assert findings(command, *rows, dead=2)[1:-1] == [f"1 {TIMES} Code: {text}" for text in texts]


def test_errors_at_different_lines_or_tables_are_separate_causes(command):
    texts = "builtins.KeyError at a.py:3", "builtins.KeyError at a.py:4", "needs put on t1", "needs put on t2"
    rows = [row("DEAD_LETTERED", text, last_code="Code", last_message=text) for text in texts]
    assert findings(command, *rows, dead=4)[1:-1] == [
        f"1 {TIMES} Code: KeyError at a.py:3",
        f"1 {TIMES} Code: KeyError at a.py:4",
        f"1 {TIMES} Code: needs put on t1",
        "and 1 more",
    ]


def test_status_ignores_deleted_and_purged_messages_when_it_lists_dead_letter_errors(command):
    deleted = dead_rows(3, "deleted", last_code="Deleted", last_message="a note", updated_at=START)
    purged = dead_rows(5, "purged", last_code="Old", updated_at=START - 9000)
    present = dead_rows(2, **KEY_ERROR)
    assert findings(command, *deleted, *present, dead=2)[1:-1] == [f"2 {TIMES} KeyError at orders.py:7"]
    assert findings(command, *purged, *present, dead=2)[1:-1] == [f"about 2 {TIMES} KeyError at orders.py:7"]
    assert findings(command, *purged, *present, dead=0) == []


def test_status_shows_an_approximate_error_count_when_there_are_too_many_inbox_rows_to_read(command):
    assert findings(command, *dead_rows(MAX_ROWS + 5, **KEY_ERROR), dead=MAX_ROWS + 5)[1:-1] == [
        f"about 1,005 {TIMES} KeyError at orders.py:7"
    ]


@pytest.mark.parametrize("dead, deleted", [(5, 0), (5, MAX_ROWS - 2), (MAX_ROWS, 0)])
def test_an_old_incident_is_not_blamed_for_dead_letters_whose_rows_were_not_read(command, dead, deleted):
    old = dead_rows(deleted, "a", last_code="Deleted") + dead_rows(1200 - deleted, "b", last_code="OldIncident")
    new = dead_rows(dead, "c", **KEY_ERROR)
    assert findings(command, *old, *new, dead=dead) == [f"dead-lettered messages: {dead}", "claim-check dlq list"]


def test_cause_counts_are_extrapolated_from_a_sample_to_the_whole_queue(command):
    sample = [
        *dead_rows(600, "a", last_code="A"),
        *dead_rows(350, "b", last_code="B"),
        *dead_rows(50, "c", last_code="C"),
    ]
    assert findings(command, *sample, dead=2001)[1:-1] == [
        f"about 1,201 {TIMES} A",
        f"about 700 {TIMES} B",
        f"about 100 {TIMES} C",
    ]


def test_status_reports_a_minimum_failure_count_when_there_are_too_many_rows_to_read(command):
    rows = [row("FAILED", f"e-{number}", **KEY_ERROR) for number in range(MAX_ROWS + 5)]
    assert findings(command, *rows, waiting=len(rows))[0] == (
        "at least 1,000 messages failed and will be retried (only 1,000 rows of each state were read)"
    )


def test_retried_messages_are_reported_as_a_note_with_their_cause(command):
    rows = row("FAILED", "a", **KEY_ERROR), row("FAILED", "b", **KEY_ERROR), row("FAILED", "c", last_code="Rerun")
    assert findings(command, *rows, waiting=3) == [
        "2 messages failed and will be retried",
        f"2 {TIMES} KeyError at orders.py:7",
        "claim-check inbox list --state FAILED",
    ]
    assert command.run("status")[0] == 0
    assert findings(command, *rows, waiting=0) == [], "their messages are gone"


def test_blocked_group_shows_its_cause_only_once(command, monkeypatch):
    fix = "correct the cause before the queue's retention ends, or the messages are lost"
    monkeypatch.delenv("CLAIM_CHECK_DLQ_URL")
    assert findings(command, row("FAILED", "a", attempts=5, group_id="ann", **KEY_ERROR), waiting=1)[:-1] == [
        f"1 message group is blocked (ann). Fix: {fix}",
        f"1 {TIMES} KeyError at orders.py:7",
    ]


@pytest.mark.parametrize(
    "call, handle, named",
    [
        ("transact_write_items", lambda _, tx: tx.put(ORDERS, {"pk": "canary"}), "needs put on orders"),
        ("get_item", lambda _, tx: tx.get(ORDERS, {"pk": "canary"}), "dynamodb:GetItem on orders"),
    ],
    ids=["write", "read"],
)
def test_dynamodb_access_denial_names_the_table_and_action(command, call, handle, named):
    world = Fakes()
    world.send()
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    client = session.client("dynamodb")
    written = []
    client.meta.events.register("before-parameter-build.dynamodb.PutItem", lambda params, **_: written.append(params))
    with Stubber(client) as stub:
        stub.add_response("update_item", {})
        stub.add_client_error(call, "AccessDeniedException", "canary")
        stub.add_response("put_item", {})
        world.deliver(world.consumer(handle, table=DynamoDbInbox(client, "inbox")))
    (failed,) = written
    _, cause, _ = findings(command, replace(inbox_row(from_dynamodb(failed["Item"])), consumer="documents"), waiting=1)
    assert cause.startswith(f"1 {TIMES} CommitFailed: ")
    assert (named in cause, "canary" in cause) == (True, False)
