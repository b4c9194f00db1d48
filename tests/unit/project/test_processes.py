"""The number of test processes follows the cores and the memory."""

import pytest

from tests.support.processes import GIB, processes_for, usable_memory


@pytest.mark.parametrize(
    "cores, gib, quick, slow", [(2, 24, 3, 4), (2, 7, 3, 4), (8, 16, 9, 10), (8, 8, 4, 4), (8, 1, 1, 1)]
)
def test_there_are_more_processes_than_cores_if_they_fit_in_memory(cores, gib, quick, slow):
    assert processes_for(cores, gib * GIB, only_quick_tests=True) == quick
    assert processes_for(cores, gib * GIB, only_quick_tests=False) == slow


@pytest.mark.parametrize("name, no_limit", [("memory.max", "max"), ("memory/memory.limit_in_bytes", 2**63 - 4096)])
def test_a_containers_limit_counts_if_it_has_one(tmp_path, name, no_limit):
    of_machine = usable_memory(tmp_path)
    (tmp_path / "memory").mkdir()
    (tmp_path / name).write_text(f"{no_limit}\n")
    assert usable_memory(tmp_path) == of_machine
    (tmp_path / name).write_text(f"{GIB}\n")
    assert usable_memory(tmp_path) == GIB < of_machine
