"""Handlers that append each effect to a list in DynamoDB, so that a repeated or reordered effect shows."""

import hashlib
import os
import signal
import tempfile
from pathlib import Path

from claim_check import PermanentError, Table

RESULTS = Table(os.environ["RESULTS_TABLE"], partition_key="pk")


class NotRedriven(PermanentError):
    code = "NotRedriven"


def handle(message, tx):
    """Record an event under its tenant, or a dropped file under its key."""
    if message.event_type == "FailsOnce" and message.attempt == 1:
        raise RuntimeError("the first attempt fails on purpose")
    if message.event_type == "FailsUntilRedriven" and not message.redriven:
        raise NotRedriven("this event fails on purpose")
    subject = message.payload_key if message.event_type == "FileDropped" else message.tenant_id
    content = _read_as_only_message(message) if message.event_type == "NeedsTheProcess" else message.read()
    _record(tx, subject, hashlib.sha256(content).hexdigest())


def apply_put(change, stream, tx):
    _record(tx, change.key.text, hashlib.sha256(stream.read()).hexdigest())


def apply_delete(change, tx):
    _record(tx, change.key.text, "deleted")


def _read_as_only_message(message):
    signal.signal(signal.SIGUSR1, signal.SIG_IGN)  # raises an error on any thread but the main one
    path = Path(tempfile.gettempdir(), f"payload-{os.getpid()}")  # emulators on one machine can share the folder
    message.download(path)
    return path.read_bytes()


def _record(tx, subject, effect):
    append = "SET effects = list_append(if_not_exists(effects, :none), :new)"
    tx.update(RESULTS, {"pk": subject}, append, values={":none": [], ":new": [effect]})
