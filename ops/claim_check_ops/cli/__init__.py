"""Assembles the ``claim-check`` CLI from the modules that define its commands."""

import re
from functools import cached_property
from importlib.metadata import version
from typing import Annotated, Any, Final

import typer
from typer.core import TyperGroup

from claim_check_ops.cli import (
    catch_up,
    db,
    dlq,
    erase,
    find,
    inbox,
    ingest,
    init,
    outbox,
    reconcile,
    send,
    status,
    ui,
    verify,
    webhooks,
    worker,
)
from claim_check_ops.cli.global_options import Debug, GlobalOptions, Local, Profile, Region, pass_down
from claim_check_ops.discovery.inventory import new_inventory
from claim_check_ops.plan import plan
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import CheckedNames
from claim_check_ops.shell.windows_paths import expand_paths_on_windows
lazy from claim_check_ops.local.commands import app as local_app

_SECTIONS: Final = {
    "Build": {
        "init": "Create a project with a pipeline, a handler, and tests.",
        "local": "Run your CDK app on a local emulator.",
        "plan": "Estimate monthly cost and throughput.",
        "db": "Create or upgrade the PostgreSQL tables.",
        "verify": "Check a deployed stack with test events.",
    },
    "Send and receive": {
        "send": "Publish files as events.",
        "worker": "Process a queue outside Lambda.",
        "webhooks": "Manage the HTTPS endpoints that receive events.",
    },
    "Operate": {
        "status": "Show what needs attention, and what to run next.",
        "find": "Find events by tenant, time, type, ID, or dropped file.",
        "dlq": "Inspect, repair, and redrive failed messages.",
        "ui": "Open the web console.",
        "inbox": "Inspect, skip, or rerun a consumer's events.",
        "outbox": "Inspect, retry, or discard unsent messages.",
        "catch-up": "Enqueue files in S3 that a consumer never received.",
        "ingest": "Compare an ingest's bucket with its ledger.",
        "reconcile": "Report orphaned and missing payloads.",
        "erase": "Delete the data of a tenant or of single events.",
    },
}
"""The command list in ``--help``: a summary of each command, with the most used ones first in each section."""


def _adapt(group: Any, command: Any) -> None:
    pass_down(group, command)
    expand_paths_on_windows(command)
    options = {option: parameter for parameter in command.params for option in parameter.opts}
    if "--consumer" in options and "--pipeline" not in options:  # a pipeline has the same name as its consumer
        options["--consumer"].opts.append("--pipeline")
    command.short_help = command.help.partition("\n")[0]  # or Typer would cut it off
    command.help = re.sub(r"\n+- ", "\n\n- ", command.help.replace("\n  ", " "))  # or it would join a list's items
    for subcommand in vars(command).get("commands", {}).values():  # vars() avoids loading a lazy group
        _adapt(command, subcommand)


class _Commands(GlobalOptions, CheckedNames):
    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        for command in self.commands.values():
            _adapt(self, command)

    def main(self, *arguments: Any, **settings: Any) -> Any:
        settings["windows_expand_args"] = False  # see `expand_paths_on_windows`
        return super().main(*arguments, **settings)

    def format_commands(self, _: Any, formatter: Any) -> None:
        for section, summaries in _SECTIONS.items():
            with formatter.section(section):
                formatter.write_dl(list(summaries.items()))


class _LocalCommands(TyperGroup):
    """The ``claim-check local`` group. It's loaded on first use, so that other commands don't import the emulator."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        del self.commands  # the empty dict that typer assigns would shadow the property below

    @cached_property
    def commands(self) -> Any:  # type: ignore[override]
        local_app.rich_markup_mode = app.rich_markup_mode
        commands = typer.main.get_group(local_app).commands
        for command in commands.values():
            _adapt(self, command)
        return commands


app = typer.Typer(
    name="claim-check",
    cls=_Commands,
    no_args_is_help=True,
    pretty_exceptions_show_locals=False,
    rich_markup_mode=None,  # Rich's table of options cuts off their names in a narrow terminal
)
app.add_typer(db.app, name="db")
app.add_typer(dlq.app, name="dlq")
app.add_typer(ingest.app, name="ingest")
app.add_typer(
    typer.Typer(cls=_LocalCommands),
    name="local",
    help="Run your CDK app on a local emulator, without an AWS account.",
    no_args_is_help=True,
)
app.add_typer(inbox.app, name="inbox")
app.add_typer(outbox.app, name="outbox")
app.add_typer(webhooks.app, name="webhooks")
app.command()(init.init)
app.command()(plan)
app.command()(status.status)
app.command()(find.find)
app.command()(ui.ui)
app.command()(reconcile.reconcile)
app.command()(catch_up.catch_up)
app.command()(erase.erase)
app.command()(send.send)
app.command()(verify.verify)
app.command()(worker.worker)


def _show_version(wanted: bool) -> None:  # noqa: FBT001 - typer passes the value positionally
    if wanted:
        terminal.echo(f"claim-check-sqs {version('claim-check-sqs')}")
        raise typer.Exit


@app.callback()
def options(
    context: typer.Context,
    *,
    _local: Local = False,
    _profile: Profile = None,
    _region: Region = None,
    _debug: Debug = False,
    _version: Annotated[
        bool, typer.Option("--version", callback=_show_version, is_eager=True, help="Print the version.")
    ] = False,
) -> None:
    """Build claim-check pipelines, send events through them, and find and repair failures.

    You can put --local, --profile, --region, and --debug before or after the subcommand. Any `CLAIM_CHECK_*` variables
    in your shell still apply, so unset those that name another account's queue, table, or bucket. A worker's variables
    limit `status`, `find`, and `erase` to its consumer.
    """
    context.with_resource(new_inventory(terminal.warn))
