"""On the emulator, FIFO pipelines dead-letter or block on a failure, unlike a naive consumer."""

import uuid
from collections.abc import Iterator
from typing import Any

import pytest

from claim_check import Event, Producer, Published
from claim_check.aws.wiring import producer
from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.inbox import inbox_row
from claim_check.metrics import Metric
from claim_check.runtime import Runtime
from claim_check.spec.tables import PARTITION_KEY, inbox_key
from claim_check_ops.local import EmbeddedAws
from tests.support.demo_code import Deployment, Wallet
from tests.support.settling import settle
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

TENANT = "tenant-1"


# --- The wallet: poison is dead-lettered ------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def wallet_run(wallet: Deployment) -> Wallet:
    """One run of the movements of ``make run``."""
    result = Wallet(wallet)
    result.execute()
    return result


def test_wallet_scenario_leaves_every_account_in_the_expected_state(wallet_run: Wallet) -> None:
    assert wallet_run.problems == []
    assert [row.name for row in wallet_run.rows] == ["salary", "savings", "broken"]


def test_wallet_transactions_apply_once_in_order_and_a_poison_message_affects_one_account(
    wallet_run: Wallet,
) -> None:
    """Sent, in order, overdrafts, dead-lettered and balance; the scenario itself compares the order."""
    assert {row.name: row.values for row in wallet_run.rows} == {
        "salary": (4, 4, 0, 0, "2,144.50"),
        "savings": (5, 4, 1, 0, "0.00"),
        "broken": (4, 3, 0, 1, "25.00"),
    }


# --- Orders: poison blocks its group -------------------------------------------------------------------------


class Orders:
    """Publishes to the orders pipeline, and inspects its results."""

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.publisher: Producer = producer(deployment.producer, clients=deployment.clients, runtime=Runtime())

    def add_article(self, name: str) -> None:
        key = {"pk": {"S": f"article#{name}"}, "sk": {"S": "-"}}
        self.deployment.aws.dynamodb.put_item(TableName=self.deployment.table, Item=key)

    def publish(self, customer: str, place: int, article: str) -> Published:
        return self.publisher.publish(
            Event.json(
                {"customer": customer, "place": place, "article": article},
                tenant_id=TENANT,
                event_type="OrderPlaced",
                message_id=f"{customer}-{place}",
                group_id=customer,
            )
        )

    def booked(self, customer: str) -> list[dict[str, Any]]:
        answer = self.deployment.aws.dynamodb.query(
            TableName=self.deployment.table,
            KeyConditionExpression="pk = :pk",
            ExpressionAttributeValues={":pk": {"S": f"customer#{customer}"}},
            ConsistentRead=True,
        )
        return [from_dynamodb(item) for item in answer["Items"]]

    def row(self, message_id: str) -> Any:
        key = inbox_key(consumer="orders", tenant_id=TENANT, idempotency_key=message_id)
        answer = self.deployment.aws.dynamodb.get_item(
            TableName=self.deployment.consumer.inbox_table, Key={PARTITION_KEY: {"S": key}}, ConsistentRead=True
        )
        return inbox_row(from_dynamodb(answer["Item"])) if "Item" in answer else None

    def failed_row(self, message_id: str) -> Any:
        """The inbox row of an order between two attempts."""
        row = self.row(message_id)
        return row if row and row.state == "FAILED" else None

    def waiting(self) -> int:
        answer = self.deployment.aws.sqs.get_queue_attributes(
            QueueUrl=self.deployment.consumer.queue_url,
            AttributeNames=["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"],
        )
        return sum(map(int, answer["Attributes"].values()))

    def blocked(self) -> float:
        """How often the consumer has told of a blocked group."""
        documents = self.deployment.aws.lambda_metrics(self.deployment.consumer_function)
        return float(sum(value for document in documents for value in document.get(Metric.GROUP_BLOCKED, [])))


