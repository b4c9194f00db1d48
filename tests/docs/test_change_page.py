"""The code in "Change a running pipeline" keeps every permission that running functions need."""

import json
import re

import aws_cdk as cdk
import pytest
from aws_cdk import aws_kms as kms
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckFunction, FifoOptions
from claim_check_ops.cli.init import PROJECT
from tests.guarantees.changes.grants import Keys
from tests.support.examples import load
from tests.support.pages import DOCS, section
from tests.support.templates import HANDLER, PACKAGE, new_app, new_stack, resources, without_function

STEPS = load("changes/steps.py")


def add_pipeline(stack, name="First", **options):
    return without_function(stack, name, handler=HANDLER, handler_package=PACKAGE, **options)


def add_publisher(stack):
    return ClaimCheckFunction(stack, "Publisher", handler="invoices.handler.handle", handler_package=PACKAGE).function


def template_with(key, *, granted=(), isolate_tenants):
    stack = new_stack()
    keys = {name: kms.Key(stack, name) for name in ("Old", "New")}
    pipeline = add_pipeline(stack, encryption_key=keys[key], isolate_tenants=isolate_tenants)
    pipeline.subscribe(sns.Topic(stack, "Topic"))
    publisher = add_publisher(stack)
    pipeline.add_producer(publisher)
    for name in granted:
        STEPS.grant_key(keys[name], pipeline, publisher)
    return Template.from_stack(stack).to_json()


@pytest.mark.parametrize("isolate_tenants", [False, True])
def test_the_key_grants_keep_earlier_payloads_and_messages_readable(isolate_tenants):
    keys = Keys()
    assert list(keys.denials(template_with("Old", isolate_tenants=isolate_tenants))) == []
    assert list(keys.denials(template_with("New", granted=["Old"], isolate_tenants=isolate_tenants))) == []
    assert list(keys.denials(template_with("New", isolate_tenants=isolate_tenants))) != []


@pytest.mark.parametrize("step, destination", [(1, "FirstQueue"), (2, "Topic")])
def test_a_publisher_may_use_both_the_queue_and_the_topic_while_it_moves(step, destination):
    stack = new_stack()
    first, topic, publisher = add_pipeline(stack), sns.Topic(stack, "Topic"), add_publisher(stack)
    if step == 1:
        STEPS.subscribe_both(first, add_pipeline(stack, "Second", bucket=first.bucket), topic, publisher)
    else:
        first.subscribe(topic)
        STEPS.publish_to_topic(first, topic, publisher)
    template = Template.from_stack(stack)
    (policy,) = (one for name, one in resources(template, "AWS::IAM::Policy").items() if name.startswith("Publisher"))
    assert [action for action in ("sqs:SendMessage", "sns:Publish") if action not in json.dumps(policy)] == []
    (function,) = (one for name, one in resources(template, "AWS::Lambda::Function").items() if "Publisher" in name)
    assert function["Environment"]["Variables"]["CLAIM_CHECK_QUEUE_URL"]["Ref"].startswith(destination)


def test_a_queue_that_another_stack_uses_is_replaced_only_by_the_pages_steps():
    """CloudFormation refuses to change an export that's imported, and updates only a stack whose template changes."""
    key = "@aws-cdk/core:defaultCrossStackReferences"

    def deploy(strength, fifo=None):
        app = new_app(**{key: strength})
        owner, other = cdk.Stack(app, "Owner"), cdk.Stack(app, "Other")
        add_pipeline(owner, fifo=fifo).add_producer(add_publisher(other))
        exports, imports = (json.dumps(Template.from_stack(stack).to_json()) for stack in (owner, other))
        return set(re.findall(r'"Export": {"Name": "(.*?)"', exports)), set(
            re.findall(r'ImportValue": "(.*?)"', imports)
        )

    exported, imported = deploy(json.loads((PROJECT / "cdk.json").read_bytes())["context"][key])
    assert any("Queue" in name for name in imported)
    steps = section(DOCS / "deploy" / "change-a-running-pipeline.md", "Replace the queue, the inbox, or the pipeline")
    first, second = re.findall(r"et the key to `(\w+)`", steps)
    assert deploy(first) == (exported, set())
    assert deploy(second, FifoOptions(on_poison="dead-letter")) == (exported, imported)
