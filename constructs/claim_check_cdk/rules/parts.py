"""The records that `apply_rules` writes, for the parts that apps can copy.

Older and newer copies write and read these too, so never change or add a kind or a field. Use `record` instead.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from aws_cdk import Duration
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs
from constructs import IConstruct

from claim_check_cdk.base.records import Record, presence_test
from claim_check_cdk.base.shared import shared_list
from claim_check_cdk.queues.queue_arguments import QueueArguments


@dataclass(frozen=True)
class Queue(Record):
    """A `MessageQueue`. ``timeout`` and ``window`` are in seconds, and ``timeout`` is None if it's a token."""

    part: Any
    arguments: QueueArguments
    created: Sequence[sqs.Queue]
    retention: Duration
    timeout: int | None
    window: int
    least_receives: int
    visibility_factor: int


@dataclass(frozen=True)
class Retention(Record):
    """A `RetainedForQueues`: a bucket or table whose data must outlive the messages of its queues."""

    keeper: Any


@dataclass(frozen=True)
class Bucket(Record):
    """A bucket that a construct has created."""

    bucket: s3.IBucket


@dataclass(frozen=True)
class WriteOnceBucket(Record):
    """A bucket that a `PayloadBucket` has created."""

    bucket: s3.IBucket
    versioned: bool


@dataclass(frozen=True)
class LoggedBucket(Record):
    """A bucket that sends its access logs to ``target``."""

    bucket: s3.IBucket
    target: s3.IBucket


@dataclass(frozen=True)
class GrantedKey(Record):
    """A KMS key that a role has been granted."""

    key: kms.IKey


@dataclass(frozen=True)
class GrantedRole(Record):
    """A role whose policies grow with the constructs' grants."""

    role: IConstruct


@dataclass(frozen=True)
class PolicyHolder(Record):
    """A resource whose policy a construct adds to."""

    resource: IConstruct


_KINDS: Final[Mapping[str, Callable[..., Record]]] = {
    "access logs": LoggedBucket,
    "bucket": Bucket,
    "key": GrantedKey,
    "payload bucket": WriteOnceBucket,
    "queue": Queue,
    "resource policy": PolicyHolder,
    "retention": Retention,
    "role": GrantedRole,
}


def parts_of(stage: IConstruct) -> list[Record]:
    """Return the records of a stage's parts, whether they come from this package or from another copy of it."""
    entries = [entry for its_stage, *entry in shared_list(stage, "parts") if its_stage is stage]
    is_in_app = presence_test()
    return [_KINDS[kind](part, **facts) for kind, part, facts in entries if is_in_app(part)]
