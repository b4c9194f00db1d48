"""Runs a function in a forked process."""

import multiprocessing

import pytest

PATIENCE_SECONDS = 60

FORKS_WITH_THREADS = pytest.mark.filterwarnings("ignore:.*is multi-threaded, use of fork:DeprecationWarning")
"""Python warns about forking with threads, which these tests do on purpose."""


def in_child(function):
    """Fork, and return what the function returns in the child. Fails if it raises or hangs."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    child = context.Process(target=lambda: sender.send(function()))
    with receiver:
        with sender:
            child.start()
        try:
            assert receiver.poll(PATIENCE_SECONDS), "the child hangs"
            return receiver.recv()
        finally:
            child.kill()
            child.join()
