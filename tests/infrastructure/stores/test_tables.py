"""`InboxTable` and `DomainTable` have the right keys, index, TTL, and grants."""

import re
from pathlib import Path
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk.assertions import Template

import claim_check
from claim_check_cdk import DomainTable, InboxTable, MessageQueue, RetentionTerms
from claim_check_cdk.base.durations import DAY
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import (
    findings,
    make_function,
    make_stack,
    only,
    resources,
    rules_of,
    statements,
    synth_error,
    without_function,
)


class Sample:
    """An inbox, a function that is given its TTL, and a `DomainTable`."""

    def __init__(self) -> None:
        self.stack = make_stack()
        self.inbox = InboxTable(self.stack, "Inbox")
        self.function = make_function(self.stack)
        self.function.add_environment("CLAIM_CHECK_INBOX_TTL_SECONDS", self.inbox.ttl_text)
        self.inbox.retain_for(MessageQueue(self.stack, "Queue"), terms=RetentionTerms(redrive_rounds=2))
        self.key = kms.Key(self.stack, "Key", enable_key_rotation=True)
        self.keyed = InboxTable(
            self.stack,
            "Keyed",
            time_to_live=cdk.Duration.days(400),
            encryption_key=self.key,
        )
        self.domain = DomainTable(self.stack, "Documents", sort_key="sk")
        self.keyed_domain = DomainTable(
            self.stack,
            "Secrets",
            partition_key="id",
            encryption_key=self.key,
        )
        for table in (self.keyed, self.keyed_domain):
            cdk.RemovalPolicies.of(table).destroy()
        self.roles = {
            name: iam.Role(self.stack, name, assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"))
            for name in ("Consumer", "Operator", "Rerun", "Keyholder")
        }
        self.inbox.grant_consumer(self.roles["Consumer"])
        self.inbox.grant_operator(self.roles["Operator"])
        self.inbox.grant_rerun(self.roles["Rerun"])
        self.keyed.grant_consumer(self.roles["Keyholder"])
        self.findings = [found for found in findings(self.stack) if "/Function/" not in found[1]]
        self.template = Template.from_stack(self.stack)

    def table(self, path: str) -> dict[str, Any]:
        return dict(self.template.find_resources("AWS::DynamoDB::Table")[self.logical_id(path)])

    def logical_id(self, path: str) -> str:
        """Logical id of a table by the id of its construct."""
        child = self.stack.node.find_child(path).node.find_child("Table").node.default_child
        assert isinstance(child, cdk.CfnResource)
        return str(self.stack.get_logical_id(child))

    def policy(self, role: str) -> list[Any]:
        child = self.roles[role].node.find_child("DefaultPolicy").node.default_child
        assert isinstance(child, iam.CfnPolicy)
        return list(statements(resources(self.template, "AWS::IAM::Policy")[self.stack.get_logical_id(child)]))


@pytest.fixture(scope="module")
def sample() -> Sample:
    return Sample()


def test_the_inbox_table_has_the_expected_schema_and_is_retained(sample: Sample) -> None:
    table = sample.table("Inbox")
    assert table["Properties"] == {
        "AttributeDefinitions": [
            {"AttributeName": "pk", "AttributeType": "S"},
            {"AttributeName": "openShard", "AttributeType": "S"},
            {"AttributeName": "openSince", "AttributeType": "S"},
        ],
        "BillingMode": "PAY_PER_REQUEST",
        "DeletionProtectionEnabled": True,
        "GlobalSecondaryIndexes": [
            {
                "IndexName": "open",
                "KeySchema": [
                    {"AttributeName": "openShard", "KeyType": "HASH"},
                    {"AttributeName": "openSince", "KeyType": "RANGE"},
                ],
                "Projection": {"ProjectionType": "ALL"},
            }
        ],
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
        "PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": True},
        "TimeToLiveSpecification": {"AttributeName": "ttl", "Enabled": True},
    }
    assert (table["DeletionPolicy"], table["UpdateReplacePolicy"]) == ("Retain", "Retain")


