"""The console's search page, which the search box in the header opens."""

from __future__ import annotations

import os
import secrets
import time
from collections import Counter, deque
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from flask import redirect, render_template, request, url_for

from claim_check.errors import InvalidSetting
from claim_check_ops.cli.find import partial_loads
from claim_check_ops.discovery.deployments import COMPONENT_KINDS, deployed
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.operations.find.search import search
from claim_check_ops.shell.options import age_or_time
from claim_check_ops.ui.addresses import optional
from claim_check_ops.ui.paging import Page
from claim_check_ops.ui.rows import state_or_waiting

if TYPE_CHECKING:
    from collections.abc import Mapping

    from werkzeug import Response

    from claim_check_ops.operations.find.results import SearchResult
    from claim_check_ops.ui.receiver import Receiver

_KEPT_SEARCHES: Final = 5


@dataclass(frozen=True, kw_only=True)
class _Search:
    """The criteria and results of a finished search for events.

    Each result says where an event was found, such as in a consumer or an outbox. ``functions`` lets the page look up
    the Lambda function or worker for that place. Its keys are pairs such as ``("consumer", "orders")``.
    """

    criteria: Mapping[str, str]
    result: SearchResult
    functions: Mapping[tuple[str, str], str | None]
    at: float
    id: str = field(default_factory=lambda: secrets.token_hex(4))


class SearchPages:
    """The search view. It caches recent results, so that paging doesn't scan the tables again."""

    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._searches = deque[_Search](maxlen=_KEPT_SEARCHES)

    def search(self) -> Response | str:
        """Run a search like ``claim-check find``, or render a cached result."""
        typed = {name: request.args.get(name, "") for name in ("id", "tenant", "since", "before")}
        criteria = {name: value if name == "id" else value.strip() for name, value in typed.items() if value.strip()}
        for kept in list(self._searches):
            if kept.id == optional("result") and kept.criteria == criteria:
                return _show(kept)
        new = self._search(criteria)
        self._searches.append(new)
        address = url_for("search", **criteria, result=new.id, reveal=optional("reveal"))  # type: ignore[arg-type]  # no name begins with _
        return redirect(address, HTTPStatus.SEE_OTHER)

    def _search(self, criteria: Mapping[str, str]) -> _Search:
        times = {name: age_or_time(criteria[name]) for name in ("since", "before") if name in criteria}
        now = time.time()
        if times.get("since", 0.0) >= min(now, times.get("before", now)):
            raise InvalidSetting(
                "The time range is empty. Fix: make Since earlier than Before, and earlier than now. "
                "A time without an offset is in UTC"
            )
        result = search(
            current_inventory(),
            os.environ,
            tenants=[criteria["tenant"]] if "tenant" in criteria else [],
            # Spaces around an ID may be part of it, or may come from pasting.
            ids=sorted({criteria["id"], criteria["id"].strip()}) if "id" in criteria else [],
            since=times.get("since"),
            before=times.get("before"),
            receive=self._receiver.sample,
        )
        return _Search(criteria=criteria, result=result, functions=_functions(), at=now)


def _show(kept: _Search) -> str:
    events = [replace(event, state=state_or_waiting(event.state, event.reason)) for event in kept.result.events]
    state = optional("state")
    return render_template(
        "search.html",
        search=kept,
        states=Counter(event.state for event in events).most_common(),
        state=state,
        reveal=optional("reveal"),
        partial_loads=list(partial_loads(kept.result.events)),
        page=Page([event for event in events if state in {None, event.state}]),
    )


def _functions() -> dict[tuple[str, str], str | None]:
    functions = {}
    for settings, (first, *_) in deployed(current_inventory(), os.environ):
        kind = COMPONENT_KINDS[settings]
        functions[kind.noun, first.variables.get(kind.service) or first.variables[kind.name]] = first.deployed_name
    return functions
