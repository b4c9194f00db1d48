"""A handler that parses a huge file in a child process, so that the worker's heartbeat keeps running.

To limit the call's time, start the child's function with ``signal.alarm(seconds)``, because a timeout on ``result``
doesn't stop the child. If the call outlasts the grace period, the worker releases its message on time, but waits for
the child before it exits. With ``--processes``, it gives up after 30 seconds and exits with code 1.

Use ``forkserver`` rather than ``fork``. A forked child inherits the worker's SIGTERM handler, so ``terminate()``
doesn't end it. ``claim-check worker`` corrects this for ``multiprocessing.Pool``, which kills a process that survives
SIGTERM for 0.1 seconds. That doesn't cover ``ProcessPoolExecutor``, other children, or a worker that you start from
your own program.

Under systemd, set ``KillMode=mixed``, so that only the worker gets SIGTERM and its children can finish during the grace
period. A terminal sends Ctrl-C to the children too, so give any pool the ``initializer`` below, which ignores SIGINT.
"""

import json
import multiprocessing
import signal
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from claim_check import Message, Transaction


def count_pages(path: Path) -> int:
    return len(json.loads(path.read_bytes())["pages"])  # return little, because unpickling also holds the GIL


def handle(message: Message, _tx: Transaction) -> None:
    context = multiprocessing.get_context("forkserver")
    child = ProcessPoolExecutor(1, context, initializer=signal.signal, initargs=(signal.SIGINT, signal.SIG_IGN))
    with TemporaryDirectory() as folder, child:
        path = message.download(Path(folder) / "scan.json")
        pages = child.submit(count_pages, path).result()  # raises if the child fails or dies
    print(f"{message.message_id}: {pages} pages", flush=True)