def test_the_domain_table_has_the_given_keys_and_is_retained(sample: Sample) -> None:
    table = sample.table("Documents")
    assert table["Properties"]["KeySchema"] == [
        {"AttributeName": "pk", "KeyType": "HASH"},
        {"AttributeName": "sk", "KeyType": "RANGE"},
    ]
    assert table["Properties"]["PointInTimeRecoverySpecification"] == {"PointInTimeRecoveryEnabled": True}
    assert table["Properties"]["BillingMode"] == "PAY_PER_REQUEST"
    assert table["Properties"]["DeletionProtectionEnabled"] is True
    assert (table["DeletionPolicy"], table["UpdateReplacePolicy"]) == ("Retain", "Retain")


@pytest.mark.parametrize("path", ["Keyed", "Secrets"])
def test_a_table_with_a_destroy_policy_has_no_deletion_protection(sample: Sample, path: str) -> None:
    table = sample.table(path)
    assert table["DeletionPolicy"] == "Delete"
    assert table["Properties"]["DeletionProtectionEnabled"] is False
    assert table["Properties"]["SSESpecification"]["SSEType"] == "KMS"


# --- Life of a row --------------------------------------------------------------------------------------------------


def test_the_ttl_follows_the_retention_plan_of_a_queue_that_is_added_later(sample: Sample) -> None:
    plan = sample.inbox.retention_plan()
    assert plan is not None
    assert plan.days == 57
    environment = resources(sample.template, "AWS::Lambda::Function").values()
    (variables,) = [properties["Environment"]["Variables"] for properties in environment]
    assert variables == {"CLAIM_CHECK_INBOX_TTL_SECONDS": str(57 * DAY)}
    assert sample.stack.resolve(sample.inbox.ttl_seconds) == 57 * DAY
    assert sample.stack.resolve(sample.keyed.ttl_seconds) == 400 * DAY


def test_too_short_inbox_ttl_fails_synthesis_and_shows_how_the_minimum_is_calculated() -> None:
    stack = make_stack()
    queue = MessageQueue(stack, "Queue")
    InboxTable(stack, "Inbox", time_to_live=cdk.Duration.days(RETENTION_DAYS - 1)).retain_for(queue)
    error = synth_error(stack)
    assert f"[Stack/Inbox] time_to_live = {RETENTION_DAYS - 1} d: must be at least {RETENTION_DAYS} d" in error
    assert queue.retention_plan().table().splitlines()[1] in error


def test_synthesis_fails_for_an_inbox_with_neither_a_queue_nor_a_ttl() -> None:
    stack = make_stack()
    InboxTable(stack, "Inbox")
    assert "time_to_live = None: there is no queue to compute it from" in synth_error(stack)


# --- Grants ---------------------------------------------------------------------------------------------------------


def test_a_consumer_is_granted_only_put_item_and_update_item_on_the_inbox_table(sample: Sample) -> None:
    assert sample.policy("Consumer") == [
        {
            "Action": ["dynamodb:PutItem", "dynamodb:UpdateItem"],
            "Effect": "Allow",
            "Resource": {"Fn::GetAtt": [sample.logical_id("Inbox"), "Arn"]},
        }
    ]


def test_an_operator_may_look_up_and_list_but_not_scan(sample: Sample) -> None:
    arn = {"Fn::GetAtt": [sample.logical_id("Inbox"), "Arn"]}
    assert sample.policy("Operator") == [
        {"Action": ["dynamodb:BatchGetItem", "dynamodb:GetItem"], "Effect": "Allow", "Resource": arn},
        {
            "Action": "dynamodb:Query",
            "Effect": "Allow",
            "Resource": {"Fn::Join": ["", [arn, "/index/open"]]},
        },
    ]


def test_the_rerun_grant_allows_reading_scanning_and_putting_rows(sample: Sample) -> None:
    rows, index = sample.policy("Rerun")
    assert rows["Action"] == [f"dynamodb:{name}" for name in ("BatchGetItem", "GetItem", "PutItem", "Scan")]
    assert index == sample.policy("Operator")[1]


def test_grants_include_the_customer_managed_key(sample: Sample) -> None:
    _, key = sample.policy("Keyholder")
    assert key["Action"] == ["kms:Decrypt", "kms:DescribeKey"]


def test_grant_consumer_allows_exactly_the_actions_that_the_library_calls(sample: Sample) -> None:
    """`grant_consumer` allows what the adapter's source calls; TransactWriteItems acts as the items inside it."""
    source = (Path(claim_check.__file__).parent / "dynamodb" / "inbox.py").read_text(encoding="utf-8")
    written = set(re.findall(r'action="(\w+)"', source))
    (statement,) = sample.policy("Consumer")
    assert {f"dynamodb:{action}Item" for action in written} == set(statement["Action"])


