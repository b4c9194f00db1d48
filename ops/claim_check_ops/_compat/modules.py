"""Keeps the old paths of the CLI's moved modules importable."""

from __future__ import annotations

import sys
from importlib.machinery import ModuleSpec
from typing import Final

from claim_check._former import FormerModuleFinder, moved_module

_PACKAGE: Final = "claim_check_ops"

MOVED_MODULES: Final = {
    "account_label": "shell.account_label",
    "aws": "shell.aws",
    "debug": "shell.debug",
    "deployments": "discovery.deployments",
    "dlq.messages": "events.dead_letters",
    "dlq.origin": "events.origin",
    "error_texts": "shell.error_texts",
    "file_routes": "discovery.file_routes",
    "former_retention": "discovery.former_retention",
    "help_text": "shell.help_text",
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
    "inventory": "discovery.inventory",
    "local.bucket_events": "local.inside.event_versions",
    "local.stack_resources": "local.inside",
    "options": "shell.options",
    "process": "shell.process",
    "producer_lookup": "discovery.producer_lookup",
    "profiles": "shell.profiles",
    "reconciler_lookup": "discovery.reconciler_lookup",
    "running_command": "shell.running_command",
    "selection": "events.selection",
    "signals": "shell.signals",
    "start_check": "discovery.start_check",
    "suggestions": "shell.suggestions",
    "terminal": "shell.terminal",
    "wheel": "init_wheel",
}


def install() -> None:
    sys.meta_path.append(FormerModuleFinder(_PACKAGE, _spec_of))


def _spec_of(module: str) -> ModuleSpec | None:
    new_path = MOVED_MODULES.get(module.removeprefix(f"{_PACKAGE}."))
    return moved_module(module, f"{_PACKAGE}.{new_path}") if new_path else None
