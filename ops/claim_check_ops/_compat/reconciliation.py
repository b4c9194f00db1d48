"""Adds keys to the JSON output of ``reconcile`` and ``ingest reconcile``, for scripts written for release 0.1."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.errors import ClaimCheckError
from claim_check.reconciliation.payloads import CLASSES
from claim_check.reconciliation.progress import Progress
from claim_check.tables import FORMER_LEDGER_ATTRIBUTES, ledger_checkpoint_key
from claim_check_ops._compat.call import Call, Document
from claim_check_ops.discovery.deployments import ingest_settings
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.reconcile import CheckpointFile
from claim_check_ops.shell import aws

_OF_DELETION: Final = ("removed", "held", "spared", "unlooked", "looks", "rechecks")
"""The counters from 0.1's deletion of unpublished payloads. That feature was removed, so they're always 0."""

_NOT_COUNTED: Final = ("lists", "reads")


def add_payload_keys(document: Document, call: Call) -> None:
    """Add the keys of release 0.1 to the JSON of ``reconcile``.

    ``unpublished`` is always 0, because the command doesn't detect unpublished payloads.
    """
    document["status"] = "finished"
    document["classes"] = {name: document[name] for name in CLASSES} | {"unpublished": 0}
    document["bytes"] = {name: document[f"{name}_bytes"] for name in CLASSES} | {"unpublished": 0}
    document.update(dict.fromkeys(_OF_DELETION, 0))
    document.update(dict.fromkeys(_NOT_COUNTED))
    percent = _unknown_percent(document)
    previous = _previous_counts(call.arguments["checkpoint"])
    document["unknown_percent"] = round(percent, 2)
    document["unknown_growth"] = round(percent - _unknown_percent(previous), 2) if previous else 0.0


def _unknown_percent(counts: Mapping[str, int]) -> float:
    compared = counts["open"] + counts["completed"] + counts["unknown"]
    return 100 * counts["unknown"] / compared if compared else 0.0


def _previous_counts(checkpoint: str | Path | None) -> Mapping[str, int]:
    if checkpoint is None:
        return {}
    progress = Progress.from_json(CheckpointFile(Path(checkpoint)).state, scope="")
    return progress.previous if progress else {}


def add_ledger_keys(document: Document, *, resumed: bool | None) -> None:
    """Add three keys to the JSON output of ``ingest reconcile``, for scripts written for release 0.1."""
    document["complete"] = document["status"] == "finished"
    document["skipped"] = document["status"] == "busy"
    document["resumed"] = resumed


def will_resume(call: Call) -> bool | None:
    """Return whether ``ingest reconcile`` will resume an unfinished run.

    Returns None if the checkpoint can't be read, or if ``--json`` wasn't passed, since only the JSON needs the answer.
    """
    arguments = call.arguments
    if not arguments["as_json"]:
        return None
    if arguments["dry_run"] or arguments["restart"]:
        return False
    try:
        settings = ingest_settings(
            current_inventory(), os.environ, function=arguments["function"], ingest=arguments["ingest"]
        )
        key = ledger_checkpoint_key(f"{settings.name}#{settings.bucket}")
        answer = aws.client("dynamodb").get_item(
            TableName=settings.ledger_table, Key={name: {"S": text} for name, text in key.items()}, ConsistentRead=True
        )
    except (ClaimCheckError, ClientError, BotoCoreError):  # the command itself will report this error
        return None
    item = answer.get("Item", {})
    state = item.get("state") or item.get(FORMER_LEDGER_ATTRIBUTES["state"], {})
    progress = Progress.from_json(state.get("S", ""), scope=settings.bucket)
    return progress is not None and progress.started_at > 0 and progress.scope == settings.bucket
