"""Chooses how many processes run the tests, unless ``TEST_PROCESSES`` says so, and the order in which they get files.

Each process has its own emulator, and runs whole files. Tests wait for queues, so it pays to have more processes than
cores. The quick tests wait little, and a second extra process would only repeat the imports and start more servers.
"""

import os
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

GIB = 2**30
_MEMORY_PER_PROCESS = 1.25 * GIB  # with its CDK, emulator, and PostgreSQL
_MEMORY_FOR_MYPY = 2 * GIB
_LIMIT_FILES = ("memory.max", "memory/memory.limit_in_bytes")  # in cgroup v2, and in v1


def usable_cores(cgroup: Path = Path("/sys/fs/cgroup")) -> int:
    """Return the machine's cores, or the container's quota. More than eight would mostly repeat the imports."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    for names in (["cpu.max"], ["cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"]):
        with suppress(OSError, ValueError):  # the quota is "max" or -1 if there's none
            quota, period = map(int, " ".join((cgroup / name).read_text() for name in names).split())
            cores = min(cores, quota // period) if quota > 0 else cores
    return min(cores, 8)


def usable_memory(cgroup: Path = Path("/sys/fs/cgroup")) -> int:
    """Return the machine's memory in bytes, or the container's limit if that's lower."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    for name in _LIMIT_FILES:
        with suppress(OSError, ValueError):  # the limit is "max" if there's none
            memory = min(memory, int((cgroup / name).read_text()))
    return memory


def processes_for(cores: int, memory: int, *, only_quick_tests: bool) -> int:
    fit_in_memory = int((memory - _MEMORY_FOR_MYPY) / _MEMORY_PER_PROCESS)
    extra = 1 if only_quick_tests else 3
    return max(1, min(cores + extra, fit_in_memory))


def spread(files: Iterable[str]) -> dict[str, float]:
    """Give each file a place between 0 and 1, so that every folder of ``tests`` is spread over the whole run.

    The integration tests mostly wait, and the template tests mostly compute, so together they keep the cores busy.
    """
    folders = defaultdict(list)
    for file in dict.fromkeys(files):
        folders[Path(file).parts[:2]].append(file)
    return {file: number / len(folder) for folder in folders.values() for number, file in enumerate(folder)}
