"""What every page needs: the request's parameters, links, paging, forms that act once, and pages for results."""

import math
import secrets
import threading
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from functools import wraps
from http import HTTPStatus
from typing import Any, Final, cast

import typer
from flask import current_app, render_template, request, url_for
from werkzeug import Response
from werkzeug.exceptions import MethodNotAllowed, NotFound

from claim_check.errors import InvalidSetting
from claim_check_ops.discovery.catalog import Target, discover
from claim_check_ops.discovery.components import Consumer
from claim_check_ops.shell.aws import explained
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.ui.formats import outside_of

PAGE_SIZE: Final = 25


def remembered[Item](name: str, create: Callable[[], Item]) -> Item:
    """Return the object that this console keeps under a name, across requests."""
    return cast("Item", current_app.extensions.setdefault(name, create()))


def function_name() -> str | None:
    """Return the ``function`` parameter: the name of the Lambda function or worker that the page is about."""
    return optional("function")


def page_target() -> Target:
    return Target(function=function_name())


def optional(name: str) -> str | None:
    return request.args.get(name) or None


def required(name: str, *, label: str | None = None) -> str:
    return _filled(label or name, request.values.get(name, ""))


def repeated(name: str) -> list[str]:
    return [_filled(name, value) for value in dict.fromkeys(request.values.getlist(name))]


def link(page: str, **values: Any) -> str:
    """Return the URL of another page for the same consumer or outbox."""
    return url_for(page, **{"function": function_name(), **values})


def consumer_command(*words: str, **options: object) -> str:
    """Return a command line that selects the page's consumer. It's looked up once, so a progress page calls no AWS."""
    selectors = remembered("selectors", dict[str, str])
    function = function_name()
    if function is not None and function not in selectors:
        selectors[function] = discover().one(Consumer, page_target()).selector
    return suggest(*words, selector=selectors.get(function or "", ""), **options)


def _filled(name: str, value: str) -> str:
    if not value.strip():
        raise InvalidSetting(f"The field '{name}' is empty. Fix: go back, and fill it in")
    return value


class Page[Item]:
    """The slice of a list that the ``page`` parameter selects, if it exists. ``first`` and ``last`` count from 1."""

    def __init__(self, items: Sequence[Item]) -> None:
        self.total = len(items)
        self.pages = max(1, math.ceil(self.total / PAGE_SIZE))
        self.number = min(max(1, request.args.get("page", 1, int)), self.pages)
        start = (self.number - 1) * PAGE_SIZE
        self.items = items[start : start + PAGE_SIZE]
        self.first = start + 1
        self.last = start + len(self.items)


@dataclass(slots=True)
class _Submission:
    lock: threading.Lock = field(default_factory=threading.Lock)
    response: Response | str | None = None


def action_link(action: str, **values: Any) -> str:
    """Return the URL for a form to post to. It's unique, so that the form acts again once its page is reloaded."""
    return link(action, **values, form=secrets.token_hex(8))


def once_per_form(action: Callable[[], Response | str]) -> Callable[[], Response | str]:
    """Give a repeated request the first one's response, unless that was an exception.

    After a double click or a reload, the browser would otherwise show only that the work was already done.
    """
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


def result_page(heading: str, text: str, *, succeeded: bool = True) -> str:
    """Render the result of an action. Any text after ``Fix:`` goes in a separate paragraph."""
    data = [value for values in request.values.listvalues() for value in values]  # an error can quote any parameter
    fix = ""
    if separator := next(outside_of(data, r"\. Fix: ", text), None):
        fix = text[separator.end() :]
        text = text[: separator.start()]
    return render_template("result.html", heading=heading, text=text, fix=fix, data=data, succeeded=succeeded)


def error_page(error: Exception) -> tuple[str, int]:
    if isinstance(error, NotFound):
        text = "There is no such page. Fix: start again from the status"
        return result_page("Page not found", text, succeeded=False), HTTPStatus.NOT_FOUND
    if isinstance(error, MethodNotAllowed):
        text = "This is the address of an action, and opening it changes nothing. Fix: start again from the status"
        return result_page("Nothing to show", text, succeeded=False), HTTPStatus.METHOD_NOT_ALLOWED
    if isinstance(error, InvalidSetting | typer.BadParameter):
        return result_page("That did not work", explained(error), succeeded=False), HTTPStatus.BAD_REQUEST
    return result_page("A request failed", explained(error), succeeded=False), HTTPStatus.BAD_GATEWAY
