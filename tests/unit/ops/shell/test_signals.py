"""How a `multiprocessing.Pool` ends its processes under ``claim-check worker``."""

import multiprocessing
import weakref
from multiprocessing.context import ForkContext, ForkProcess
from multiprocessing.pool import Pool

import pytest

from claim_check_ops.shell.signals import terminable_pools


def test_a_contexts_own_process_is_asked_to_end_before_it_is_killed():
    calls = []

    class Recorded(ForkProcess):
        def terminate(self):
            calls.append("terminate")

        def join(self, timeout=None):
            calls.append(timeout)

        def kill(self):
            calls.append("kill")

    class Context(ForkContext):
        Process = Recorded

    with terminable_pools():
        process = Pool.Process(Context())
    process.terminate()
    assert calls == ["terminate", 0.1, "kill"]


def test_a_pools_process_is_freed_without_the_garbage_collector():
    with terminable_pools():
        reference = weakref.ref(Pool.Process(multiprocessing.get_context("fork")))
    assert reference() is None


@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_other_start_methods_are_left_alone(method):
    with terminable_pools():
        assert "terminate" not in vars(Pool.Process(multiprocessing.get_context(method)))


def test_the_pool_class_is_restored():
    before = dict(vars(Pool))
    with terminable_pools():
        assert vars(Pool) != before
    assert vars(Pool) == before
