"""Keeps the old paths of the CLI's moved modules and names importable."""

from __future__ import annotations

import sys
from importlib import import_module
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

MOVED_NAMES: Final = {
    "discovery.deployments.BY_HAND": "discovery.reconciler_lookup",
    "discovery.deployments.DEFAULT_BEFORE_SEND_SECONDS": "discovery.producer_lookup",
    "discovery.deployments.Deployment": "discovery.inventory",
    "discovery.deployments.producer_output": "discovery.producer_lookup",
    "discovery.deployments.producer_settings": "discovery.producer_lookup",
    "discovery.deployments.reconciler_settings": "discovery.reconciler_lookup",
    "dlq.views.Groups": "dlq.listing",
    "dlq.views.REDRIVE_NEEDS_A_CHANGE": "dlq.listing_views",
    "dlq.views.dry_run": "dlq.redrive_views",
    "dlq.views.estimate": "dlq.redrive_views",
    "dlq.views.file_is_at_fault": "dlq.listing_views",
    "dlq.views.group_facts": "dlq.listing_views",
    "dlq.views.group_lines": "dlq.listing_views",
    "dlq.views.load_advice": "dlq.listing",
    "dlq.views.plan": "dlq.redrive_views",
    "dlq.views.plan_table": "dlq.redrive_views",
    "dlq.views.report_lines": "dlq.redrive_views",
    "dlq.views.stayed_table": "dlq.redrive_views",
    "dlq.views.suggests_replace": "dlq.listing",
    "dlq.views.with_checked_payloads": "dlq.listing",
}
"""The module that now has each name. The old module must end with ``forward(__name__, moved_name)``."""


def moved_name(module: str, name: str) -> object:
    """Return a name that has moved out of a module."""
    new_path = MOVED_NAMES.get(f"{module}.{name}".removeprefix(f"{_PACKAGE}."))
    if new_path is None:
        raise AttributeError(f"module {module!r} has no attribute {name!r}")
    return getattr(import_module(f"{_PACKAGE}.{new_path}"), name)


def install() -> None:
    sys.meta_path.append(FormerModuleFinder(_PACKAGE, _spec_of))


def _spec_of(module: str) -> ModuleSpec | None:
    new_path = MOVED_MODULES.get(module.removeprefix(f"{_PACKAGE}."))
    return moved_module(module, f"{_PACKAGE}.{new_path}") if new_path else None
