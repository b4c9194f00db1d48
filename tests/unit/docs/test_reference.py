"""The reference lists every public name, and its examples match the library's output."""

import inspect
import json
import pkgutil
import re
from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from typing import Any, get_args

import pytest

import claim_check
import claim_check_cdk
from claim_check import errors, settings, telemetry, testing
from claim_check.dead_letters.messages import redriven_copy
from claim_check.foreign import extended_client
from claim_check.inbox import InboxRow
from claim_check.inbox.rows import REPLACING
from claim_check.ingest.ledger import LedgerRow
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope_codec import decode, encode
from claim_check.metrics import Metric
from claim_check.spec import tables
from claim_check.spec.tables import InboxState, LedgerState, OutboxState
from claim_check.states.event_state import state_of
from claim_check_ops.operations.find import results
from tests.releases import surface
from tests.support.dead_letters import dead_letter_copy
from tests.support.pages import DOCS, ROOT, blocks

REFERENCE = DOCS / "reference"


def rows(page: str, section: str | None = None) -> dict[str, str]:
    """Table rows of a page, or of one of its `##` sections, by each name in the first column."""
    text = (REFERENCE / page).read_text(encoding="utf-8")
    if section is not None:
        text = text.partition(f"\n## {section}\n")[2].partition("\n## ")[0]
    lines = re.findall(r"^\| (`.*?) \| (.*) \|$", text, re.MULTILINE)
    return {name: rest for names, rest in lines for name in re.findall(r"`([^`]+)`", names)}


@pytest.mark.parametrize("name", claim_check_cdk.__all__)
def test_every_construct_is_documented(name: str) -> None:
    assert f"## {name}\n" in (REFERENCE / "constructs.md").read_text()
    assert f"| [`{name}`](#{name.lower()}) |" in (REFERENCE / "constructs.md").read_text()


def subclasses(base: type[Any]) -> Iterator[type[Any]]:
    for kind in base.__subclasses__():
        yield kind
        yield from subclasses(kind)


def test_every_public_library_name_is_documented() -> None:
    pages = "".join((REFERENCE / page).read_text() for page in ("library.md", "errors.md"))
    names = {kind.__name__ for kind in subclasses(errors.ClaimCheckError) if kind.__module__ == errors.__name__}
    assert [name for name in names.union(claim_check.__all__) if not re.search(rf"(## |─ |, |\n){name}\b", pages)] == []


def test_every_testing_helper_is_documented() -> None:
    page = (REFERENCE / "library.md").read_text()
    assert [name for name in testing.__all__ if f"## testing.{name}\n" not in page] == []


def under(heading: str, page: str) -> str:
    """The text between a heading and the next one."""
    return (REFERENCE / page).read_text(encoding="utf-8").split(f"# {heading}\n")[1].partition("\n#")[0].strip()


def test_the_index_describes_a_shared_method_once_and_names_it_elsewhere() -> None:
    assert "[`PayloadBucket`](#payloadbucket): `retain_for`" in under("InboxTable", "constructs.md")
    assert (REFERENCE / "constructs.md").read_text(encoding="utf-8").count("\n`retain_for(") == 1


ONLY_SET_BY_CONSTRUCTS = {
    "DeadLetterSettings",
    "ForwarderSettings",
    "IngestSettings",
    "LedgerSettings",
    "MigrationSettings",
    "ReconcilerSettings",
    "ReconciliationSettings",
    "WebhookSettings",
}


def test_every_setting_is_documented() -> None:
    ours = [kind for kind in subclasses(settings.Settings) if kind.__module__.startswith("claim_check.")]
    assert settings.ConsumerSettings in ours
    for kind in ours:
        inherited = {one.name for base in kind.__bases__ if is_dataclass(base) for one in fields(base)}
        names = {one.name for one in fields(kind)} - inherited
        if kind.__name__ in ONLY_SET_BY_CONSTRUCTS:
            assert names <= set(re.findall(r"^ +(\w+): ", kind.__doc__, re.MULTILINE)), kind
        else:
            assert set(map(kind.variable, names)) <= rows("settings.md").keys(), kind


def test_every_metric_is_described() -> None:
    assert rows("metrics.md").keys() == {value for name, value in vars(Metric).items() if name.isupper()}


def test_the_page_names_every_unit_of_a_metric() -> None:
    (sentence,) = re.findall(r"The unit is .*", (REFERENCE / "metrics.md").read_text(encoding="utf-8"))
    assert set(re.findall(r"`(\w+)`", sentence)) == set(map(telemetry.unit_of, rows("metrics.md")))


def states(heading: str) -> list[list[list[str]]]:
    """The rows under a heading of the table of states. Each cell is a list of the names in it."""
    text = (REFERENCE / "states.md").read_text(encoding="utf-8")
    lines = text.partition(f"| **{heading}**")[2].partition("| **")[0].splitlines()
    return [[re.findall(r"`([\w-]+)`", cell) for cell in line.split("|")[1:-1]] for line in lines if line[:3] == "| `"]


def test_the_table_of_states_has_every_stored_state_and_every_state_of_a_file() -> None:
    assert {row[2][0] for row in states("In an outbox")} == set(get_args(OutboxState))
    assert {row[2][0] for row in states("In a consumer's inbox")} == set(get_args(InboxState))
    of_files = {name for name, value in vars(results).items() if name == value}
    assert {row[0][0] for row in states("A partner file without a row")} == of_files


