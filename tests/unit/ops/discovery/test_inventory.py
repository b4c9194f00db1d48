"""A command looks up the deployed resources only once, or once for each refresh if it keeps running."""

import json
from collections import Counter
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError, EndpointConnectionError
from flask import Flask

from claim_check_ops.cli import reconcile
from claim_check_ops.cli import status as status_command
from claim_check_ops.discovery.inventory import Inventory, WorkersUnknown
from claim_check_ops.shell import aws
from claim_check_ops.ui import pages
from tests.support.fakes.stacks import FakeStacks
from tests.support.status_world import VARIABLES, Command

ONCE = {"list_functions": 1, "describe_stacks": 1}


@pytest.fixture
def command(monkeypatch):
    """The CLI without variables of its own, in an account with one consumer."""
    command = Command(monkeypatch)
    for name in VARIABLES:
        monkeypatch.delenv(name)
    command.services.functions.functions = {"function": VARIABLES}
    return command


@pytest.fixture
def reads(command, monkeypatch):
    """How often functions and stacks were read."""
    counts = Counter()
    listed, describe = aws.listed, command.services.functions.get_function_configuration

    def counted_list(client, operation, field, **request):
        if operation in ONCE:
            counts[operation] += 1
        return listed(client, operation, field, **request)

    def counted_description(**request):
        counts["get_function_configuration"] += 1
        return describe(**request)

    monkeypatch.setattr(aws, "listed", counted_list)
    monkeypatch.setattr(command.services.functions, "get_function_configuration", counted_description)
    return counts


def test_reconcile_calls_each_aws_list_api_only_once_when_no_reconciler_is_deployed(command, reads, monkeypatch):
    select, selected = reconcile.find_scope, []

    def select_and_stop(*arguments, **options):
        selected.append(select(*arguments, **options))
        raise SystemExit(0)

    monkeypatch.setattr(reconcile, "find_scope", select_and_stop)
    command.run("reconcile")
    assert [list(scope.settings.inboxes) for scope in selected] == [["documents"]]
    assert reads == ONCE


@pytest.mark.parametrize(
    "arguments, expected",
    [
        (["status", "--consumer", "documents"], ONCE),
        (["status", "--json", "--consumer", "documents"], ONCE),
        (["status", "--json", "--function", "function"], {"get_function_configuration": 1}),
        (["status", "--consumer", "absent"], ONCE),
        (["db", "status"], ONCE),
        (["ingest", "reconcile", "--queue", "--json"], {"list_functions": 1}),
    ],
)
def test_inventory_is_read_once_per_command(command, reads, arguments, expected):
    command.run(*arguments)
    assert reads == expected
    command.run(*arguments)
    assert reads == dict.fromkeys(expected, 2)


def test_status_lists_the_event_source_mappings_once(command, monkeypatch):
    listings = []
    list_mappings = aws.event_source_mappings
    monkeypatch.setattr(aws, "event_source_mappings", lambda client: listings.append(client) or list_mappings(client))
    document = json.loads(command.run("status", "--json", "--consumer", "documents")[1])
    assert (len(listings), document["components"][0]["function"]) == (1, "function")


def test_status_watch_rereads_the_inventory_on_each_refresh(command, reads, monkeypatch):
    def rename_then_interrupt(_):
        if "renamed" in command.services.functions.functions:
            raise KeyboardInterrupt
        command.services.functions.functions = {"renamed": VARIABLES}

    monkeypatch.setattr(status_command, "time", SimpleNamespace(sleep=rename_then_interrupt))
    _, printed, _ = command.run("status", "--watch", "--json", "--consumer", "documents")
    first, end = json.JSONDecoder().raw_decode(printed)
    refreshes = [first, json.loads(printed[end:])]
    assert [document["components"][0]["function"] for document in refreshes] == ["function", "renamed"]
    assert reads == dict.fromkeys(ONCE, 2)


def test_the_web_console_reads_a_function_configuration_once_per_request(command, reads):
    without_dlq = {name: value for name, value in VARIABLES.items() if name != "CLAIM_CHECK_DLQ_URL"}
    command.services.functions.functions = {"function": without_dlq}
    app = Flask(pages.__name__)
    pages.Pages(app, local=False)
    for count in (1, 2):
        assert app.test_client().get("/consumer?function=function").status_code == 200
        assert reads["get_function_configuration"] == count


@pytest.mark.parametrize(
    "error, fix",
    [
        (ClientError({"Error": {"Code": "AccessDenied"}}, "DescribeStacks"), "if you run workers, allow"),
        (ClientError({"Error": {"Code": "Throttling"}}, "DescribeStacks"), "try again"),
        (ClientError({"Error": {"Code": "ExpiredToken"}}, "DescribeStacks"), "sign in again"),
        (EndpointConnectionError(endpoint_url="https://cloudformation"), "check your network"),
    ],
)
def test_a_failed_search_for_workers_advises_by_its_cause_and_keeps_the_exit_code(command, monkeypatch, error, fix):
    monkeypatch.setattr(command.inbox, "consumers", lambda **_: set(), raising=False)
    usual_code, _, _ = command.run("status")
    client = aws.client
    stacks = FakeStacks(error=error)
    monkeypatch.setattr(aws, "client", lambda service: stacks if service == "cloudformation" else client(service))
    code, _, warning = command.run("status")
    assert code == usual_code
    assert f"Fix: {fix}" in warning


@pytest.mark.usefixtures("command")
def test_failed_read_is_not_cached(monkeypatch):
    inventory = Inventory()
    assert inventory.functions
    stacks = FakeStacks({"Shop": {"WorkerEnvironment": json.dumps(VARIABLES | {"CLAIM_CHECK_QUEUE_URL": "other"})}})
    monkeypatch.setattr(aws, "client", lambda _: stacks)
    stacks.denied = True
    with pytest.raises(WorkersUnknown):
        inventory.workers()
    stacks.denied = False
    assert [worker.queue_url for worker in inventory.workers()] == ["other"]
