"""What the constructs record about those who publish a pipeline's events."""

from collections.abc import Callable, Collection
from dataclasses import dataclass

from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs
from constructs import IConstruct

from claim_check_cdk.base.records import Record
from claim_check_cdk.routes.subscription import Topic


@dataclass(frozen=True)
class QueuePublisher(Record):
    """A publisher that sends to a pipeline's queue. ``is_intended`` says whether it may bypass a topic to do so."""

    pipeline: IConstruct
    publisher: object
    is_intended: Callable[[], bool] = lambda: False


@dataclass(frozen=True)
class TopicPublisher(Record):
    """A construct that sends a pipeline's events to a topic or event bus, from where they must reach ``queue``."""

    publisher: IConstruct
    topic: Topic
    queue: sqs.IQueue


@dataclass(frozen=True)
class TopicGrant(Record):
    """A grantee that may publish to a topic or event bus, for a pipeline that reads ``queue`` or for others."""

    pipeline: IConstruct
    grantee: object
    topic: Topic
    queue: sqs.IQueue


@dataclass(frozen=True)
class TopicSettings(Record):
    """The settings that a pipeline has given out for publishing to a topic or event bus."""

    pipeline: IConstruct
    topic: Topic
    bucket: s3.IBucket
    wire_format: str
    fifo: bool


@dataclass(frozen=True)
class PublishedTypes(Record):
    """The event types that a construct sends to a queue, topic, or event bus."""

    publisher: IConstruct
    destination: sqs.IQueue | Topic
    event_types: Collection[str]
