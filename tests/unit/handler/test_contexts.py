"""What a handler's thread inherits of the state that Django keeps for each thread."""

from contextvars import Context, ContextVar
from zoneinfo import ZoneInfo

import pytest
from django.core.cache.backends.dummy import DummyCache

from tests.support.harness import Fakes
from tests.support.worker_world import make_worker


def as_lambda(world, handler):
    world.deliver(world.consumer(handler))


def as_worker(world, handler):
    make_worker(world, handler).worker.run()


def inherited(consume, attributes):
    """Set the attributes of an asgiref `Local` as version 3.11 does, and return those that a handler finds."""
    local = ContextVar("asgiref.local")
    context = Context()
    context.run(local.set, attributes)
    seen = []
    world = Fakes()
    world.send()
    context.run(consume, world, lambda *_: seen.append(local.get({})))
    (found,) = seen
    return found


@pytest.mark.parametrize("consume", [as_lambda, as_worker])
def test_a_handler_does_not_share_a_cache_client_that_was_created_at_import(consume):
    assert inherited(consume, {"default": DummyCache("", {})}) == {}


@pytest.mark.parametrize("consume", [as_lambda, as_worker])
def test_a_handler_gets_its_own_copy_of_a_time_zone_that_was_activated_at_import(consume):
    active = {"value": ZoneInfo("Europe/Berlin")}
    found = inherited(consume, active)
    assert found == active
    assert found is not active, "some versions of asgiref change it in place"
