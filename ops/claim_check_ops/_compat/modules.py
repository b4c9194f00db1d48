"""Keeps the old paths of the CLI's moved modules importable."""

from __future__ import annotations

import sys
from importlib.machinery import ModuleSpec
from typing import Final

from claim_check._former import FormerModuleFinder, moved_module

_PACKAGE: Final = "claim_check_ops"

MOVED_MODULES: Final = {
    "dlq.messages": "events.dead_letters",
    "dlq.origin": "events.origin",
    "inbox.copies": "dlq.inbox_copies",
    "inbox.former": "inbox.restore.former",
    "inbox.loads": "events.loads",
    "inbox.lookup": "events.lookup",
    "inbox.originals": "events.originals",
    "inbox.outbox_check": "inbox.restore.outbox_check",
    "inbox.outbox_routes": "inbox.restore.outbox_routes",
    "inbox.recovery": "inbox.restore.recovery",
    "inbox.restore_check": "inbox.restore.restore_check",
    "inbox.same_inbox": "inbox.restore.same_inbox",
    "inbox.scan": "events.completed_rows",
    "inbox.scans": "inbox.restore.scans",
    "inbox.unstaged": "inbox.restore.unstaged",
    "inbox.views": "events.row_views",
    "local.bucket_events": "local.inside.event_versions",
    "local.stack_resources": "local.inside",
}


def install() -> None:
    sys.meta_path.append(FormerModuleFinder(_PACKAGE, _spec_of))


def _spec_of(module: str) -> ModuleSpec | None:
    new_path = MOVED_MODULES.get(module.removeprefix(f"{_PACKAGE}."))
    return moved_module(module, f"{_PACKAGE}.{new_path}") if new_path else None
