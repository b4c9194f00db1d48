"""Handlers with the habits of long, heavy jobs. Only the worker of a `Place` can import them."""

import ctypes
import multiprocessing
import os
import resource
import signal
import threading

from handlers_of_test import EFFECTS, MARKS, deaf, mark

from docs.examples.worker import child_process
from tests.support.waiting import wait_until

FORK = multiprocessing.get_context("fork")


def _hang(name):
    mark(name)
    threading.Event().wait()


def leaves_a_busy_pool(message, tx):
    with FORK.Pool(1) as pool:
        pool.apply_async(_hang, ["busy"])
        wait_until((MARKS / "busy").exists, what="the pool's process")
    tx.put(EFFECTS, {"pk": message.message_id, "pid": os.getpid()})


def _render(page):
    mark(f"started-{page}")
    wait_until((MARKS / "go").exists, what="the test")
    mark(f"rendered-{page}")


def _commit_pages(tx):
    for path in MARKS.glob("rendered-*"):
        tx.put(EFFECTS, {"pk": path.name, "pid": os.getpid()})


def pages_in_processes(_message, tx):
    children = [FORK.Process(target=_render, args=[page]) for page in "abc"]
    for child in children:
        child.start()
    for child in children:
        child.join()
    _commit_pages(tx)


def pages_in_a_pool(_message, tx):
    with FORK.Pool(3) as pool:
        pool.map(_render, "abc")
    _commit_pages(tx)


def hold_the_gil(_path=None):
    ctypes.PyDLL(None).sleep(int(os.environ["GIL_SECONDS"]))
    return 3


def holds_the_gil(message, tx):
    hold_the_gil()
    deaf(message, tx)


def holds_the_gil_in_a_child(message, tx):
    child_process.count_pages = hold_the_gil
    child_process.handle(message, tx)


def segfaults(_message, _tx):
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    signal.raise_signal(signal.SIGSEGV)
