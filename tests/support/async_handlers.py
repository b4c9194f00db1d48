"""Runs an async handler in each kind of consumer, and returns the state and the attempts of each event."""

from types import SimpleNamespace

from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.worker_world import make_worker


def on_threads(handler, count):
    world = Fakes()
    sent = [world.send() for _ in range(count)]
    world.deliver(world.consumer(handler, concurrency=count), remaining=900)
    return [(world.row(one).state, world.row(one).attempts) for one in sent]


def in_a_worker(handler, count):
    world = Fakes()
    sent = [world.send() for _ in range(count)]
    make_worker(world, handler, concurrency=count).run()
    return [(world.row(one).state, world.row(one).attempts) for one in sent]


def in_the_test_kit(handler, count):
    results = [run(handler, max_attempts=1) for _ in range(count)]
    return [(result.error or "COMPLETED", result.attempts) for result in results]


def installed_library(source):
    """Stand in for an installed package, whose code isn't the application's."""
    library = {"__name__": "library", "__file__": "/site-packages/library.py"}
    exec(compile(source, library["__file__"], "exec"), library)  # noqa: S102 - the tests' own source
    return SimpleNamespace(**library)
