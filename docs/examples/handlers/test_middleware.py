"""A middleware that logs how long each call of a handler takes, and its test."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from claim_check import Message, Router
from claim_check.testing import run


@contextmanager
def timed(message: Message) -> Iterator[None]:
    began = time.monotonic()
    try:
        yield
    finally:
        message.logger.info("Handled", seconds=time.monotonic() - began)


router = Router(middleware=[timed])


@dataclass
class Login:
    country: str


@router.on("LoggedIn")
async def note_login(login: Login, message: Message) -> None:
    message.logger.info("Logged in", country=login.country)


def test_the_call_is_timed(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level("INFO"):
        run(router, {"country": "NZ"}, event_type="LoggedIn")
    assert caplog.messages == ["Logged in", "Handled"]
