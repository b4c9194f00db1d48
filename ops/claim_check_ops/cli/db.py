"""The ``claim-check db`` commands, which create and upgrade the inbox and outbox tables in PostgreSQL."""

from itertools import chain
from typing import Annotated

import typer

from claim_check_ops.cli.targets import DatabaseTarget, with_option_groups
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest
lazy from claim_check.sql import connecting as postgres
lazy from claim_check.sql import migrations
lazy from claim_check_ops.discovery.catalog import discover

app = typer.Typer(no_args_is_help=True, help="Create and upgrade the inbox and outbox tables in PostgreSQL.")


DatabaseUrl = Annotated[
    str | None,
    typer.Option(
        metavar="URL",
        help="Database URL, such as postgresql://owner@host/name, in the format of CLAIM_CHECK_INBOX_TABLE. "
        "Default: the database that your deployed inboxes and outboxes use.",
    ),
]


@app.command()
@with_option_groups
def migrate(
    *,
    database: DatabaseUrl = None,
    target: DatabaseTarget,
    sql: Annotated[
        bool, typer.Option("--sql", help="Only print the SQL, for Alembic or Flyway. It is safe to apply twice.")
    ] = False,
) -> None:
    """Create the tables, or upgrade them to this version of claim-check.

    Run this before you deploy a new version; functions on the previous version keep working with the new tables. It's
    safe to run repeatedly, even concurrently. Indexes are built without blocking writes, so the command waits for the
    database's open transactions to finish.

    Exits with 0 on success, 1 on a database error, and 2 on a usage error.
    """
    if sql:
        for text in chain.from_iterable(migrations.migrations().values()):
            for line in text.splitlines():
                terminal.echo(line)
        return
    url = database or discover().database_url(target)
    version = migrations.migrate(postgres.database(url))
    terminal.echo(f"The tables are at version {version}.")


@app.command()
@with_option_groups
def status(*, database: DatabaseUrl = None, target: DatabaseTarget) -> None:
    """Check whether a migration is pending, without changing anything.

    Exits with 0 if the tables are up to date, 1 if a migration is pending, and 2 on a database or usage error.
    """
    with terminal.exit_codes(failed=terminal.WRONG_USE):
        url = database or discover().database_url(target)
        pending = migrations.is_pending(postgres.database(url))
    if pending:
        same_options = "" if database is None else " with the same options"
        terminal.echo(f"A migration is pending. Fix: run {suggest('db migrate')}{same_options}")
        raise typer.Exit(terminal.FAILED)
    terminal.echo("The tables are up to date.")
