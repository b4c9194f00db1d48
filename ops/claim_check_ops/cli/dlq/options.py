"""Options that the ``claim-check dlq`` commands share."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from claim_check_ops.shell.options import parse_since

DlqUrl = Annotated[str | None, typer.Option(help="URL of the dead-letter queue. Default: the consumer's.")]
Ingest = Annotated[str | None, typer.Option(help="Use this ingest instead of a consumer, for example Shop/files.")]
SourceQueue = Annotated[
    str | None,
    typer.Option(help="Name of the queue that the messages came from, such as a former one. Default: the consumer's."),
]
Causes = Annotated[
    list[str] | None, typer.Option("--cause", help="Only the group with this ID, as printed by `list`. Repeatable.")
]
Archive = Annotated[bool, typer.Option("--archive/--no-archive", help="Include archived messages.")]
ArchiveBucket = Annotated[str | None, typer.Option(help="Archive bucket. Default: the consumer's; none for an ingest.")]
Reasons = Annotated[
    list[str] | None, typer.Option("--reason", help="Only this reason, as printed by `list`. Repeatable.")
]
Errors = Annotated[
    list[str] | None,
    typer.Option("--error", help="Only errors that contain these whole words, such as `orders.py:42`. Repeatable."),
]
Ids = Annotated[
    list[str] | None,
    typer.Option("--id", help="Event ID or SQS message ID. Add --tenant if several tenants use it. Repeatable."),
]
Older = Annotated[
    Any,
    typer.Option(
        parser=parse_since, metavar="TIME", help="Only messages dead-lettered before then: 15m, 3d, 2026-07-06T10:00Z."
    ),
]
Since = Annotated[
    Any,  # float | datetime | None, but Typer doesn't support unions
    typer.Option(
        parser=parse_since, metavar="TIME", help="Only messages dead-lettered since then: 2h, 3d, 2026-07-06T10:00Z."
    ),
]
Count = Annotated[int, typer.Option("--limit", min=1, help="Maximum number of messages to read.")]
Everything = Annotated[bool, typer.Option("--all", help="Read all messages.")]
