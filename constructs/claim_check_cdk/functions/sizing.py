"""Calculates a consumer function's memory and temporary storage from the way its handler reads payloads.

The space needed is payload size x concurrent records x expansion. `PayloadAccess` determines whether that space is
memory or temporary storage. Sizes are in bytes unless a name says MiB.
"""

import math
from dataclasses import dataclass
from typing import Final

from claim_check.settings import PayloadAccess, memory_for_payloads
from claim_check.spec.limits import (
    DEFAULT_MEMORY_MIB,
    FUNCTION_BASE_MEMORY_MIB,
    LAMBDA_MAX_MEMORY_MIB,
    LAMBDA_MAX_TEMP_MIB,
    LAMBDA_MIN_TEMP_MIB,
    MIB,
    STREAM_BYTES_PER_RECORD,
)
from claim_check_cdk.base.validation import Mistakes

COMFORTABLE_MEMORY_MIB: Final = DEFAULT_MEMORY_MIB
"""The lowest computed memory size. Lambda allocates CPU in proportion to memory, so less would be slow."""

_STEP_MIB: Final = 64


@dataclass(frozen=True, slots=True, kw_only=True)
class Sizing:
    """Calculates how much memory and temporary storage a consumer function needs.

    Attributes:
        access: How the handler reads payloads. See the pipeline's ``payload_access``.
        max_payload: The largest payload, in bytes.
        concurrent_records: How many messages one invocation processes at the same time.
        expansion: The space that a payload takes up in the handler, as a multiple of the payload's size.
    """

    access: PayloadAccess
    max_payload: int
    concurrent_records: int
    expansion: float = 1.0

    @property
    def payload_memory(self) -> int:
        """The memory needed for payloads, in bytes."""
        if self.access == "none":
            return 0
        if self.access == "memory":
            return self._expanded
        return self.concurrent_records * STREAM_BYTES_PER_RECORD

    @property
    def payload_temp(self) -> int:
        """The temporary storage needed for payloads, in bytes."""
        return self._expanded if self.access == "file" else 0

    @property
    def memory_mib(self) -> int:
        """The minimum memory for the function, in MiB."""
        return FUNCTION_BASE_MEMORY_MIB + _mib(self.payload_memory)

    @property
    def temp_mib(self) -> int:
        """The minimum temporary storage for the function, in MiB. Lambda always provides at least 512."""
        return max(LAMBDA_MIN_TEMP_MIB, _mib(self.payload_temp))

    @property
    def computed_memory_mib(self) -> int:
        """The default memory for the function, in MiB: a multiple of 64, and at least 512."""
        return max(COMFORTABLE_MEMORY_MIB, math.ceil(self.memory_mib / _STEP_MIB) * _STEP_MIB)

    @property
    def _expanded(self) -> int:
        return math.ceil(self.concurrent_records * self.max_payload * self.expansion)

    def memory_sum(self) -> str:
        """Return text that shows how `memory_mib` is calculated, with each term and the total in MiB."""
        if self.access == "none":
            return f"{FUNCTION_BASE_MEMORY_MIB} MiB for interpreter, clients and library = {self.memory_mib} MiB"
        each = self._product if self.access == "memory" else self._streams
        return f"{FUNCTION_BASE_MEMORY_MIB} MiB for interpreter, clients and library + {each} = {self.memory_mib} MiB"

    def temp_sum(self) -> str:
        """Return the calculation of `temp_mib` as a string."""
        if self.access != "file":
            return f"Lambda's minimum, {LAMBDA_MIN_TEMP_MIB} MiB"
        return f"{self._product} = {_mib(self.payload_temp)} MiB, at least {LAMBDA_MIN_TEMP_MIB} MiB"

    @property
    def _product(self) -> str:
        payload = f"{round(self.max_payload / MIB, 6):.15g} MiB payload"
        return f"{self.concurrent_records} concurrent records x {payload} x {self.expansion:.15g} expansion"

    @property
    def _streams(self) -> str:
        return f"{self.concurrent_records} concurrent records x {STREAM_BYTES_PER_RECORD // MIB} MiB stream"

    def refusals(
        self, *, memory_mib: int | None, temp_mib: int | None, in_lambda: bool = True
    ) -> list[tuple[str, str, str]]:
        """Return an ``(argument, value, limit)`` tuple for each size that is too small or exceeds Lambda's limit.

        Args:
            memory_mib: The function's memory in MiB, or None to use the computed value.
            temp_mib: The function's temporary storage in MiB, or None to use the computed value.
            in_lambda: Whether Lambda's limits apply. Pass False for a worker.
        """
        memory = self.computed_memory_mib if memory_mib is None else memory_mib
        temp = self.temp_mib if temp_mib is None else temp_mib
        needs = (
            ("memory_size_mib", memory, self.memory_mib, LAMBDA_MAX_MEMORY_MIB, "memory", self.memory_sum()),
            ("ephemeral_storage", temp, self.temp_mib, LAMBDA_MAX_TEMP_MIB, "temporary storage", self.temp_sum()),
        )
        refusals = []
        for argument, given, least, most, what, how in needs:
            needed = f"payload_access {self.access!r} needs {least} MiB of {what} ({how})"
            if in_lambda and not least <= given <= most:
                refusals.append((argument, f"{given} MiB", f"{needed}, and Lambda allows at most {most} MiB"))
            elif given < least:
                refusals.append((argument, f"{given} MiB", needed))
        return refusals


@dataclass(frozen=True, slots=True)
class ConsumerSize:
    """The memory and temporary storage of a function or worker, with the `Sizing` that they were computed from."""

    sizing: Sizing
    memory_mib: int
    temp_mib: int

    def check(self, mistakes: Mistakes, *, in_lambda: bool, largest: str) -> None:
        """Report a size that is too small for the payloads, or too large for Lambda."""
        refusals = self.sizing.refusals(memory_mib=self.memory_mib, temp_mib=self.temp_mib, in_lambda=in_lambda)
        for name, value, limit in refusals:
            need_less = ways_to_need_less(self.sizing, largest, storage=name == "ephemeral_storage")
            mistakes.add(name, value, limit, fix_for_size("choose a size that fits", need_less))

    def settings(self) -> dict[str, object]:
        """Return the consumer's settings that follow from its size."""
        return {
            "payload_access": self.sizing.access,
            "memory_budget_bytes": memory_for_payloads(self.memory_mib),
            "temp_budget_bytes": self.temp_mib * MIB,
            "expansion": self.sizing.expansion,
            "concurrency": self.sizing.concurrent_records,
        }


def ways_to_need_less(sizing: Sizing, argument: str = "max_payload", *, storage: bool = False) -> str:
    """Return the ways to need less memory, or less storage, or an empty string if there are none.

    ``argument`` is the name to use for the largest payload.
    """
    is_concurrent = sizing.concurrent_records > 1
    if sizing.access == ("file" if storage else "memory"):
        factors = f"{argument}, concurrent_records," if is_concurrent else argument
        return f"lower {factors} or expansion_factor, or use payload_access='stream'"
    has_streams = not storage and sizing.access != "none"
    return "lower concurrent_records" if has_streams and is_concurrent else ""


def fix_for_size(resize: str, need_less: str) -> str:
    """Join the advice to change a size with the ways to need less, if there are any."""
    return f"{resize}. To need less, {need_less}" if need_less else resize


def _mib(size: int) -> int:
    return math.ceil(size / MIB)
