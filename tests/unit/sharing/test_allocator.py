"""Large payloads that are read one after another, on threads or not, use about as much memory as one."""

import platform
import subprocess
import sys
from pathlib import Path

import pytest

from claim_check.payloads.room import Amount
from claim_check.runtime import Deadline, Runtime
from claim_check.settings import ConsumerSettings
from claim_check.sharing import allocator
from claim_check.sharing.permits import Permits
from claim_check.spec.limits import MIB

pytestmark = [
    pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc's allocator is tuned"),
    pytest.mark.slow,
]

TEN_THREADS = """
import gc, re, sys, threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from claim_check.sharing.permits import Permits
from claim_check.payloads.room import Amount
from claim_check.runtime import Deadline, Runtime
from claim_check.settings import ConsumerSettings

size, in_cycle = int(sys.argv[1]), sys.argv[2] == "True"
settings = ConsumerSettings(
    consumer="c", bucket="b", queue_url="q", inbox_table="t", inbox_ttl_seconds=1, memory_budget_bytes=size
)
permits = Permits(settings)
turn, finished = threading.Lock(), threading.Barrier(10, timeout=60)

def peak_bytes():
    return 1024 * int(re.search(r"VmHWM:\\s*(\\d+)", Path("/proc/self/status").read_text())[1])

def handle(_):
    with turn, permits.hold(size, Deadline(Runtime(), 60)) as permit:
        permit.hold(Amount(memory=size), before_waiting=lambda: None)
        payload = [b"x" * size]
        if in_cycle:
            payload.append(payload)
        del payload
    finished.wait()  # a new thread would reuse a finished thread's memory

gc.disable()
before = peak_bytes()
with ThreadPoolExecutor(10) as pool:
    list(pool.map(handle, range(10)))
print(peak_bytes() - before)
"""


@pytest.mark.parametrize("size, in_cycle", [(16 * MIB, False), (32 * MIB, True)], ids=["freed", "in a reference cycle"])
def test_a_large_payloads_memory_is_returned_before_the_next_thread_reads_one(size, in_cycle):
    """The allocator's settings and the peak belong to the process, so this needs a new one."""
    command = [sys.executable, "-c", TEN_THREADS, str(size), str(in_cycle)]
    growth = int(subprocess.check_output(command, cwd=Path(__file__).parents[3] / "lambda_src"))
    assert size / 2 < growth < 2 * size


ONE_AT_A_TIME = """
import gc, re, sys
from pathlib import Path

from claim_check.sharing import allocator
from claim_check.sharing.permits import Permits
from claim_check.payloads.room import Amount
from claim_check.runtime import Deadline, Runtime
from claim_check.settings import ConsumerSettings

size, handler = int(sys.argv[1]), sys.argv[2]
settings = ConsumerSettings(
    consumer="c", bucket="b", queue_url="q", inbox_table="t", inbox_ttl_seconds=1, one_message=True
)
permits = Permits(settings)

def peak_bytes():
    return 1024 * int(re.search(r"VmHWM:\\s*(\\d+)", Path("/proc/self/status").read_text())[1])

def frees(number):
    return len(b"x" * size)

def fails(number):
    payload = b"x" * size
    try:
        raise ValueError
    except ValueError as error:
        in_cycle = error

def caches_the_first(number):
    if number == 0:
        cache.append(b"x" * size)

def returns_the_first_then_fails(number):
    return fails(number) if number else b"x" * size

cache, phases = [], []
gc.disable()
gc.callbacks.append(lambda phase, _: phases.append(phase))
before = peak_bytes()
for number in range(20):
    with permits.hold(size, Deadline(Runtime(), 60)) as permit:
        permit.hold(Amount(memory=32 * size), before_waiting=lambda: None)
        result = globals()[handler](number)
    del result
print(peak_bytes() - before, phases.count("start"), allocator.unmap_large_blocks.cache_info().misses)
"""


def twenty_messages(size, handler):
    """Return the growth of the peak, the number of garbage collections, and whether glibc was tuned."""
    command = [sys.executable, "-c", ONE_AT_A_TIME, str(size), handler]
    output = subprocess.check_output(command, cwd=Path(__file__).parents[3] / "lambda_src")
    return tuple(map(int, output.split()))


@pytest.mark.parametrize("handler, collections", [("frees", 0), ("caches_the_first", 1)])
def test_one_message_at_a_time_collects_garbage_only_after_the_process_has_grown(handler, collections):
    assert twenty_messages(16 * MIB, handler)[1] == collections


@pytest.mark.parametrize("handler", ["fails", "returns_the_first_then_fails"])
def test_one_message_at_a_time_frees_a_payload_that_a_traceback_holds(handler):
    growth, _, _ = twenty_messages(16 * MIB, handler)
    assert 8 * MIB < growth < 24 * MIB


def test_small_leftovers_do_not_add_up():
    growth, collections, _ = twenty_messages(2 * MIB, "fails")
    assert growth < 20 * MIB  # twenty of them are 40 MiB
    assert collections < 10


@pytest.mark.parametrize("size, is_tuned", [(4 * MIB, False), (4 * MIB + 1, True)])
def test_one_message_at_a_time_lets_glibc_reuse_the_memory_of_smaller_payloads(size, is_tuned):
    assert twenty_messages(size, "frees")[2] == is_tuned


@pytest.mark.parametrize("size, is_kept", [(4 * MIB, True), (4 * MIB + 1, False)])
def test_one_message_at_a_time_keeps_the_buffers_that_the_next_small_payload_reuses(size, is_kept, monkeypatch):
    """Trimming them would cost the next message a page fault for every 4 KiB."""
    resident, trims = [80 * MIB], []
    monkeypatch.setattr(allocator, "_resident_bytes", lambda: resident[0])
    monkeypatch.setattr(allocator, "_trim", lambda: trims.append(resident[0]))
    monkeypatch.setattr(allocator, "unmap_large_blocks", lambda: None)
    settings = ConsumerSettings(
        consumer="c", bucket="b", queue_url="q", inbox_table="t", inbox_ttl_seconds=1, one_message=True
    )
    with Permits(settings).hold(size, Deadline(Runtime(), 60)) as permit:
        permit.hold(Amount(memory=32 * size), before_waiting=lambda: None)
        resident[0] += 4 * size
    assert (trims == []) == is_kept
