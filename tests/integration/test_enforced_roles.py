"""With IAM enforced, the application works, and its roles have exactly the permissions that they need.

The tests remove permissions from the roles one at a time, and check that the case that needs each one then fails. They
also try calls that each role must be denied. ``enforced_roles.md``, beside this file, lists the roles and the cases.
"""

import importlib.util
import json
import re
import sys
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import pytest

from claim_check.aws.tenants import tenant_objects
from claim_check.errors import AccessDenied, ReadRefused
from claim_check.spec.object_keys import tenant_prefix
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT
from tests.integration import enforced, enforced_archive, enforced_ingest, enforced_outbox, enforced_reconciler
from tests.integration.enforced import Function
from tests.integration.enforced_denials import Caller, Calls, is_denied, key_of, put_objects_to_read
from tests.support.cloudformation import DeployedStack
from tests.support.demo_code import (
    WALLET_TABLE,
    Documents,
    Evidence,
    Ingest,
    Scenario,
    Wallet,
    find_deployment,
    find_documents,
    find_ingests,
)
from tests.support.deployed import deploy
from tests.support.effort import sampled
from tests.support.pages import run_app
from tests.support.programs import needs
from tests.support.templates import flags

pytestmark = [pytest.mark.integration, needs("openssl")]

ROOT: Final = Path(__file__).parents[2]
PAGE: Final = Path(__file__).with_name("enforced_roles.md")
FUNCTIONS: Final = re.findall(r"^### (\w+: \w+)$", PAGE.read_text(encoding="utf-8"), re.MULTILINE)
"""All functions, as the page names them; another test holds the page to the templates."""

CASES: Final = {
    **enforced.CASES,
    "sample": enforced_archive.sample,
    "archive": enforced_archive.archive,
    "archive again": enforced_archive.archive_again,
    "count stuck work": enforced_archive.count_stuck_work,
    "place": enforced_outbox.place,
    "place again": enforced_outbox.place_again,
    "relay": enforced_outbox.relay,
    "relay past a discarded row": enforced_outbox.relay_past_a_discarded_row,
    "reconcile": enforced_reconciler.reconcile,
    "delete completed payloads": enforced_reconciler.delete_completed,
    **enforced_ingest.CASES,
}
"""The cases of the page, by name."""


