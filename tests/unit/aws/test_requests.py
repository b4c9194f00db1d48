"""What the library's clients send, and what a producer concludes from a call that failed."""

import dataclasses
import json
from decimal import Decimal

import pytest

from claim_check import Condition, Event, Table
from claim_check.aws import wiring
from claim_check.aws.session import shared
from claim_check.errors import PublishError, TransactionLimit
from claim_check.messages.event import has_encoded_json
from claim_check.runtime import Retry
from claim_check.settings import ProducerSettings
from claim_check.testing import run
from tests.support.benchmark_code import PRODUCER_SETTINGS
from tests.support.scripted_aws import scripted_aws

ACCEPTED = (200, {}, b'{"Successful":[{"Id":"0","MessageId":"m","MD5OfMessageBody":""}]}')
DENIED = (403, {}, b'{"__type":"AccessDenied"}')
LOST = [(500, {}, b"{}"), (200, {}, b'{"Succ')]
EVENT = Event.json({"text": "ä😀"}, tenant_id="t", event_type="Noted", message_id="1", group_id="g")
ORDERS = Table("orders", partition_key="pk")


@pytest.fixture
def aws(monkeypatch):
    with scripted_aws(monkeypatch) as server:
        server.respond = lambda _: server.answers.pop(0)
        yield server


def producer(**variables):
    settings = ProducerSettings.from_environment(PRODUCER_SETTINGS | variables)
    return wiring.producer(settings, retry=Retry(attempts=2, base=0))


def test_publishing_an_event_makes_one_request_and_emits_one_metric_record(aws, capsys, caplog, monkeypatch):
    monkeypatch.setenv("POWERTOOLS_METRICS_DISABLED", "false")
    aws.answers = [ACCEPTED]
    assert producer().publish(EVENT).sqs_message_id == "m"
    assert len(aws.requests) == 1
    assert [json.loads(line)["Published"] for line in capsys.readouterr().out.splitlines()] == [[1]]
    assert "published" not in caplog.messages


@pytest.mark.parametrize("lost", LOST)
def test_after_a_lost_response_the_identical_message_is_sent_again(aws, lost):
    aws.answers = [lost, ACCEPTED]
    assert producer(CLAIM_CHECK_QUEUE_URL="https://sqs/0/q.fifo").publish(EVENT).sqs_message_id == "m"
    first, second = (json.loads(request.body) for request in aws.requests)
    assert first == second
    assert first["Entries"][0]["MessageDeduplicationId"]


@pytest.mark.parametrize("lost", LOST)
def test_a_rejection_after_a_lost_response_is_not_final(aws, lost):
    aws.answers = [lost, DENIED]
    with pytest.raises(PublishError, match="publish the same Event again"):
        producer().publish(EVENT)


def test_a_rejection_of_the_first_request_is_final(aws):
    aws.answers = [DENIED]
    with pytest.raises(PublishError, match=r"the queue rejected the message.*AccessDenied"):
        producer().publish(EVENT)


def test_a_replaced_payload_is_no_longer_assumed_to_be_valid_json():
    assert has_encoded_json(EVENT)
    assert not has_encoded_json(dataclasses.replace(EVENT, payload=b"{"))


def test_botocore_does_not_validate_requests_to_dynamodb(aws):
    aws.answers = [(200, {}, b"{}")]
    shared().dynamodb.put_item(TableName="orders")
    assert json.loads(aws.requests[0].body) == {"TableName": "orders"}


@pytest.mark.parametrize(
    "write, cause",
    [
        (lambda tx: tx.put(ORDERS, {"pk": "a", "total": object()}), "total is of type object"),
        (lambda tx: tx.put(ORDERS, {"pk": "a", "total": Decimal("NaN")}), "total"),
        (lambda tx: tx.put(ORDERS, {"id": "a"}), "key attribute pk is missing"),
        (lambda tx: tx.delete(ORDERS, {"pk": "a"}, condition=7), "condition: of type int"),
        (
            lambda tx: tx.delete(ORDERS, {"pk": "a"}, condition=Condition(expression="#a = #b", names={"#a": 7})),
            "attribute name of type int",
        ),
    ],
)
def test_a_malformed_write_gets_a_clear_error_without_botocores_validation(write, cause):
    errors = []

    def handler(_, tx):
        with pytest.raises(TransactionLimit, match=cause) as raised:
            write(tx)
        errors.append(raised.value)

    run(handler, b"", max_attempts=1)
    assert len(errors) == 1
