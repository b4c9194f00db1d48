"""The lowest versions that `pyproject.toml` allows, with cdk-nag 2 and the urllib3 1.26 that Lambda has shipped."""

import json
import os
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest
from constructs import Construct

import claim_check_cdk
from tests.support import every_construct
from tests.support.make import make
from tests.support.unlocked_packages import EXCLUDE_NEWER

ROOT = Path(__file__).parents[3]
# Naming jsii gets the lowest one that the CDK allows, as in an app that was locked back then.
OLD_PACKAGES = ("cdk-nag>=2.37,<3", "jsii>=1.113", "pydantic>=2.7", "urllib3>=1.26.19,<2")
TEST_TOOLS = ("hypothesis", "pytest", "pytest-timeout", "sqlalchemy", "trustme")
APPS = ("ops/claim_check_ops/project", "docs/examples/company", "docs/examples/ingest", "docs/examples/outbox")
ACCOUNT = {"CDK_DEFAULT_ACCOUNT": "000000000000", "CDK_DEFAULT_REGION": "us-east-1"}
# These depend on the newest runtimes that a CDK knows, or on the defaults of its own constructs.
VERSION_DEPENDENT = {
    "AWS::ECS::Service",
    "AWS::Lambda::Function",
    "AWS::Lambda::LayerVersion",
    "AWS::Lambda::Version",
    "Custom::S3BucketNotifications",
    "Custom::Trigger",
}
LIBRARY_TESTS = (
    "private_apis/test_ca_bundle.py",
    "aws/test_requests.py",
    "dynamodb/test_client.py",
    "aws/test_forks.py",
    "ingest/test_table.py",
    "aws/test_s3.py",
    "aws/test_s3_uploads.py",
    "aws/test_sqs.py",
    "aws/test_tenants.py",
    "payloads/test_checksums.py",
    "payloads/test_decompression.py",
    "payloads/test_lost_values.py",
    "payloads/test_parsing.py",
    "rows/test_pydantic_models.py",
    "webhooks/test_bypassed_address_check.py",
    "webhooks/test_https.py",
    "aws/test_powertools.py",  # last, because an old Powertools leaves a filter on the log handler of pytest
)
# These exercise the parts of psycopg that the library overrides.
POSTGRES_TESTS = (
    "test_sql_connection_blocks.py",
    "test_sql_resets.py",
    "test_sql_special_statements.py",
)

pytestmark = pytest.mark.slow


def run(*command, **variables):
    sources = os.pathsep.join(str(ROOT / name) for name in ("constructs", "lambda_src", "ops", "."))
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    environment = inherited | {"PYTHONPATH": sources} | variables
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """The interpreter of an environment that has the lowest versions, which have no wheels for a recent Python."""
    folder = tmp_path_factory.mktemp("lowest") / "venv"
    uv = (sys.executable, "-m", "uv")
    make(".build/venv-oldest/.created")
    run(*uv, "venv", "--no-project", "--python", ROOT / ".build/venv-oldest/bin/python", folder)
    lowest = ("--resolution", "lowest-direct", "-r", "pyproject.toml", "--extra", "cli", *OLD_PACKAGES)
    tools = (f"{name}=={version(name)}" for name in TEST_TOOLS)
    run(*uv, "pip", "install", *EXCLUDE_NEWER, "--python", folder, *lowest, *tools)
    return folder / "bin" / "python"


@pytest.fixture(scope="module")
def lowest(python, tmp_path_factory):
    """The folder of the assemblies that the lowest CDK synthesizes."""
    output = tmp_path_factory.mktemp("assemblies")
    run(python, "-m", every_construct.__name__, output, *(ROOT / name / "app.py" for name in APPS), **ACCOUNT)
    return output


@pytest.fixture(scope="module")
def locked(tmp_path_factory):
    """The same app, synthesized with the locked CDK."""
    app = every_construct.make_app(tmp_path_factory.mktemp("locked"))
    app.synth()
    return app


def resources_in(assembly):
    return {
        f"{path.name.partition('.')[0]}/{logical_id}": resource
        for path in Path(assembly).glob("*.template.json")
        for logical_id, resource in json.loads(path.read_text())["Resources"].items()
    }


