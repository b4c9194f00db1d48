"""The arguments and options that several ``dlq`` commands take."""

from dataclasses import dataclass
from typing import Annotated, Any

import typer

from claim_check_ops.cli.targets import OptionGroup
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.options import Tenants, Types, parse_since, time_option

Identity = Annotated[str, typer.Argument(help="Event ID or SQS message ID.", metavar="ID")]
DlqUrl = Annotated[str | None, typer.Option(help="URL of the dead-letter queue. Default: the consumer's.")]


def _repeatable(flag: str, description: str) -> Any:
    return typer.Option(flag, help=f"{description} Repeatable.")


def _selection(
    *,
    reason: Annotated[list[str] | None, _repeatable("--reason", "Only this reason, as printed by `list`.")] = None,
    error: Annotated[
        list[str] | None, _repeatable("--error", "Only errors that contain these whole words, such as `orders.py:42`.")
    ] = None,
    cause: Annotated[
        list[str] | None, _repeatable("--cause", "Only the group with this ID, as printed by `list`.")
    ] = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Annotated[
        list[str] | None, _repeatable("--id", "Event ID or SQS message ID. Add --tenant if several tenants use it.")
    ] = None,
    # These are float | datetime | None, but Typer doesn't support unions.
    older_than: Annotated[
        Any, time_option("Only messages dead-lettered before then: 15m, 3d, 2026-07-06T10:00Z.", parse_since)
    ] = None,
    since: Annotated[
        Any, time_option("Only messages dead-lettered since then: 2h, 3d, 2026-07-06T10:00Z.", parse_since)
    ] = None,
) -> Selection:
    return Selection(
        reasons=reason or (),
        errors=error or (),
        causes=cause or (),
        tenants=tenant or (),
        types=event_type or (),
        ids=identity or (),
        older_than=older_than,
        newer_than=since,
    )


@dataclass(frozen=True, kw_only=True)
class QueueOptions:
    dlq_url: DlqUrl = None
    source_queue: Annotated[
        str | None,
        typer.Option(
            help="Name of the queue that the messages came from, such as a former one. Default: the consumer's."
        ),
    ] = None
    archive: Annotated[bool, typer.Option("--archive/--no-archive", help="Include archived messages.")] = True
    archive_bucket: Annotated[str | None, typer.Option(help="Archive bucket. Default: the deployed one.")] = None


Filters = Annotated[Selection, OptionGroup(_selection)]
Queue = Annotated[QueueOptions, OptionGroup(QueueOptions)]
