"""The console page that lists a consumer's dead-lettered messages."""

from __future__ import annotations

from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING

from flask import redirect, render_template

from claim_check_ops.cli.dlq.inspecting import DEFAULT_SAMPLE
from claim_check_ops.operations.dlq.queue import find_dlq
from claim_check_ops.ui.addresses import function_name, link, optional, repeated
from claim_check_ops.ui.paging import Page

if TYPE_CHECKING:
    from werkzeug import Response

    from claim_check_ops.ui.receiver import Receiver
    from claim_check_ops.ui.suggestions import Suggestions


class DeadLetterPages:
    """The view for the dead letter list. The URL holds the snapshot ID, filters, page number, and selection."""

    def __init__(self, receiver: Receiver, suggestions: Suggestions) -> None:
        self._receiver = receiver
        self._suggestions = suggestions

    def dead_letters(self) -> Response | str:
        """Render the equivalent of ``dlq list --messages``.

        If there is no stored snapshot of the queue to show, take a snapshot and redirect to page 1.
        """
        dlq = find_dlq(function_name())
        filters = {name: optional(name) for name in ("cause", "tenant", "type", "text")}
        snapshot = self._receiver.kept(dlq, optional("snapshot"))
        if snapshot is None:
            limit = None if optional("all") else DEFAULT_SAMPLE
            snapshot = self._receiver.read(dlq, limit, partial(self._suggestions.for_consumer, "dlq"))
            replaced = "yes" if optional("snapshot") else None
            address = link("dead_letters", snapshot=snapshot.id, replaced=replaced, **filters)
            return redirect(address, HTTPStatus.SEE_OTHER)
        matching = snapshot.matching(**filters)
        wanted = set(repeated("id"))
        return render_template(
            "dead_letters.html",
            settings=dlq.settings,
            snapshot=snapshot,
            outdated=snapshot.why_outdated(depth=dlq.describe().total, now=dlq.runtime.now()),
            filters=filters,
            page=Page(matching),
            selected=[entry.id for entry in matching if entry.id in wanted],
        )
