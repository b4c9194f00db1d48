"""Makes a form act once, even after a double click or a reload.

A browser shows only the response to its last request, which would otherwise find the work done and report a failure.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from functools import wraps
from typing import TYPE_CHECKING, Any

from flask import request

from claim_check_ops.ui.addresses import link, optional

if TYPE_CHECKING:
    from werkzeug import Response


@dataclass(slots=True)
class _Submission:
    lock: threading.Lock = field(default_factory=threading.Lock)
    response: Response | str | None = None


def action_link(action: str, **values: Any) -> str:
    """Return the URL for a form to post to. It's unique, so that the form acts again once its page is reloaded."""
    return link(action, **values, form=secrets.token_hex(8))


def once_per_form(action: Callable[[], Response | str]) -> Callable[[], Response | str]:
    """Wrap a view so that a repeated request gets the first one's response. After an exception, it runs again."""
    submissions: dict[Hashable, _Submission] = {}

    @wraps(action)
    def view() -> Response | str:
        if optional("form") is None:
            return action()
        parameters = (*request.args.items(multi=True), *request.form.items(multi=True))
        submission = submissions.setdefault(parameters, _Submission())
        with submission.lock:
            if submission.response is None:
                submission.response = action()
            return submission.response

    return view
