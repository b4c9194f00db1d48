"""The lowest versions that `pyproject.toml` allows, with the urllib3 1.26 that Lambda has shipped."""

import json
import os
import re
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest
from constructs import Construct

import claim_check_cdk
from tests.support import every_construct
from tests.support.unlocked_packages import EXCLUDE_NEWER

ROOT = Path(__file__).parents[3]
OLD_PACKAGES = ("pydantic>=2.14", "urllib3>=1.26.19,<2")
TEST_TOOLS = ("hypothesis", "pytest", "pytest-timeout", "sqlalchemy", "trustme")
APPS = ("ops/claim_check_ops/project", "docs/examples/company", "docs/examples/ingest", "docs/examples/outbox")
ACCOUNT = {"CDK_DEFAULT_ACCOUNT": "000000000000", "CDK_DEFAULT_REGION": "us-east-1"}
LIBRARY_TESTS = (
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
    "payloads/test_parsing.py",
    "rows/test_pydantic_models.py",
    "serialization/test_lost_values.py",
    "webhooks/test_bypassed_address_check.py",
    "webhooks/test_https.py",
    "aws/test_powertools.py",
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
    """The interpreter of an environment that has the lowest versions with wheels for this Python."""
    folder = tmp_path_factory.mktemp("lowest") / "venv"
    uv = (sys.executable, "-m", "uv")
    run(*uv, "venv", "--no-project", "--python", sys.executable, folder)
    declared = ("-r", "pyproject.toml", "--extra", "cli", "--group", "app")
    lowest = ("--resolution", "lowest-direct", "--only-binary", ":all:", *declared, *OLD_PACKAGES)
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


def test_the_app_has_every_construct_and_an_overflow_policy(locked):
    exported = (getattr(claim_check_cdk, name) for name in claim_check_cdk.__all__)
    found = locked.node.find_all()
    missing = [
        kind for kind in exported if issubclass(kind, Construct) and not any(isinstance(one, kind) for one in found)
    ]
    assert missing == []
    assert "OverflowPolicy1" in {construct.node.id for construct in found}


def test_the_logical_ids_are_the_same_as_with_the_locked_cdk(lowest, locked):
    assert resources_in(lowest / "make_app").keys() == resources_in(locked.outdir).keys()


def test_boto3_has_the_lowest_version_that_is_allowed(python):
    """Lambda supplies its own boto3, which is often older than the locked one."""
    (floor,) = set(re.findall(r'"boto3>=([\d.]+)"', (ROOT / "pyproject.toml").read_text()))
    assert run(python, "-c", "import boto3; print(boto3.__version__)") == f"{floor}.0\n"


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