@pytest.fixture(scope="module")
def roles() -> ModuleType:
    """The generator of the page about roles, as a module."""
    spec = importlib.util.spec_from_file_location("generate_roles", ROOT / "docs" / "generate_roles.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module
    spec.loader.exec_module(module)
    return module


@pytest.fixture(scope="module")
def narrow(roles: ModuleType, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("narrow")
    run_app(roles.APPS[1], folder, flags() | LOCAL_CONTEXT)
    return folder


@pytest.fixture(scope="module")
def templates(roles: ModuleType, assembly: Path, narrow: Path) -> dict[str, Any]:
    """All templates, by the name of their stack."""
    found: dict[str, Any] = roles.templates_of(assembly, narrow)
    return found


@pytest.fixture(scope="module")
def aws() -> Iterator[EmbeddedAws]:
    """An emulator that enforces IAM."""
    with EmbeddedAws(enforce_iam=True) as enforcing:
        yield enforcing


@pytest.fixture(scope="module")
def stacks(aws: EmbeddedAws, assembly: Path, narrow: Path) -> dict[str, DeployedStack]:
    """Everything, deployed: the stacks by the name of their template."""
    deployed = deploy(aws, assembly) | deploy(aws, narrow)
    manifests = (json.loads((folder / "manifest.json").read_text(encoding="utf-8")) for folder in (assembly, narrow))
    return {
        name: deployed[artifact["properties"].get("stackName", name)]
        for manifest in manifests
        for name, artifact in manifest["artifacts"].items()
        if artifact["type"] == "aws:cloudformation:stack"
    }


@pytest.fixture(scope="module")
def scenarios(aws: EmbeddedAws, stacks: dict[str, DeployedStack]) -> dict[str, Scenario]:
    """What ``make run-enforced`` does, once. Afterwards only the tests invoke functions."""
    outputs = [stack.outputs for stack in stacks.values()]
    found: list[Scenario] = [
        Documents(find_documents(aws, outputs)),
        Wallet(find_deployment(aws, outputs, table=WALLET_TABLE)),
        Ingest(find_ingests(aws, outputs)),
        Evidence(aws, outputs),
    ]
    with ThreadPoolExecutor() as pool:
        list(pool.map(Scenario.execute, found))
    for mapping in aws.lambda_.list_event_source_mappings()["EventSourceMappings"]:
        aws.lambda_.update_event_source_mapping(UUID=mapping["UUID"], Enabled=False)
    events = aws.client("events")
    for rule in events.list_rules()["Rules"]:
        events.disable_rule(Name=rule["Name"])
    return {one.title: one for one in found}


@pytest.fixture(scope="module")
def functions(
    aws: EmbeddedAws,
    roles: ModuleType,
    stacks: dict[str, DeployedStack],
    templates: dict[str, Any],
    scenarios: dict[str, Scenario],
) -> dict[str, Function]:
    """All functions, by their name on the page."""
    assert scenarios
    layer = enforced.surviving_layer(aws)
    return {
        right.label: Function.find(
            aws, stacks[right.stack], stack=right.stack, kind=right.kind, function=right.function, layer=layer
        )
        for stack, template in templates.items()
        for right in roles.rights(stack, template)
    }


# --- It works -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("title", ["Documents", "Wallet", "Ingest", "Evidence"])
def test_application_works_with_iam_enforced(scenarios: dict[str, Scenario], title: str) -> None:
    assert scenarios[title].problems == []


def test_the_documents_demo_sends_every_kind_of_document_with_iam_enforced(scenarios: dict[str, Scenario]) -> None:
    names = {row.name for row in scenarios["Documents"].rows}
    assert len(names) == 14 + ("Extended Client" in names)  # sent where Amazon's client is installed


@pytest.mark.usefixtures("stacks")
def test_dashboards_are_deployed_with_references_resolved(aws: EmbeddedAws) -> None:
    """Each with the body of its template, references resolved."""
    cloudwatch = aws.cloudwatch
    names = [one["DashboardName"] for one in cloudwatch.list_dashboards()["DashboardEntries"]]
    assert len(names) >= 2
    for name in names:
        body = json.loads(cloudwatch.get_dashboard(DashboardName=name)["DashboardBody"])
        widgets = body["widgets"]
        assert len(widgets) >= 10
        assert "Fn::" not in json.dumps(body)
        arns = [arn for one in widgets if one["type"] == "alarm" for arn in one["properties"]["alarms"]]
        assert arns
        assert all(arn.startswith("arn:aws:cloudwatch:") for arn in arns)


# --- It needs every right -------------------------------------------------------------------------------------------


def test_generated_roles_page_is_up_to_date(roles: ModuleType, templates: dict[str, Any]) -> None:
    """Fix: python docs/generate_roles.py."""
    assert roles.PAGE.read_text(encoding="utf-8") == roles.page(templates)
    assert PAGE.read_text(encoding="utf-8") == roles.tests_page(templates)


def test_roles_page_covers_every_use_case_and_function(roles: ModuleType, functions: dict[str, Function]) -> None:
    assert set(re.findall(r"^\| \*(.+?)\* \|", PAGE.read_text(encoding="utf-8"), re.MULTILINE)) == set(CASES)
    assert set(roles.NEEDS.values()) == set(CASES)
    assert set(functions) == set(FUNCTIONS)


def test_permissions_documented_as_necessary_match_the_permissions_that_roles_are_granted(
    roles: ModuleType, templates: dict[str, Any]
) -> None:
    every = [right for stack, template in templates.items() for right in roles.rights(stack, template)]
    assert {(one.kind, one.target, one.action) for one in every if one.case} == set(roles.NEEDS)
    with_get = [right for right in every if right.unseen == "reads in the transaction"]
    assert {(right.stack, right.action) for right in with_get} == roles.WITH_GET
    assert {(one.target, one.action) for one in every if one.unseen and one not in with_get} == set(roles.UNSEEN)


def test_generating_the_iam_documentation_fails_when_a_permission_has_no_explanation(
    roles: ModuleType, templates: dict[str, Any]
) -> None:
    with pytest.raises(ValueError, match="consumer: dynamodb:Scan on inbox"):
        roles.page({"Documents": _scanning(templates["Documents"])})


def _scanning(value: Any) -> Any:
    """A template that lets the consumer scan the inbox, too."""
    if isinstance(value, list):
        return [*map(_scanning, value), "dynamodb:Scan"] if "dynamodb:UpdateItem" in value else [*map(_scanning, value)]
    return {name: _scanning(part) for name, part in value.items()} if isinstance(value, dict) else value


@pytest.fixture(scope="module")
def not_needed(roles: ModuleType, templates: dict[str, Any], functions: dict[str, Function]) -> dict[str, list[str]]:
    """Rights without which their case passes, by function; the stacks side by side, since they share nothing."""

    def of_stack(stack: str) -> dict[str, list[str]]:
        rights = [right for right in roles.rights(stack, templates[stack]) if right.case]
        found = {}
        for label in dict.fromkeys(right.label for right in rights):
            try:
                found[label] = _not_needed(functions[label], [right for right in rights if right.label == label])
            except Exception as error:  # noqa: BLE001 - the test of this function shows it
                found[label] = [f"with all rights: {error!r}"]
        return found

    with ThreadPoolExecutor() as pool:
        return {label: found for one in pool.map(of_stack, templates) for label, found in one.items()}


def _not_needed(function: Function, rights: list[Any]) -> list[str]:
    """Take rights away, one at a time, and try their case, which must pass before and afterwards."""
    found, before = [], function.policies()
    taken = sampled(sorted(rights, key=lambda one: one.case), every=3)
    for name in dict.fromkeys(right.case for right in rights):  # by case: one with other settings needs a cold start
        case, of_case = CASES[name], [right for right in taken if right.case == name]
        case(function)
        for right in of_case:
            with function.without(right.policy, right.statement, right.action, right.place):
                if _passes(case, function):
                    found.append(f"{right.action} on {right.resource}: {name}")
        if of_case:
            case(function)
    assert function.policies() == before
    return found


@pytest.mark.parametrize("label", FUNCTIONS)
def test_removing_a_permission_from_a_function_makes_a_scenario_fail(
    not_needed: dict[str, list[str]], label: str
) -> None:
    assert not_needed[label] == []


def _passes(case: Callable[[Function], None], function: Function) -> bool:
    try:
        case(function)
    except Exception:  # noqa: BLE001 - however it fails: nothing else was changed
        return False
    return True


# --- It has no other ------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def root(aws: EmbeddedAws, functions: dict[str, Function]) -> Caller:
    """The account's root, and something to read wherever a function should not."""
    put_objects_to_read(aws, {label: one for label, one in functions.items() if one.stack != enforced_ingest.STACK})
    enforced_ingest.put_objects_to_read(aws, functions)
    return Caller(aws.session)


def calls_of(functions: dict[str, Function], label: str) -> Calls:
    own = functions[label]
    if own.stack == enforced_ingest.STACK:
        return enforced_ingest.calls_of(functions, own)
    consumers = [one for one in functions.values() if one.kind == "consumer"]
    kinds = {
        "dead_letters": enforced_archive.ArchiveCalls,
        "orders": enforced_outbox.StagingCalls,
        "outbox_relay": enforced_outbox.RelayCalls,
        "outbox_sweep": enforced_outbox.RelayCalls,
        "reconciler": enforced_reconciler.ReconcilerCalls,
    }

    def is_its_own(one: Function) -> bool:
        if own.kind == "reconciler":
            return one.bucket == own.bucket
        return own.queue_url == (one.consumer.dlq_url if own.kind == "dead_letters" else one.queue_url)

    (consumer,) = filter(is_its_own, consumers)
    return kinds.get(own.kind, Calls)(
        own=own,
        consumer=consumer,
        other=next(one for one in consumers if one.bucket != own.bucket),
        siblings=[one for one in consumers if one.bucket == own.bucket and one is not consumer],
        narrow=own.stack == "Narrow" and own.kind != "uploads",
    )


@pytest.mark.parametrize("label", FUNCTIONS)
def test_function_is_denied_actions_outside_its_grants(
    functions: dict[str, Function], root: Caller, label: str
) -> None:
    calls = calls_of(functions, label)
    caller = Caller(functions[label].session)
    assert {name: is_denied(call, caller) for name, call in calls.allowed().items()} == dict.fromkeys(
        calls.allowed(), False
    )
    denied = calls.denied()
    assert len(denied) > 50
    # The sample has each call that no earlier function makes, and a part of the others that shifts with the function.
    earlier = FUNCTIONS[: FUNCTIONS.index(label)]
    new = denied.keys() - {name for one in earlier for name in calls_of(functions, one).denied()}
    names = deque(denied)
    names.rotate(len(earlier))
    of_role, of_root = (new.union(sampled(list(names), every=every)) for every in (3, 12))
    assert [name for name, call in denied.items() if name in of_role and not is_denied(call, caller)] == []
    assert [name for name, call in denied.items() if name in of_root and is_denied(call, root)] == []


def test_not_even_root_can_overwrite_a_payload(functions: dict[str, Function], root: Caller) -> None:
    producer = functions["Documents: Producer"]
    key = key_of(event_type=producer.event_type)
    assert is_denied(lambda it: it.s3.put_object(Bucket=producer.bucket, Key=key, Body=b"other"), root)


# --- Tenants that are isolated --------------------------------------------------------------------------------------

ISOLATED: Final = "Narrow: IsolatedConsumer"


@pytest.mark.usefixtures("root")
def test_payloads_are_read_with_tenant_scoped_credentials(functions: dict[str, Function]) -> None:
    """The function itself can read no payload at all, as the test above shows."""
    own, tenants = functions[ISOLATED], (enforced.TENANT, "tenant-2")
    assert own.consumer.payload_role
    objects_of = tenant_objects(own.clients, role=own.consumer.payload_role, bucket=own.bucket)
    for mine, other in (tenants, tenants[::-1]):
        objects = objects_of(mine)
        objects.open(bucket=own.bucket, key=key_of(tenant=mine, event_type=own.event_type)).body.close()
        assert any(objects.pages(bucket=own.bucket, prefix=tenant_prefix(mine)))
        with pytest.raises(AccessDenied):
            objects.open(bucket=own.bucket, key=key_of(tenant=other, event_type=own.event_type))
        with pytest.raises(ReadRefused):
            next(objects.pages(bucket=own.bucket, prefix=tenant_prefix(other)))


@pytest.mark.parametrize("path", ["/", "/team/"])
def test_payload_role_denies_a_role_that_is_not_a_consumer(
    aws: EmbeddedAws, functions: dict[str, Function], path: str
) -> None:
    """Its own policy allows the call, so only the trust policy stands in the way."""
    payload_role, name = functions[ISOLATED].consumer.payload_role, f"bystander{path.replace('/', '-')}"
    assert payload_role
    iam, assume = aws.client("iam"), {"Effect": "Allow", "Action": "sts:AssumeRole"}

    def policy(**statement: Any) -> str:
        return json.dumps({"Version": "2012-10-17", "Statement": [assume | statement]})

    trusts_lambda = policy(Principal={"Service": "lambda.amazonaws.com"})
    arn = iam.create_role(RoleName=name, Path=path, AssumeRolePolicyDocument=trusts_lambda)["Role"]["Arn"]
    iam.put_role_policy(RoleName=name, PolicyName="assume", PolicyDocument=policy(Resource="*"))
    trusts_it = policy(Principal={"AWS": arn.split(":")[4]}, Condition={"ArnLike": {"aws:PrincipalArn": arn}})
    its_own = iam.create_role(RoleName=f"for-{name}", AssumeRolePolicyDocument=trusts_it)["Role"]["Arn"]
    caller = Caller(aws.session_as(name))
    assert not is_denied(lambda it: it.sts.assume_role(RoleArn=its_own, RoleSessionName="test"), caller)
    assert is_denied(lambda it: it.sts.assume_role(RoleArn=payload_role, RoleSessionName="test"), caller)


def test_claim_for_another_tenants_payload_is_dead_lettered(functions: dict[str, Function]) -> None:
    own, message_id = functions[ISOLATED], "of-another-tenant"
    assert own.consumer.dlq_url
    own.aws.sqs.purge_queue(QueueUrl=own.consumer.dlq_url)
    body = enforced.envelope_of(own, message_id, enforced.claim_of(own, message_id, b"content", "tenant-2"))
    assert enforced.invoke(own, {"Records": [enforced.record_of(own, body)]})["batchItemFailures"] == []
    (copy,) = own.aws.sqs.receive_message(QueueUrl=own.consumer.dlq_url, MessageAttributeNames=["All"])["Messages"]
    assert json.loads(copy["MessageAttributes"]["deadLettered"]["StringValue"])["errorCode"] == "UntrustedReference"
