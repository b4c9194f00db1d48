"""Calculates a worker's memory budget, storage budget, and concurrency from the size of its Fargate task."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final

from claim_check.spec.limits import GIB, MIB
from claim_check_cdk.base.validation import Mistakes
from claim_check_cdk.consumers.queue_consumer import FunctionSize
from claim_check_cdk.functions.sizing import Sizing, fix_for_size, ways_to_need_less

DEFAULT_STORAGE_GIB: Final = 20
MAX_STORAGE_GIB: Final = 200

IMAGE_GIB: Final = 4
"""The storage reserved for the container image, which Fargate keeps both compressed and unpacked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedSize:
    """The worker size that the pipeline's arguments request. A field that is None is derived from the task's size."""

    sizing: Sizing
    concurrent_records: int | None
    memory_mib: int | None
    temp_bytes: int | None

    @property
    def _least(self) -> Sizing:
        return replace(self.sizing, concurrent_records=self.concurrent_records or 1)

    @property
    def file_bytes(self) -> int:
        """The storage needed for the largest payloads, in bytes.

        Even a streamed payload needs storage if the handler reads it twice, or reads it during a SQL transaction.
        """
        if self.sizing.access == "stream":
            return self.sizing.max_payload
        return self._least.payload_temp

    def storage_gib(self) -> int:
        """Return the ephemeral storage, in GiB, for a task definition that doesn't set its own."""
        needed = math.ceil((self.temp_bytes or self.file_bytes) / GIB) + IMAGE_GIB
        return min(max(needed, DEFAULT_STORAGE_GIB), MAX_STORAGE_GIB)

    def in_task(self, mistakes: Mistakes, *, memory_mib: int, storage_gib: int) -> FunctionSize:
        """Return the memory, temporary storage, and concurrency that the worker can use in a Fargate task.

        ``memory_mib`` and ``storage_gib`` describe the task. If either is too small for the worker, a validation error
        is added to ``mistakes``.
        """
        least = self._least
        least_memory = self.memory_mib or least.memory_mib
        less_memory = "lower memory_size_mib" if self.memory_mib else ways_to_need_less(least)
        mistakes.require(
            memory_mib >= least_memory,
            "memory_limit_mib",
            memory_mib,
            f"must be at least {least_memory} MiB ({'memory_size_mib' if self.memory_mib else least.memory_sum()})",
            fix_for_size("give the task definition more memory", less_memory),
        )
        least_gib = math.ceil((self.temp_bytes or least.payload_temp) / GIB) + IMAGE_GIB
        less_storage = "lower ephemeral_storage" if self.temp_bytes else ways_to_need_less(least, storage=True)
        mistakes.require(
            storage_gib >= least_gib,
            "ephemeral_storage_gib",
            storage_gib,
            f"must be at least {least_gib} GiB ({IMAGE_GIB} GiB for the image + "
            f"{'ephemeral_storage' if self.temp_bytes else least.temp_sum()}), and Fargate has {MAX_STORAGE_GIB}",
            fix_for_size("leave it out of the task definition", less_storage),
        )
        memory = self.memory_mib or memory_mib
        temp = (self.temp_bytes or (storage_gib - IMAGE_GIB) * GIB) // MIB
        return FunctionSize(self._as_many_as_fit(memory, temp), memory_mib=memory, temp_mib=temp)

    def _as_many_as_fit(self, memory_mib: int, temp_mib: int) -> Sizing:
        """Return the sizing with the highest concurrency that fits in the task.

        A task shouldn't receive messages that it has no space for, because other tasks could be processing them.
        """
        for records in range(self.sizing.concurrent_records, self._least.concurrent_records, -1):
            sizing = replace(self.sizing, concurrent_records=records)
            if sizing.memory_mib <= memory_mib and sizing.temp_mib <= temp_mib:
                return sizing
        return self._least
