"""What `InboxTable.grant_operator` and `grant_rerun` allow, where IAM is enforced."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pytest
from aws_cdk import App, CfnOutput, Duration, RemovalPolicies, Stack
from aws_cdk import aws_iam as iam
from aws_cdk.assertions import Template
from botocore.exceptions import ClientError

from claim_check.dynamodb.client import to_dynamodb
from claim_check.dynamodb.inbox import DynamoDbInbox, inbox_item
from claim_check.errors import ClaimCheckError, ReadRefused
from claim_check.inbox import RERUN
from claim_check.inbox.repairs import InboxRepairs
from claim_check.spec.tables import OPEN_INDEX
from claim_check_cdk import InboxTable
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.local.embedded_aws import ACCOUNT_ID
from tests.support.harness import Fakes
from tests.support.inbox_rows import row_of
from tests.support.programs import needs
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from mypy_boto3_dynamodb import DynamoDBClient

pytestmark = [pytest.mark.integration, needs("openssl")]

CONSUMER = "documents"
DENIED = {"AccessDenied", "AccessDeniedException"}


@dataclass
class Looked:
    """A table, and a role that may read it.

    Attributes:
        aws: Where they are.
        table: Name of the table.
        role: Name of the role.
    """

    aws: EmbeddedAws
    table: str
    role: str

    @property
    def client(self) -> DynamoDBClient:
        client: DynamoDBClient = self.aws.session_as(self.role).client("dynamodb")
        return client

    @property
    def reader(self) -> DynamoDbInbox:
        """What the commands read with, in the role."""
        return DynamoDbInbox(self.client, self.table, sleep=lambda _: None)


def template() -> dict[str, Any]:
    stack = Stack(App(), "InboxRepairs")
    inbox = InboxTable(stack, "InboxRepairs", time_to_live=Duration.days(30))
    RemovalPolicies.of(stack).destroy()
    role = iam.Role(stack, "Operator", role_name="operator", assumed_by=iam.AccountPrincipal(ACCOUNT_ID))
    inbox.grant_operator(role)
    inbox.grant_rerun(iam.Role(stack, "Rerun", role_name="rerun", assumed_by=iam.AccountPrincipal(ACCOUNT_ID)))
    CfnOutput(stack, "Name", value=inbox.table.table_name)
    found = dict(Template.from_stack(stack).to_json())
    found.pop("Parameters", None)  # the CDK's version of the bootstrap, and the rule that reads it
    found.pop("Rules", None)
    return found


@pytest.fixture(scope="module")
def looked() -> Iterator[Looked]:
    """Deployed where IAM is enforced, with a row in every state."""
    with EmbeddedAws(enforce_iam=True) as aws:
        aws.cloudformation.create_stack(
            StackName="inbox", TemplateBody=json.dumps(template()), Capabilities=["CAPABILITY_NAMED_IAM"]
        )

        def created() -> str | None:
            (stack,) = aws.cloudformation.describe_stacks(StackName="inbox")["Stacks"]
            return stack["Outputs"][0]["OutputValue"] if stack["StackStatus"] == "CREATE_COMPLETE" else None

        table = wait_until(created, what="the stack")
        for state in ("COMPLETED", "FAILED", "DEAD_LETTERED"):
            row = row_of(state, key=f"{CONSUMER}#t-1#{state}", consumer=CONSUMER)
            aws.dynamodb.put_item(TableName=table, Item=to_dynamodb(inbox_item(row)))
        yield Looked(aws, table, "operator")


def test_operator_grant_allows_reading_inbox_rows(looked: Looked) -> None:
    key = f"{CONSUMER}#t-1#COMPLETED"
    assert looked.reader.rows([key]).keys() == {key}
    assert sorted(row.state for row in looked.reader.open_rows(CONSUMER)) == ["DEAD_LETTERED", "FAILED"]
    assert looked.client.get_item(TableName=looked.table, Key={"pk": {"S": key}})["Item"]


def test_rerun_grant_allows_finding_and_reopening_completed_rows(looked: Looked) -> None:
    row = row_of("COMPLETED", key=f"orders#t-1#{'1' * 32}", consumer="orders")
    looked.aws.dynamodb.put_item(TableName=looked.table, Item=to_dynamodb(inbox_item(row)))
    allowed = Looked(looked.aws, looked.table, "rerun").reader
    assert list(allowed.completed_rows("orders", after=0.0, before=row.updated_at + 1)) == [row]
    InboxRepairs(allowed, consumer="orders", ttl_seconds=86_400).rerun(row)
    assert [one.last_code for one in allowed.open_rows("orders")] == [RERUN]


def test_a_role_with_permission_to_rerun_events_can_replace_a_payload(looked: Looked) -> None:
    row = row_of("DEAD_LETTERED", key="files#t-1#1", consumer="files")
    looked.aws.dynamodb.put_item(TableName=looked.table, Item=to_dynamodb(inbox_item(row)))
    with pytest.raises(ClaimCheckError, match="AccessDenied"):
        InboxRepairs(looked.reader, consumer="files", ttl_seconds=86_400).record_replaced(row)
    allowed = Looked(looked.aws, looked.table, "rerun").reader
    inbox = InboxRepairs(allowed, consumer="files", ttl_seconds=86_400)
    corrected = Fakes().envelope()
    inbox.record_replaced(row)
    inbox.replace_payload(row, corrected, exists=True)
    assert allowed.rows([row.key])[row.key].event_fingerprint == corrected.fingerprint


def rows_by_key(looked: Looked) -> object:
    return looked.reader.rows([f"{CONSUMER}#t-1#FAILED"])


def open_rows(looked: Looked) -> object:
    return list(looked.reader.open_rows(CONSUMER))


@pytest.mark.parametrize(
    "action,call",
    [("dynamodb:BatchGetItem", rows_by_key), ("dynamodb:Query", open_rows)],
    ids=["BatchGetItem", "Query"],
)
def test_inbox_read_is_denied_when_its_dynamodb_action_is_removed_from_the_policy(
    looked: Looked, action: str, call: Callable[[Looked], object]
) -> None:
    role = looked.aws.iam
    (name,) = role.list_role_policies(RoleName=looked.role)["PolicyNames"]
    before = role.get_role_policy(RoleName=looked.role, PolicyName=name)["PolicyDocument"]
    put = {"RoleName": looked.role, "PolicyName": name}
    role.put_role_policy(**put, PolicyDocument=json.dumps(without(before, action)))
    try:
        with pytest.raises(ReadRefused, match="AccessDenied"):
            call(looked)
    finally:
        role.put_role_policy(**put, PolicyDocument=json.dumps(before))
    assert call(looked)


def without(policy: dict[str, Any], action: str) -> dict[str, Any]:
    statements = []
    for statement in policy["Statement"]:
        actions = statement["Action"] if isinstance(statement["Action"], list) else [statement["Action"]]
        if kept := [one for one in actions if one != action]:
            statements.append({**statement, "Action": kept})
    assert json.dumps(statements) != json.dumps(policy["Statement"])
    return {**policy, "Statement": statements}


def test_the_operator_role_cannot_scan_query_or_modify_the_inbox_table(looked: Looked) -> None:
    key, item = {"pk": {"S": f"{CONSUMER}#t-1#FAILED"}}, {"pk": {"S": "new"}}
    client, table = looked.client, looked.table
    values = {":key": key["pk"]}
    calls: dict[str, Callable[[], object]] = {
        "scan": lambda: client.scan(TableName=table),
        "scan of the index": lambda: client.scan(TableName=table, IndexName=OPEN_INDEX),
        "query of the table": lambda: client.query(
            TableName=table, KeyConditionExpression="pk = :key", ExpressionAttributeValues=values
        ),
        "put": lambda: client.put_item(TableName=table, Item=item),
        "update": lambda: client.update_item(TableName=table, Key=key),
        "delete": lambda: client.delete_item(TableName=table, Key=key),
        "write in a batch": lambda: client.batch_write_item(RequestItems={table: [{"DeleteRequest": {"Key": key}}]}),
        "write in a transaction": lambda: client.transact_write_items(
            TransactItems=[{"Delete": {"TableName": table, "Key": key}}]
        ),
        "delete of the table": lambda: client.delete_table(TableName=table),
    }
    assert {name: refused(call) for name, call in calls.items()} == dict.fromkeys(calls, True)


def refused(call: Callable[[], object]) -> bool:
    try:
        call()
    except ClientError as error:
        return error.response["Error"]["Code"] in DENIED
    return False
