"""Registers the ``claim-check dlq`` commands."""

import typer

from claim_check_ops.cli.dlq.inspecting import export, list_, show
from claim_check_ops.cli.dlq.redriving import redrive, stop
from claim_check_ops.cli.dlq.repairing import delete, replace_

app = typer.Typer(
    help="Inspect and redrive dead-lettered messages. Run `list` to see why they failed, and fix the cause. Then "
    "preview the redrive with `redrive`, and start it with `redrive --go`.",
    short_help="Inspect and redrive dead-lettered messages.",
    no_args_is_help=True,
)
app.command(name="list")(list_)
app.command()(show)
app.command()(export)
app.command()(redrive)
app.command(name="replace")(replace_)
app.command()(stop)
app.command()(delete)
