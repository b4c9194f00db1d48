"""Options that several commands share."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from claim_check_ops import terminal

MIN_RATE: Final = 0.001


def selecting(values: list[str] | None) -> list[str] | None:
    """Refuse an empty value, such as that of an unset variable, which would select everything."""
    if any(not one.strip() for one in values or ()):
        raise typer.BadParameter("must not be empty. To select everything, leave the option out")
    return values


Function = Annotated[str | None, typer.Option(help="Lambda function of the consumer.")]
Consumer = Annotated[str | None, typer.Option(help="Name of the consumer, if you have more than one.")]
Tenants = Annotated[list[str] | None, typer.Option("--tenant", callback=selecting, help="Tenant. Repeatable.")]
Types = Annotated[list[str] | None, typer.Option("--type", callback=selecting, help="Event type. Repeatable.")]
Go = Annotated[bool, typer.Option("--dry-run/--go", help="Print what would be done, or do it.")]
Note = Annotated[str, typer.Option(help="Why you do this. It is stored with your name.")]
Rate = Annotated[float, typer.Option(min=MIN_RATE, help="Messages per second.")]
BytesPerSecond = Annotated[
    float | None,
    typer.Option(parser=terminal.size, metavar="SIZE", help="Payload bytes per second: 20MiB. Default: no limit."),
]
