"""The entry point for ``python -m benchmarks.contention``, which measures one workload."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from benchmarks.contention.comparison import SECONDS, STALLED_RATIO, compare, described
from benchmarks.contention.run import BASELINE, SETTINGS
from benchmarks.contention.workloads import WORKLOADS
from benchmarks.figure import BenchmarkError
from benchmarks.stand import Stand


def main(arguments: Sequence[str] | None = None) -> int:
    """Print a line for the baseline and for each setting. Return 1 if a run stalled or dead-lettered a message."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.contention", description="Compare a workload with the same one in one process."
    )
    parser.add_argument("workload", choices=list(WORKLOADS))
    parser.add_argument("settings", nargs="+", choices=[name for name in SETTINGS if name != BASELINE])
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--seconds", type=float, default=SECONDS, help="roughly how long one process should take")
    length.add_argument("--messages", type=int, help="the size of the backlog")
    parser.add_argument("--limit", type=float, default=STALLED_RATIO, help="the ratio at which a run is ended")
    chosen = parser.parse_args(arguments)
    messages = chosen.messages or WORKLOADS[chosen.workload].messages_for(chosen.seconds)
    has_failed = False
    with Stand() as stand:
        for run in compare(stand, chosen.workload, chosen.settings, messages=messages, stalled_ratio=chosen.limit):
            print(f"{run.workload}, {run.setting}: {described(run)}", flush=True)
            has_failed |= run.failure is not None
    return int(has_failed)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(str(error))