def test_cdk_nag_finds_nothing(sample: Sample) -> None:
    assert sample.findings == []


KEY = dynamodb.Attribute(name="pk", type=dynamodb.AttributeType.STRING)


@pytest.mark.parametrize("kind, resource_type", [(dynamodb.Table, "Table"), (dynamodb.TableV2, "GlobalTable")])
def test_a_shared_table_gets_one_index_beside_an_index_whose_name_is_a_token(kind, resource_type) -> None:
    stack = make_stack(bare=True)
    table = kind(stack, "Table", partition_key=KEY, time_to_live_attribute="ttl")
    table.add_global_secondary_index(index_name=cdk.CfnParameter(stack, "Name").value_as_string, partition_key=KEY)
    for name in ("Orders", "Audit"):
        without_function(stack, name, inbox=table)
    table.add_global_secondary_index(index_name="later", partition_key=KEY)
    indexes = only(Template.from_stack(stack), f"AWS::DynamoDB::{resource_type}")["GlobalSecondaryIndexes"]
    assert [index["IndexName"] for index in indexes] == [{"Ref": "Name"}, "open", "later"]


@pytest.mark.parametrize("scaled, rules", [(["Orders"], {"table-schema"}), (["Orders", "Audit"], set())])
def test_each_table_that_scales_warns_until_its_index_scales_too(scaled, rules) -> None:
    stack = make_stack(bare=True)
    for name in ("Orders", "Audit"):
        table = dynamodb.Table(stack, f"{name}Table", partition_key=KEY, time_to_live_attribute="ttl")
        table.auto_scale_write_capacity(min_capacity=5, max_capacity=500)
        without_function(stack, name, inbox=table)
        if name in scaled:
            table.auto_scale_global_secondary_index_write_capacity("open", min_capacity=5, max_capacity=500)
    assert rules_of(stack) == rules


def test_an_open_index_that_is_set_on_the_cfn_table_is_not_added_again() -> None:
    stack = make_stack(bare=True)
    table = dynamodb.TableV2(stack, "Table", partition_key=KEY, time_to_live_attribute="ttl")
    keys = [{"attributeName": "openShard", "keyType": "HASH"}, {"attributeName": "openSince", "keyType": "RANGE"}]
    index = {"indexName": "open", "keySchema": keys, "projection": {"projectionType": "ALL"}}
    table.node.default_child.global_secondary_indexes = [index]
    definitions = [{"attributeName": name, "attributeType": "S"} for name in ("pk", "openShard", "openSince")]
    table.node.default_child.attribute_definitions = definitions
    without_function(stack, inbox=table)
    (replica,) = only(Template.from_stack(stack), "AWS::DynamoDB::GlobalTable")["Replicas"]
    assert "GlobalSecondaryIndexes" not in replica


def test_a_table_without_ttl_is_refused_instead_of_having_its_own_items_expire():
    def wrap(**options):
        stack = make_stack(bare=True)
        key = dynamodb.Attribute(name="pk", type=dynamodb.AttributeType.STRING)
        without_function(stack, inbox=dynamodb.Table(stack, "Table", partition_key=key, **options))
        return only(Template.from_stack(stack), "AWS::DynamoDB::Table")["TimeToLiveSpecification"]

    with pytest.raises(RuntimeError, match="pass time_to_live_attribute='ttl'"):
        wrap()
    assert wrap(time_to_live_attribute="ttl") == {"AttributeName": "ttl", "Enabled": True}


@pytest.mark.parametrize("kind", [dynamodb.Table, dynamodb.TableV2])
@pytest.mark.parametrize("token, rule", [("key", "table-schema"), ("ttl", "row-retention")])
def test_a_table_whose_key_or_ttl_attribute_is_a_token_fails_synthesis(kind, token, rule):
    stack = make_stack(bare=True)
    names = {"key": "pk", "ttl": "ttl", token: cdk.CfnParameter(stack, "Name").value_as_string}
    key = dynamodb.Attribute(name=names["key"], type=dynamodb.AttributeType.STRING)
    without_function(stack, inbox=kind(stack, "Table", partition_key=key, time_to_live_attribute=names["ttl"]))
    with pytest.raises(RuntimeError, match=rf"= a deploy-time value.*\[ack: claim-check:{rule}\]"):
        Template.from_stack(stack)
