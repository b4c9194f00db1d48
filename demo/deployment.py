"""Finds a deployed pipeline from its stack's outputs and its functions' settings, and reads its queues."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

import boto3

from claim_check.aws.session import Clients
from claim_check.dead_letters.messages import dead_letter_reason
from claim_check.messages.delivery import Delivery, from_api
from claim_check.settings import ConsumerSettings, ProducerSettings
from claim_check_ops.local import EmbeddedAws

DOCUMENTS_TABLE: Final = "DocumentsTableName"
WALLET_TABLE: Final = "WalletTableName"
SALES_TABLE: Final = "SalesTableName"
"""The stack outputs that name each handler's table."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """A deployed pipeline.

    Attributes:
        aws: The emulator that it's deployed to.
        clients: AWS clients for the library. If IAM is enforced, they use the producer function's role.
        producer_function: The name of the function that publishes the event it's invoked with.
        consumer_function: The name of the consumer function.
        producer: The producer's settings.
        consumer: The consumer's settings.
        table: The name of the table that the handler writes to.
    """

    aws: EmbeddedAws
    clients: Clients
    producer_function: str
    consumer_function: str
    producer: ProducerSettings
    consumer: ConsumerSettings
    table: str

    def is_idle(self) -> bool:
        """Return whether the pipeline's queue is empty, counting messages in flight."""
        return is_empty(self.aws, self.consumer.queue_url)

    def dead_letter_codes(self) -> dict[str, str]:
        """Return the error code of each dead-lettered message, keyed by the original message's SQS ID."""
        reasons = map(dead_letter_reason, peek(self.aws, self.consumer.dlq_url or ""))
        return {reason.original_message_id: reason.error_code for reason in reasons if reason is not None}


def outputs_with(outputs: Iterable[Mapping[str, str]], name: str) -> Mapping[str, str]:
    """Return all outputs of the first stack that has an output called ``name``.

    Raises:
        LookupError: No stack has that output.
    """
    for stack_outputs in outputs:
        if name in stack_outputs:
            return stack_outputs
    raise LookupError(f"No deployed stack has the output {name}.")


def find_deployment(aws: EmbeddedAws, outputs: Iterable[Mapping[str, str]], *, table: str) -> Deployment:
    """Find a deployed pipeline by a stack output. ``table`` is the key of the output that holds its table's name.

    Raises:
        LookupError: No stack has that output.
    """
    found = outputs_with(outputs, table)
    producer_function, consumer_function = found["ProducerFunctionName"], found["ConsumerFunctionName"]
    return Deployment(
        aws=aws,
        clients=Clients(session_of(aws, producer_function)),
        producer_function=producer_function,
        consumer_function=consumer_function,
        producer=ProducerSettings.from_environment(variables_of(aws, producer_function)),
        consumer=ConsumerSettings.from_environment(variables_of(aws, consumer_function)),
        table=found[table],
    )


def find_documents(aws: EmbeddedAws, outputs: Iterable[Mapping[str, str]]) -> Deployment:
    """Find the Documents stack's pipeline. The plain stack has the same outputs, except for those of the extras."""
    return find_deployment(aws, [outputs_with(outputs, "OldClientsBucketName")], table=DOCUMENTS_TABLE)


def session_of(aws: EmbeddedAws, function: str) -> boto3.Session:
    """Return a session in a function's role, or the emulator's root session if IAM isn't enforced."""
    if not aws.enforce_iam:
        return aws.session
    return aws.session_as(aws.lambda_.get_function_configuration(FunctionName=function)["Role"].rpartition("/")[2])


def variables_of(aws: EmbeddedAws, function: str) -> dict[str, str]:
    """Return a function's environment variables."""
    return aws.lambda_.get_function_configuration(FunctionName=function).get("Environment", {}).get("Variables", {})


def is_empty(aws: EmbeddedAws, queue_url: str) -> bool:
    """Return whether a queue is empty, counting messages in flight."""
    answer = aws.sqs.get_queue_attributes(
        QueueUrl=queue_url,
        AttributeNames=["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"],
    )
    return all(int(number) == 0 for number in answer["Attributes"].values())


def peek(aws: EmbeddedAws, queue_url: str) -> Iterator[Delivery]:
    """Yield every visible message in a queue. Each becomes visible again a second later."""
    while messages := aws.sqs.receive_message(
        QueueUrl=queue_url,
        MaxNumberOfMessages=10,
        VisibilityTimeout=1,
        AttributeNames=["All"],
        MessageAttributeNames=["All"],
    ).get("Messages", []):
        yield from (from_api(message, queue="") for message in messages)
