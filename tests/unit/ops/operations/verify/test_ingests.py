"""No handler in the stack runs on the object with which ``claim-check verify`` tests an ingest."""

from collections import defaultdict
from itertools import islice
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check.testing.ledger import InMemoryLedger
from claim_check_ops.discovery.catalog import Catalog
from claim_check_ops.discovery.inventory import DeployedFunction, Inventory
from claim_check_ops.operations.verify import ingests
from claim_check_ops.operations.verify import plan as planning
from tests.support.ingest_world import BUCKET, SETTINGS, TOMBSTONE_SECONDS, IngestWorld
from tests.support.status_world import VARIABLES


def ingest(name, prefix="in/"):
    own = {"name": name, "ledger_table": name, "filters": [{"prefix": prefix}], "max_object_bytes": 1000}
    handlers = {"apply_put": "a:put", "apply_delete": "a:delete"}
    variables = IngestSettings.to_environment(**SETTINGS | own | handlers, tombstone_seconds=TOMBSTONE_SECONDS)
    return DeployedFunction(name, variables)


@pytest.fixture
def stack(monkeypatch):
    world = IngestWorld()
    ledgers = defaultdict(InMemoryLedger)
    events = []
    handler = Mock(return_value=None)

    def put_object(**request):
        events.append(world.bucket.put(request["Key"], request["Body"]))
        return {}

    def plan(*components):
        monkeypatch.setattr(Catalog, "functions", lambda *_: components)
        return planning.plan_for("Stack", other_subscribers=False)

    def notify(name):
        assert world.handle(events[-1], ingester=world.ingester(handler, handler, ledger=ledgers[name])).acknowledged

    monkeypatch.setattr(ingests, "shared", lambda: Mock(s3=Mock(put_object=put_object)))
    monkeypatch.setattr(ingests, "DynamoDbLedger", lambda _, table: ledgers[table])
    monkeypatch.setattr(ingests, "StartCheck", Mock())
    monkeypatch.setattr(ingests, "delete_object", lambda _bucket, key, _: events.append(world.bucket.delete(key)))
    monkeypatch.setattr(Inventory, "stack_resources", lambda *_: [])
    monkeypatch.setattr(planning, "ConsumerTest", lambda _: Mock(checks=list))
    monkeypatch.setattr(planning.Plan, "add_file_route", Mock())
    return SimpleNamespace(plan=plan, notify=notify, handler=handler)


def test_a_slower_ingest_of_the_same_objects_is_awaited_and_calls_no_handler(stack):
    plan = stack.plan(ingest("first"), ingest("slower"), ingest("unrelated", "other/"))
    steps = plan.checks[0].steps
    assert next(steps) == "not applied"
    stack.notify("first")
    assert list(islice(steps, 3)) == ["applied"] * 3
    stack.notify("slower")
    assert next(steps, None) is None
    plan.tests[0].clean_up([])
    stack.notify("first")
    stack.notify("slower")
    stack.handler.assert_not_called()


@pytest.mark.parametrize("prefix, is_tested", [("in/", False), ("other/", True)])
def test_an_ingest_is_not_tested_if_a_consumer_would_load_the_object(stack, prefix, is_tested):
    location = {"bucket": BUCKET, "prefix": prefix, "tenant_id": "acme"}
    consumer = DeployedFunction(
        "loader", VARIABLES | ConsumerSettings.to_environment(bucket="own", load_from=[location])
    )
    plan = stack.plan(ingest("mirror"), consumer)
    assert (any(check.sent == "object" for check in plan.checks), bool(plan.not_tested)) == (is_tested, not is_tested)
