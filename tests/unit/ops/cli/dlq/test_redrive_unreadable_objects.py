"""A redrive holds back a message whose object is archived, has a disabled KMS key, or is denied to the consumer."""

import json
from dataclasses import replace
from types import SimpleNamespace

import boto3
import pytest
from botocore.exceptions import ClientError
from botocore.stub import ANY, Stubber

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients
from claim_check.errors import AccessDenied, Unavailable
from claim_check.messages.payload_kinds import Claim
from claim_check.settings import IngestSettings
from claim_check_ops.operations.dlq.ingests import NoRows
from claim_check_ops.operations.dlq.planner import RedrivePlanner
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.shell import aws
from tests.support.dlq_world import DlqWorld
from tests.support.fakes.ingest import FakeBucket
from tests.support.harness import BUCKET
from tests.support.ingest_world import SETTINGS


def set_archived(world, sent, *, is_archived=True):
    versions = world.objects.objects[BUCKET, sent.envelope.payload.key]
    versions[-1] = replace(versions[-1], info=replace(versions[-1].info, is_archived=is_archived))


def plan(dlq):
    return RedrivePlanner(dlq, to="documents").plan(dlq.sample().messages)


def test_an_archived_payload_is_redriven_only_after_its_restore():
    world = DlqWorld()
    archived, other = world.dead(2)
    set_archived(world, archived)
    (stayed,) = world.redrive_with().stayed
    assert (stayed.code, "restore-object" in stayed.text) == ("PayloadArchived", True)
    assert (world.effects(archived), world.effects(other)) == (0, 1)
    set_archived(world, archived, is_archived=False)
    assert world.redrive_with().succeeded
    assert (world.effects(archived), world.dead_ids()) == (1, [])


def test_the_rest_of_a_fifo_group_waits_for_the_restore():
    world = DlqWorld(fifo=True)
    first, second = world.dead(2)
    set_archived(world, first)
    assert [stayed.code for stayed in world.redrive_with().stayed] == ["PayloadArchived", "GroupWaits"]
    assert world.effects(second) == 0


def test_a_consumer_that_reads_no_payloads_is_sent_an_archived_one():
    world = DlqWorld()
    set_archived(world, *world.dead())
    dlq = world.dlq()
    (step,) = plan(replace(dlq, settings=replace(dlq.settings, payload_access="none")))
    assert step.action == "send"


def test_a_disabled_key_holds_a_message_back_even_if_the_consumers_role_may_read_the_payload():
    world = DlqWorld()
    world.dead()

    def fail_with(code):
        def request(**_):
            raise ClientError({"Error": {"Code": code}}, "request")

        return request

    s3 = SimpleNamespace(head_object=fail_with("400"), get_object=fail_with("KMS.DisabledException"))
    dlq = replace(world.dlq(), objects=S3ObjectStore(s3), role=SimpleNamespace(may_read=lambda _: True))
    (step,) = plan(replace(dlq, settings=replace(dlq.settings, payload_access="none")))
    assert step.action == "send"
    (step,) = plan(dlq)
    assert (step.action, step.code, "enable the key" in step.text) == ("stay", "AccessDenied", True)


class Ingest:
    """An ingest with one dead-lettered notification, about an archived object."""

    def __init__(self, *, versioned=True):
        self.world = DlqWorld()
        self.bucket = FakeBucket(self.world.clock, versioned=versioned, archived={"a.csv"})
        self.world.put_dead(json.dumps({"Records": [self.bucket.put("a.csv", b"one")]}))

    def planned(self, **options):
        settings = IngestSettings(**SETTINGS, apply_put="", apply_delete="", **options)
        (step,) = plan(replace(self.world.dlq(), ingest=settings, inbox=NoRows(), objects=self.bucket))
        return step.action, step.code


def test_a_notification_stays_until_its_object_is_restored_unless_the_ingest_reads_no_content():
    ingest = Ingest()
    assert ingest.planned() == ("stay", "PayloadArchived")
    assert ingest.planned(payload_access="none") == ("send", "")
    ingest.bucket.archived.clear()
    assert ingest.planned() == ("send", "")


@pytest.mark.parametrize("versioned, planned", [(False, ("send", "")), (True, ("stay", "PayloadArchived"))])
def test_a_notification_about_replaced_content_waits_only_for_its_own_version(versioned, planned):
    ingest = Ingest(versioned=versioned)
    ingest.bucket.put("a.csv", b"two")
    assert ingest.planned() == planned


@pytest.mark.parametrize("error", [AccessDenied("denied"), Unavailable("down")], ids=repr)
def test_notifications_are_redriven_without_access_to_the_bucket(error):
    ingest = Ingest()
    ingest.bucket.faults.fail("head", error)
    assert ingest.planned() == ("send", "")


# --- The consumer's role, if service control policies (SCPs) restrict Regions -----------------------------------------

ROLE = "arn:aws:iam::111122223333:role/consumer"
CLAIM = Claim(bucket="bucket", key="payloads/key", content_type="text/plain", content_length=1, sha256="0" * 64)
IN_REGION = {"ContextKeyName": "aws:RequestedRegion", "ContextKeyValues": ["eu-west-1"], "ContextKeyType": "string"}


@pytest.fixture(scope="module")
def clients():
    return Clients(boto3.Session(region_name="eu-west-1", aws_access_key_id="x", aws_secret_access_key="x"))


@pytest.mark.parametrize(
    "decision, by_organization, may_read, text",
    [
        ("allowed", True, True, "checked with the policies of the consumer's role"),
        ("implicitDeny", True, False, "checked with the policies of the consumer's role"),
        ("implicitDeny", False, None, "service control policy"),
        ("explicitDeny", False, None, "service control policy"),
    ],
)
def test_the_iam_policy_simulation_includes_the_region_and_is_inconclusive_on_an_scp_denial(
    clients, monkeypatch, *, decision, by_organization, may_read, text
):
    monkeypatch.setattr(aws, "shared", lambda: clients)
    result = {
        "EvalActionName": "s3:GetObject",
        "EvalDecision": decision,
        "OrganizationsDecisionDetail": {"AllowedByOrganizations": by_organization},
    }
    request = {"PolicySourceArn": ROLE, "ActionNames": ANY, "ResourceArns": ANY, "ContextEntries": [IN_REGION]}
    role = ConsumerRole(ROLE)
    with Stubber(clients.client("iam")) as iam:
        iam.add_response("simulate_principal_policy", {"EvaluationResults": [result]}, request)
        assert [role.may_read(CLAIM), role.may_read(CLAIM)] == [may_read] * 2
    assert text in str(role)