def comparable_resources_in(assembly):
    """Leave out metadata, and the policy of the CDK's own notifications handler, which later versions narrowed."""
    return {
        name: resource | {"Metadata": None}
        for name, resource in resources_in(assembly).items()
        if resource["Type"] not in VERSION_DEPENDENT and "NotificationsHandler" not in name
    }


def messages_in(assembly):
    """The construct path and the text of each error and warning."""
    artifacts = json.loads((assembly / "manifest.json").read_text())["artifacts"].values()
    return {
        (path.removeprefix("/"), entry["data"])
        for artifact in artifacts
        for path, entries in artifact.get("metadata", {}).items()
        for entry in entries
        if entry["type"] in {"aws:cdk:error", "aws:cdk:warning"}
    }


def findings_in(assembly):
    """The construct path and the rule of each message from cdk-nag."""
    prefixes = ("AwsSolutions-", "Serverless-", "CdkNag")
    return {(path, text.partition(": ")[0]) for path, text in messages_in(assembly) if text.startswith(prefixes)}


def test_the_app_has_every_construct_and_an_overflow_policy(locked):
    exported = (getattr(claim_check_cdk, name) for name in claim_check_cdk.__all__)
    found = locked.node.find_all()
    missing = [
        kind for kind in exported if issubclass(kind, Construct) and not any(isinstance(one, kind) for one in found)
    ]
    assert missing == []
    assert "OverflowPolicy1" in {construct.node.id for construct in found}


def test_cdk_nag_2_reports_only_what_the_app_creates_itself(lowest):
    assert findings_in(lowest / "make_app") == {
        ("Files/Drops/Resource", "AwsSolutions-S1"),
        ("Network/Cluster/Resource", "AwsSolutions-ECS4"),
        ("Storage/Named/Resource", "AwsSolutions-S1"),
    }


def test_suppressions_add_to_those_of_the_app_and_hide_none_of_its_findings(lowest):
    assert findings_in(lowest / "make_app_with_suppressions") == {
        ("Shop/Payloads/Bucket/Resource", "AwsSolutions-S1"),
        ("Shop/Role/DefaultPolicy/Resource", "AwsSolutions-IAM5[Resource::arn:aws:s3:::unsuppressed/*]"),
        ("Shop/Other/DefaultPolicy/Resource", "AwsSolutions-IAM5[Resource::<PayloadsBucket1715615A.Arn>/payloads/*]"),
    }


def test_policies_lifecycle_rules_alarms_and_logical_ids_are_the_same_as_with_the_locked_cdk(lowest, locked):
    old = comparable_resources_in(lowest / "make_app")
    assert old == comparable_resources_in(locked.outdir)
    expected = {"AWS::IAM::Policy", "AWS::S3::Bucket", "AWS::CloudWatch::Alarm", "Custom::S3AutoDeleteObjects"}
    assert expected <= {resource["Type"] for resource in old.values()}


def test_the_constructs_warn_of_the_same_things_as_with_the_locked_cdk(lowest, locked):
    old = {message for message in messages_in(lowest / "make_app") if "[ack: claim-check:" in message[1]}
    nodes = [construct.node for construct in locked.node.find_all()]
    warnings = [(node.path, entry.data) for node in nodes for entry in node.metadata if entry.type == "aws:cdk:warning"]
    assert old
    assert old == {message for message in warnings if "[ack: claim-check:" in message[1]}


def test_a_table_v2_keeps_our_index_and_later_ones(lowest):
    (table,) = (one for one in resources_in(lowest / "make_app").values() if one["Type"].endswith("::GlobalTable"))
    names = [index["IndexName"] for index in table["Properties"]["GlobalSecondaryIndexes"]]
    assert names == ["earlier", "open", "later"]


def test_the_examples_synthesize(lowest):
    for name in APPS:
        assert "AWS::Lambda::Function" in {one["Type"] for one in resources_in(lowest / Path(name).name).values()}


@pytest.mark.parametrize(
    "folder, names", [("unit", LIBRARY_TESTS), ("stores", POSTGRES_TESTS)], ids=["runtime", "postgres"]
)
def test_the_library_passes_its_tests(python, folder, names):
    options = ("-p", "no:cacheprovider", "-o", "filterwarnings=")  # old versions have warnings of their own
    run(python, "-m", "pytest", *options, *(f"tests/{folder}/{name}" for name in names))
