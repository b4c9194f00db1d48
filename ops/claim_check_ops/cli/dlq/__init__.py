"""The ``claim-check dlq`` commands. Each module declares a command's options, and renders its operation's result."""

import typer

from claim_check_ops.cli.dlq import delete, export, listing, redrive, replace, show

app = typer.Typer(
    help="Inspect and redrive dead-lettered messages. Run `list` to see why they failed, and fix the cause. Then "
    "preview the redrive with `redrive`, and start it with `redrive --go`.",
    short_help="Inspect and redrive dead-lettered messages.",
    no_args_is_help=True,
)
app.command("list")(listing.list_)
app.command("show")(show.show)
app.command("export")(export.export)
app.command("redrive")(redrive.redrive)
app.command("replace")(replace.replace_)
app.command("stop")(redrive.stop)
app.command("delete")(delete.delete_)
