"""The handler of two pipelines that share their stores, and the process in which a command of theirs runs."""

import hashlib
import os
import uuid
from functools import cache
from pathlib import Path

from claim_check import Event, PermanentError, Table, sql
from claim_check.outbox import Outbox, sweep
from claim_check.settings import ConsumerSettings
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.spec.limits import KIB
from claim_check.worker.queue import RECEIVE_BACKOFF
from claim_check_ops.cli import app

EFFECTS = "EFFECTS_TABLE"
"""Variable with the name of the handler's table in DynamoDB."""

FIXED = "FIXED_FILE"
"""Variable with the path of a file. The handler refuses some events until it exists."""


@cache
def outbox():
    return Outbox.from_environment()


def handle(message, tx):
    """Each commit adds a row and an event under a new id, so nothing but the inbox prevents a second one."""
    pipeline = os.environ[ConsumerSettings.variable("consumer")]
    effect = {"id": str(uuid.uuid4()), "pipeline": pipeline, "tenant": message.tenant_id, "event": message.message_id}
    if isinstance(tx, sql.Transaction):
        tx.connection.execute("INSERT INTO effect VALUES (%(id)s, %(pipeline)s, %(tenant)s, %(event)s)", effect)
        with message.open() as payload:
            while part := payload.read(256 * KIB):
                tx.connection.execute("INSERT INTO part (effect, content) VALUES (%s, %s)", [effect["id"], part])
    else:
        with message.open() as payload:
            sha256 = hashlib.file_digest(payload, "sha256").hexdigest()
        tx.put(Table(os.environ[EFFECTS], partition_key="pk"), {"pk": effect["id"], "sha256": sha256, **effect})
    outbox().stage(Event.json(effect, event_type="Handled", tenant_id=message.tenant_id, message_id=effect["id"]), tx)
    if message.domain_ref["refused"] and not Path(os.environ[FIXED]).exists():
        raise PermanentError


def run(environment, log, arguments):
    """Run ``claim-check``, with shorter waits after a failure or a kill, and append what it prints to a file."""
    os.environ.clear()
    os.environ.update(environment)
    output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.dup2(output, 1)
    os.dup2(output, 2)
    for backoff in (DEFAULT_BACKOFF, RECEIVE_BACKOFF):
        object.__setattr__(backoff, "cap", 2)
    sweep.SWEEP_SECONDS = 6
    sweep.POLL_SECONDS = 3  # each look at DynamoDB is dozens of queries
    app(arguments)
