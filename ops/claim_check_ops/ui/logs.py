"""Searches CloudWatch Logs for the lines about one message."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check_ops.shell import aws
from claim_check_ops.shell.terminal import iso

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check_ops.discovery.inventory import DeployedFunction

_PAGES: Final = 10
_MARGIN_SECONDS: Final = 60


class LogLine(NamedTuple):
    """A log line, or a note about the log that has only ``text``."""

    at: str = ""
    code: str = ""
    frames: str = ""
    text: str = ""


def log_lines(function: DeployedFunction, row: InboxRow) -> Iterator[LogLine]:
    """Yield each log line about an inbox row's message.

    If the logs can't be read, yield an entry that explains why.
    """
    if function.logs is None:
        yield LogLine(text=f"The consumer does not run in Lambda: search its output for {row.sqs_message_id}.")
        return
    wanted: dict[str, str | None] = {"sqsMessageId": row.sqs_message_id}
    if row.message_id:
        wanted = {"messageId": row.message_id, "tenantId": row.tenant_id}
    pattern = " && ".join(f"$.{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in wanted.items())
    search = aws.client("logs").get_paginator("filter_log_events")
    pages = search.paginate(
        logGroupName=function.logs,
        filterPattern=f"{{ {pattern} }}",
        startTime=int(1000 * max(0, row.first_seen_at - _MARGIN_SECONDS)),
        endTime=int(1000 * (row.updated_at + _MARGIN_SECONDS)),
    )
    try:
        for number, page in enumerate(islice(pages, _PAGES), 1):
            for event in page["events"]:
                with suppress(ValueError, AttributeError):  # the emulator ignores the filter pattern
                    if (line := json.loads(event["message"])).items() >= wanted.items():
                        at = iso(event["timestamp"] / 1000)
                        yield LogLine(at, line.get("errorCode", ""), line.get("frames", ""), line.get("message", ""))
            if number == _PAGES and page.get("nextToken"):
                yield LogLine(text="The rest of the log was not searched.")
    except (ClientError, BotoCoreError) as error:
        yield LogLine(text=f"The log cannot be read (logs:FilterLogEvents): {code_of(error)}")
