"""Checks that consumers don't take each other's messages, names, or resources."""

from collections.abc import Iterator
from dataclasses import dataclass

from aws_cdk import IResource, Stack

from claim_check_cdk.base.imported import is_imported
from claim_check_cdk.base.records import AppRecord, record, recorded
from claim_check_cdk.base.same_resource import is_known_same_resource, is_same_lookup
from claim_check_cdk.base.shared import stage_of
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.base.tokens import is_token
from claim_check_cdk.consumers.consumer_function import ALLOW, AllowLoop
from claim_check_cdk.consumers.event_source import Worker, other_mappings
from claim_check_cdk.rules.findings import ConstructFinding, Finding
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.stores.consumer_names import RENAME, SAME_NAME, ConsumerName, DefaultConsumerName
from claim_check_cdk.stores.exclusive import LookupReservation
from claim_check_cdk.stores.postgres_store import PostgresStore


@dataclass(frozen=True)
class _SynthesizedConsumer(AppRecord):
    """A consumer whose stage has been synthesized. Reading any other would freeze its lazy names."""

    name: str
    path: str
    stack: Stack
    inbox: IResource
    queue: IResource


@rule(Worker)
def check_worker_is_only_reader(_: Templates, worker: Worker) -> Iterator[ConstructFinding]:
    if not worker.may_share():
        for text in other_mappings(worker.service, worker.queue):
            yield ConstructFinding("second-consumer", worker.pipeline, text)


@rule(LookupReservation)
def check_lookups(_: Templates, lookup: LookupReservation) -> Iterator[ConstructFinding]:
    """Check that no earlier construct has reserved the same resources, through the same exports or SSM parameters."""
    mine = lookup.reservation
    for other in lookup.earlier:
        is_same = all(map(is_same_lookup, other.resources, mine.resources, strict=True))
        if is_same and mine.part.overlaps(other.part.value):
            yield ConstructFinding(lookup.finding_id, mine.user, str(mine.conflict_with(other, is_lookup=True)))


@rule(DefaultConsumerName)
def check_default_name(_: Templates, consumer: DefaultConsumerName) -> Iterator[ConstructFinding]:
    """Report a consumer that is named after its construct ID, if another app could use its inbox under that name."""
    inbox = consumer.inbox
    is_external = inbox.is_external if isinstance(inbox, PostgresStore) else is_imported(inbox)
    if is_external and consumer.may_consume():
        yield ConstructFinding(
            "consumer-name",
            consumer.user,
            "consumer_name = None: is required, because this app doesn't create the inbox, and two deployments that "
            "share it under one name skip each other's events as duplicates. Fix: if this pipeline is deployed, pass "
            f"consumer_name={consumer.name!r}, because with another name it forgets its completed events. Give every "
            "other deployment that shares the inbox, such as staging, a different name.",
        )


@rule(ConsumerName)
def check_name_in_other_stages(_: Templates, consumer: ConsumerName) -> Iterator[ConstructFinding]:
    """Check a consumer's name against those in the stages that were synthesized before its own."""
    stack = Stack.of(consumer.user)
    # A store isn't looked up, and stages without an env may go to different accounts.
    if (
        isinstance(consumer.inbox, PostgresStore)
        or is_token(stack.account + stack.region)
        or not consumer.may_consume()
    ):
        return
    own = _SynthesizedConsumer(consumer.name, consumer.user.node.path, stack, consumer.inbox, consumer.queue)
    namesakes = [one for one in recorded(stack, _SynthesizedConsumer) if one.name == own.name]
    for other in namesakes:
        if stage_of(other.stack) is stage_of(stack) or other.stack.stack_name == stack.stack_name:
            continue  # Two stacks with one name can't be deployed to the same account and Region.
        if is_known_same_resource(own.inbox, other.inbox) and not is_known_same_resource(own.queue, other.queue):
            text = f"consumer_name = {own.name!r}: '{other.path}' {SAME_NAME}. Fix: {RENAME}."
            yield ConstructFinding("consumer-name", consumer.user, text)
    record(stack, own)


@rule(AllowLoop)
def note_allowed_loop(templates: Templates, aspect: AllowLoop) -> Iterator[Finding]:
    function = templates.resource_of(aspect.function)
    if function and aspect.has_allowed and function.raw("RecursiveLoop") == ALLOW:
        reason = "the function may publish to its own queue, so Lambda won't stop it, even if the loop never ends"
        fix = "none if that's intended; to stop it after about 16 rounds, set its recursive_loop to TERMINATE"
        yield Finding("recursive-loop", function, f"RecursiveLoop = {ALLOW}", reason, fix)
