"""Reserves a consumer's name in its inbox, and records it for the rules that look beyond this stage."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from aws_cdk import IResource
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check_cdk.base.imported import is_imported
from claim_check_cdk.base.records import Record, record
from claim_check_cdk.base.validation import Mistake
from claim_check_cdk.stores.exclusive import use_alone
from claim_check_cdk.stores.postgres_store import PostgresStore

SAME_NAME: Final = "has the same name and the same inbox, so each would skip the other's events as duplicates"
RENAME: Final = "give the pipeline that isn't deployed yet a different consumer_name, or its own inbox"


@dataclass(frozen=True)
class ConsumerName(Record):
    """The name under which a consumer of ``queue`` writes to an inbox, unless it turns out only to publish."""

    user: Construct
    name: str
    inbox: IResource | PostgresStore
    queue: sqs.IQueue
    may_consume: Callable[[], bool]


@dataclass(frozen=True)
class DefaultConsumerName(Record):
    """A consumer's name that is only its construct ID."""

    user: Construct
    name: str
    inbox: IResource | PostgresStore
    may_consume: Callable[[], bool]


def reserve_consumer_name(
    user: Construct,
    name: str,
    inbox: IResource | PostgresStore,
    queue: sqs.IQueue,
    *,
    has_consumer: Callable[[], bool] = lambda: True,
    is_default: bool = False,
) -> None:
    """Reserve a consumer's name in an inbox. ``is_default`` says that the name is only the construct ID."""

    def may_consume() -> bool:  # Otherwise it only publishes, and writes nothing to the inbox.
        return not is_imported(queue) or has_consumer()

    if is_default:
        record(user, DefaultConsumerName(user, name, inbox, may_consume))
    use_alone(user, f"consumer {name}", inbox, conflict=Mistake("consumer_name", repr(name), SAME_NAME, RENAME))
    record(user, ConsumerName(user, name, inbox, queue, may_consume))
