"""A handler that parses a huge file in a child process, so that the worker's heartbeat keeps running."""

import json
import multiprocessing
import signal
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from claim_check import Message, Transaction


def count_pages(path: Path) -> int:
    """Parse the file, and return only the small result."""
    return len(json.loads(path.read_bytes())["pages"])


def handle(message: Message, tx: Transaction) -> None:  # noqa: ARG001 - this one only looks
    """Count the pages of a scan."""
    context = multiprocessing.get_context("forkserver")
    child = ProcessPoolExecutor(1, context, initializer=signal.signal, initargs=(signal.SIGINT, signal.SIG_IGN))
    with TemporaryDirectory() as folder, child:
        path = message.download(Path(folder) / "scan.json")
        pages = child.submit(count_pages, path).result()
    print(f"{message.message_id}: {pages} pages", flush=True)