def test_the_table_of_states_gives_the_names_that_find_and_an_application_get() -> None:
    for names, _, (stored,), statuses, _ in states("In a consumer's inbox"):
        for name in names:
            row = InboxRow(
                key="key",
                state=stored,
                consumer="orders",
                sqs_message_id="message",
                owner=f"{REPLACING}token" if name == "REPLACED" else "token",
                last_code=None if name == stored else name.capitalize(),
                lease_until=60,
            )
            assert (row.operator_decision or row.display.label) == name
            assert [state_of(row, now).status for now in (0, 3601)] == [statuses[0], statuses[-1]]


def test_every_attribute_of_a_row_is_described() -> None:
    inbox = {*tables.attribute_names(InboxRow).values(), tables.OPEN_SHARD, tables.OPEN_SINCE}
    assert rows("stored-data.md", "Inbox").keys() == inbox
    ledger = {*tables.attribute_names(LedgerRow).values(), tables.SORT_KEY} - {"bucket"}
    described = rows("stored-data.md", "S3 ingestion")
    assert ledger <= described.keys()
    assert set(LedgerState.__args__) <= set(re.findall(r"`(\w+)`", described["state"]))  # type: ignore[attr-defined]


def test_reference_describes_every_postgres_table_and_view_that_the_migrations_create() -> None:
    migrations = "".join(path.read_text() for path in (ROOT / "lambda_src").rglob("*.sql"))
    created = set(re.findall(r"^CREATE (?:TABLE IF NOT EXISTS|OR REPLACE VIEW) (\S+)", migrations, re.MULTILINE))
    assert "claim_check.inbox" in created
    assert rows("stored-data.md", "PostgreSQL tables").keys() == created


def test_every_permission_that_the_cli_asks_for_is_listed_for_operators() -> None:
    action = r"\b(?:cloudformation|cloudwatch|dynamodb|iam|lambda|logs|s3|sqs):[A-Z]\w+"
    modules = [path for path in (ROOT / "ops").rglob("*.py") if path.parent.name != "local"]  # not the emulator's
    asked = {name for path in modules for name in re.findall(action, path.read_text(encoding="utf-8"))}
    operators = (REFERENCE / "permissions.md").read_text(encoding="utf-8").partition("\n## Function roles\n")[0]
    assert "sqs:TagQueue" in asked
    assert asked <= set(re.findall(action, operators))


def test_every_field_of_a_message_is_described() -> None:
    schema = json.loads((ROOT / "lambda_src/claim_check/schema/envelope-v1.json").read_text())["properties"]
    parts = {f"{name}.{field}" for name in ("inline", "payloadRef") for field in schema[name]["properties"]}
    assert schema.keys() | parts <= rows("messages.md").keys()


def test_the_example_messages_match_what_the_library_writes() -> None:
    page = REFERENCE / "messages.md"
    found: list[Any] = [json.loads(block.text) for block in blocks() if block.page == page and block.language == "json"]
    claim, inline, dead_lettered, redrive, pointer = found
    body = json.dumps(claim)
    assert json.loads(encode(decode(body))) == claim
    assert json.loads(extended_client.encode(decode(body))[0]) == pointer
    small = {name: value for name, value in claim.items() if name != "payloadRef"} | inline
    assert json.loads(encode(decode(json.dumps(small)))) == small
    first = dead_lettered["originalMessageId"]
    delivery = Delivery(sqs_message_id=first, receipt_handle="-", body=body, queue=dead_lettered["sourceQueue"])
    copy = dead_letter_copy(delivery, code=dead_lettered["errorCode"], attempts=5, now=0, fifo=False)
    assert json.loads(str(copy.attributes["deadLettered"].value)) == dead_lettered | {"at": "1970-01-01T00:00:00Z"}
    dead = Delivery(sqs_message_id="-", receipt_handle="-", body=body, queue="-", attributes=copy.attributes)
    back = redriven_copy(dead, reason=redrive["reason"], run=redrive["run"], now=0, fifo=False)
    assert json.loads(str(back.attributes["redrive"].value)) == redrive | {"at": "1970-01-01T00:00:00Z"}


# --- Docstrings -------------------------------------------------------------------------------------------------------
# The public API has docstrings. Ruff can't check this, because it doesn't know which modules are internal.


def is_ours(value):
    return str(getattr(value, "__module__", "")).partition(".")[0] in surface.PACKAGES


def public_definitions():
    """Yield the path and the object of each public class, function, method, and property."""
    for path, described in surface.record(ROOT)["names"].items():
        if not described:  # a constant, a module, or a Lambda entry point
            continue
        value = pkgutil.resolve_name(path)
        if is_ours(value):
            yield path, value
        for name in described.get("members", ()):
            member = getattr(value, name, None)
            if isinstance(member, property) or (inspect.isroutine(member) and is_ours(member)):
                yield f"{path}.{name}", member


def has_docstring(value):
    """A method can inherit its docstring, but a class needs its own. A dataclass's generated one doesn't count."""
    if inspect.isclass(value):
        return bool(value.__doc__) and not value.__doc__.startswith(f"{value.__name__}(")
    return bool(inspect.getdoc(value))


def test_every_public_class_function_and_method_has_a_docstring():
    definitions = dict(public_definitions())
    assert {"claim_check.Event", "claim_check_cdk.ClaimCheckPipeline.grant_publish"} <= definitions.keys()
    assert [path for path, value in definitions.items() if not has_docstring(value)] == []
