"""Counts the CPU instructions that the library executes per claim. Callgrind's counts don't depend on machine load.

They do depend on how Python was built, so each is divided by the count for a fixed task in the same process.
"""

from __future__ import annotations

import copy
import gc
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from benchmarks import child
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.pipeline import Pipeline, claim_record, event, handle

EXPECTED: Final = (
    {"publish": 1.41, "consume": 5.2} if sys.version_info >= (3, 14) else {"publish": 1.2, "consume": 4.55}
)
"""The ratios measured with Python 3.14, which speeds up the fixed task more than the library, and with Python 3.11.

Update them if a change saves instructions, or is worth the extra ones.
"""

TOLERANCE: Final = 1.15
ROUNDS: Final = 10
_BYTES: Final = 1024


def measure(_: object = None) -> Iterator[Figure]:
    """Count the CPU instructions that it takes to publish a claim, and to consume one.

    Each count is divided by the count of a fixed reference task. That ratio is then checked against `EXPECTED`.
    """
    if shutil.which("valgrind") is None:
        raise BenchmarkError("valgrind is not installed.")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        command = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--dump-before=getppid"]
        command += [f"--callgrind-out-file={folder}/counts", sys.executable, "-m", __name__]
        environment = {"PATH": os.environ["PATH"], "PYTHONHASHSEED": "0", "TMPDIR": name}
        child.execute(command, environment=environment, timeout=300, what="callgrind", given="", log=folder)
        dumps = "".join(path.read_text(encoding="utf-8") for path in sorted(folder.glob("counts.*")))
    _, task, *steps = map(int, re.findall(r"^totals: (\d+)", dumps, re.MULTILINE))
    for (step, expected), count in zip(EXPECTED.items(), steps, strict=True):
        how = f"callgrind; the real adapters, logs and metrics on made-up clients: {count // ROUNDS:,} instructions"
        name = f"instructions to {step} a claim : a fixed task"
        limit = round(expected * TOLERANCE, 2)
        yield Figure.at_most(name, round(count / task, 2), limit, unit="x", how=how)


def main() -> None:
    """Run the code that Callgrind measures: a reference task (copying JSON), publishing a claim, and consuming a claim.

    Callgrind writes its instruction counts at each call of ``getppid``.
    """
    gc.disable()
    client = SimpleNamespace(
        put_object=lambda **_: {},
        get_object=lambda **_: {"Body": io.BytesIO(bytes(_BYTES)), "ContentLength": _BYTES},
        send_message_batch=lambda **_: {"Successful": [{"Id": "0", "MessageId": "0"}]},
        update_item=lambda **_: {},
        transact_write_items=lambda **_: {},
    )
    clients: Any = SimpleNamespace(s3=client, sqs=client, dynamodb=client, client=lambda _: client)
    pipeline = Pipeline(clients, "counted", "queue", "dlq")
    producer = pipeline.producer()
    consumer = pipeline.consumer()
    record = claim_record(pipeline.bucket, "id", _BYTES)
    steps = (
        lambda: [json.loads(json.dumps(copy.deepcopy(record))) for _ in range(4)],
        lambda: producer.publish(event(bytes(_BYTES), "id")),
        lambda: handle(consumer, [record]),
    )
    for step in steps * 2 * ROUNDS:  # Python specializes the code that runs often
        step()
    command = ["vgdb", f"--pid={os.getpid()}", "--max-invoke-ms=0", "instrumentation", "on"]
    with subprocess.Popen(command) as switch:  # noqa: S603 - vgdb comes with Valgrind
        while switch.poll() is None:
            pass  # Valgrind only reads the command while this process is busy
    os.getppid()
    for step in steps:
        for _ in range(ROUNDS):
            step()
        os.getppid()
    os._exit(0)


if __name__ == "__main__":
    main()