def test_poison_message_blocks_only_its_group_which_resumes_in_order_once_fixed(blocking: Deployment) -> None:
    orders = Orders(blocking)
    assert blocking.consumer.dlq_url is None
    before = orders.blocked()
    stuck, moving, late = (f"{name}-{uuid.uuid4().hex[:8]}" for name in ("stuck", "moving", "late"))
    orders.add_article("pen")
    new = f"quill-{uuid.uuid4().hex[:8]}"
    for place, article in enumerate(["pen", new, "pen", "pen"]):
        orders.publish(stuck, place, article)
        orders.publish(moving, place, "pen")

    wait_until(lambda: len(orders.booked(moving)) == 4, what="the other group to be done")
    wait_until(lambda: orders.blocked() >= before + 2, what="the blocked group to be told of, again")
    orders.publish(late, 0, "pen")
    wait_until(lambda: orders.booked(late), what="a group that came later")
    assert len(orders.booked(stuck)) == 1
    wait_until(lambda: orders.waiting() == 3, what="only the blocked group to be left in the queue")
    row = wait_until(lambda: orders.failed_row(f"{stuck}-1"), what="the blocked message between two attempts")
    assert row.last_code == "NoSuchArticle"
    assert orders.row(f"{stuck}-2") is None, "what stands behind it has cost no attempt"

    orders.add_article(new)
    wait_until(lambda: len(orders.booked(stuck)) == 4, what="the blocked group to go on")
    settle(orders.deployment.aws, orders.deployment.consumer.queue_url)
    for customer in (stuck, moving, late):
        assert all(order["inOrder"] for order in orders.booked(customer))


# --- The counter-example on the emulator -----------------------------------------------------------------


@pytest.fixture
def pair(embedded_aws: EmbeddedAws) -> Iterator[tuple[str, str]]:
    """A FIFO queue with maxReceiveCount 3, and its DLQ."""
    name = f"naive-{uuid.uuid4().hex[:12]}"
    dlq = embedded_aws.sqs.create_queue(QueueName=f"{name}-dlq.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    arn = embedded_aws.sqs.get_queue_attributes(QueueUrl=dlq, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    policy = f'{{"deadLetterTargetArn":"{arn}","maxReceiveCount":"3"}}'
    attributes = {"FifoQueue": "true", "RedrivePolicy": policy}
    source = embedded_aws.sqs.create_queue(QueueName=f"{name}.fifo", Attributes=attributes)["QueueUrl"]  # type: ignore[arg-type]  # plain texts
    yield source, dlq
    for url in (source, dlq):
        embedded_aws.sqs.delete_queue(QueueUrl=url)


def test_naive_batch_failure_reporting_dead_letters_the_whole_group(
    embedded_aws: EmbeddedAws, pair: tuple[str, str]
) -> None:
    source, dlq = pair
    sqs = embedded_aws.sqs
    for body in ("bad", "b", "c", "d"):
        sqs.send_message(QueueUrl=source, MessageBody=body, MessageGroupId="g", MessageDeduplicationId=body)
    received: list[list[str]] = []
    for _ in range(4):  # whoever receives fails at the head and reports all behind it: nothing is deleted
        messages = sqs.receive_message(QueueUrl=source, MaxNumberOfMessages=10, VisibilityTimeout=0).get("Messages", [])
        received.append([message["Body"] for message in messages])
    assert received == [["bad", "b", "c", "d"]] * 3 + [[]]
    lost: list[str] = []
    while messages := sqs.receive_message(QueueUrl=dlq, MaxNumberOfMessages=10).get("Messages", []):
        for message in messages:
            lost.append(message["Body"])
            sqs.delete_message(QueueUrl=dlq, ReceiptHandle=message["ReceiptHandle"])
    assert lost == ["bad", "b", "c", "d"]


def test_fifo_queue_has_a_high_max_receive_count_as_a_backstop(wallet: Deployment) -> None:
    answer = wallet.aws.sqs.get_queue_attributes(QueueUrl=wallet.consumer.queue_url, AttributeNames=["RedrivePolicy"])
    assert "160" in answer["Attributes"]["RedrivePolicy"]
