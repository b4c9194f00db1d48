"""A lazy import only saves time, so everything must also work when a tool resolves it, or makes it eager."""

import subprocess
import sys
import tomllib
from importlib.metadata import packages_distributions, requires
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

PROJECT = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text(encoding="utf-8"))["project"]

HIDE_PACKAGES = """
import sys
class Hide:
    @staticmethod
    def find_spec(name, *_):
        if name in sys.argv[1:]:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
sys.meta_path.insert(0, Hide)
"""
EAGER = "import sys; sys.set_lazy_imports_filter(lambda importer, *_: not importer.startswith('claim_check'))\n"

INSPECT = """
import inspect, pkgutil, pydoc, sys
def look_at(thing):
    pydoc.text.document(thing)
    for member in [thing, *(member for name, member in inspect.getmembers(thing) if not name.startswith("_"))]:
        if inspect.isfunction(member) or inspect.ismethod(member):
            inspect.signature(member)
    if inspect.isclass(thing) and inspect.isfunction(thing.__init__):
        inspect.signature(thing)
for package in map(pkgutil.resolve_name, PACKAGES.split()):
    look_at(package)
    for name in package.__all__:
        look_at(getattr(package, name))
print("done")
"""
LIBRARY = ("", ".foreign", ".inbox", ".ingest", ".outbox", ".payloads", ".reconciliation", ".testing", ".webhooks")

IMPORT_ALL = """
import importlib, pathlib, typing, claim_check
root = pathlib.Path(claim_check.__file__).parent
for file in sorted(root.rglob("*.py")):
    name = ".".join(file.relative_to(root).with_suffix("").parts).removesuffix("__init__").rstrip(".")
    try:
        module = importlib.import_module(f".{name}", "claim_check")
        [alias.__value__ for alias in vars(module).values() if isinstance(alias, typing.TypeAliasType)]
    except ImportError as error:
        print("sql.*" if name.startswith("sql.") and name != "sql.transaction" else name)
"""
OF_OPTIONAL_PACKAGES = {
    "payloads.model_parsing",
    "private_apis.psycopg_statements",
    "rows.pydantic_models",
    "serialization.lost_values",
    "sql.*",
    "telemetry.tracing",
    "testing.sql_outbox",
}
"""The modules that need psycopg, pydantic, or OpenTelemetry. Import them inside a function, and never lazily."""


def needed_by(requirements):
    """The names of these distributions, and of those that they need without any extra."""
    for requirement in map(Requirement, requirements):
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            yield canonicalize_name(requirement.name)
            yield from needed_by(requires(requirement.name) or ())


@pytest.fixture(scope="module")
def not_in_the_runtime_extra():
    installed = {*needed_by(PROJECT["optional-dependencies"]["runtime"]), PROJECT["name"]}
    owners = packages_distributions()
    hidden = [package for package in owners if installed.isdisjoint(map(canonicalize_name, owners[package]))]
    assert {"psycopg", "pydantic", "aws_cdk"} <= set(hidden)
    return hidden


def printed_by(program, hidden=()):
    command = [sys.executable, "-c", HIDE_PACKAGES + program, *hidden]
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def test_everything_public_can_be_inspected_with_only_the_runtime_extra(not_in_the_runtime_extra):
    packages = " ".join(f"claim_check{name}" for name in LIBRARY)
    assert printed_by(f"PACKAGES = {packages!r}\n{INSPECT}", not_in_the_runtime_extra) == ["done"]


@pytest.mark.slow
@pytest.mark.parametrize("package", ["claim_check.sql", "claim_check_ops.local", "claim_check_cdk"])
def test_everything_public_in_the_other_extras_can_be_inspected(package):
    assert printed_by(f"PACKAGES = {package!r}\n{INSPECT}") == ["done"]


def test_with_eager_imports_only_the_modules_for_an_optional_package_need_it(not_in_the_runtime_extra):
    assert set(printed_by(EAGER + IMPORT_ALL, not_in_the_runtime_extra)) == OF_OPTIONAL_PACKAGES


@pytest.mark.slow
@pytest.mark.parametrize("module", ["claim_check_ops.cli", "claim_check_cdk"])
def test_the_cli_and_the_constructs_can_be_imported_eagerly(module):
    assert printed_by(f"{EAGER}import {module}; print('done')") == ["done"]


@pytest.mark.slow
def test_importing_the_constructs_loads_none_of_the_cdk_modules_that_are_slow_and_rarely_needed():
    loaded = printed_by("import claim_check_cdk; print(*sys.modules)")
    assert "aws_cdk.aws_sqs" in loaded
    assert {"aws_cdk.aws_ecs", "aws_cdk.aws_rds"}.isdisjoint(loaded)


def test_importing_the_package_is_enough_to_reach_its_errors():
    program = "import claim_check; print(claim_check.errors.Stale.__name__)"
    assert printed_by(program) == ["Stale"]


# --- A module that annotates one of its handlers with PostgreSQL's Transaction ---------------------------------------

SHARED_MODULE = """
from claim_check import Message, Router, Transaction, sql
from claim_check.settings import ConsumerSettings
router = Router()
@router.on("Booked")
def book(message: Message, tx: sql.Transaction): ...
@router.on("Quoted")
def quote(message: "Unknown.Message", tx: "sql.Transaction"): ...
@router.on("Scored")
def score(message: Message, tx: Transaction): ...
"""
START = """
import os
from claim_check.aws import wiring
os.environ.update(AWS_ACCESS_KEY_ID="test", AWS_SECRET_ACCESS_KEY="test", AWS_DEFAULT_REGION="us-east-1")
def start(handler, inbox_table="inbox", **more):
    names = {"consumer": "it", "bucket": "bucket", "queue_url": "https://127.0.0.1/0/queue"}
    wiring.consumer(ConsumerSettings(inbox_table=inbox_table, inbox_ttl_seconds=1, **names, **more), handler=handler)
"""
DRIVER_FIX = "PostgreSQL needs psycopg 3: No module named 'psycopg'. Fix: pip install 'psycopg[binary]', or pass store"


def outcome_of(statement, hidden):
    """Run a statement beside the shared module. Return its error, or else whether it has imported psycopg."""
    program = (
        f"try:\n    {statement}\n    print('psycopg' in sys.modules)\nexcept Exception as error:\n    print(error)"
    )
    return " ".join(printed_by(SHARED_MODULE + START + program, hidden))


@pytest.mark.parametrize("hidden", [["psycopg"], []], ids=["missing", "installed"])
@pytest.mark.parametrize("statement", ["start(score)", "start(router, event_types={'Scored': (1,)})"])
def test_the_pipelines_that_use_dynamodb_do_not_import_psycopg(statement, hidden):
    assert outcome_of(statement, hidden) == "False"


@pytest.mark.parametrize(
    "statement",
    [
        "start(score, 'postgresql://user@127.0.0.1/name')",
        "start(book)",
        "start(quote)",
        "start(router)",
        "from claim_check.sql import Connection",
        "sql.PostgresOutbox",
        "import claim_check.sql.connecting",
        "import claim_check.sql.migrations",
    ],
)
def test_whatever_needs_psycopg_imports_it_at_once_or_says_how_to_get_it(statement):
    assert DRIVER_FIX in outcome_of(statement, ["psycopg"])
    assert outcome_of(statement, []) == "True"
