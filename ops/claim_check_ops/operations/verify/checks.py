"""The building blocks of ``verify``: checks, the loop that runs them concurrently, and cleanup helpers."""

import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final, Protocol

from claim_check.aws.session import shared
from claim_check_ops.discovery.start_check import CannotStart
from claim_check_ops.shell.aws import AWS_ERRORS, without_credentials

_POLL_SECONDS: Final = 0.2


_ACCOUNT: Final = re.compile(r"(?<!\d)\d{12}(?!\d)")


type Steps = Iterator[str]
"""A check's generator. It yields the latest observed outcome, and returns when that outcome is final."""


@dataclass(slots=True)
class Check:
    """One check of a component: what is sent, the expected outcome, and the steps that send it and poll."""

    of: str
    sent: str
    expected: str
    steps: Steps
    found: str = ""
    seconds: float = 0.0
    start_failure: str | None = None

    @property
    def holds(self) -> bool:
        return self.found == self.expected


class Test(Protocol):
    """A group of checks for one component or route of a stack."""

    name: str

    def checks(self) -> Iterator[Check]:
        """Yield this group's checks without running them. `run` then runs the checks concurrently."""

    def clean_up(self, left: list[str], /) -> None:
        """Delete what the checks created, and append a description of anything that remains to ``left``."""


class NotTested(Exception):
    """Part of a stack can't be tested. The message says why."""


def run(checks: Sequence[Check], *, timeout: float) -> None:
    """Advance all checks in turn until they've finished, or until ``timeout`` seconds have passed."""
    began = time.monotonic()
    running = list(checks)
    while running and time.monotonic() - began < timeout:
        for check in list(running):
            try:
                check.found = next(check.steps)
                check.seconds = round(time.monotonic() - began, 1)
            except StopIteration:
                running.remove(check)
            except CannotStart as error:
                check.found = "function cannot start"
                check.start_failure = without_accounts(str(error))
                running.remove(check)
            except AWS_ERRORS as error:
                check.found = error_text(error)
                running.remove(check)
        time.sleep(_POLL_SECONDS)


def delete_object(bucket: str, key: str, version_id: str | None) -> None:
    version: Any = {"VersionId": version_id} if version_id else {}
    shared().s3.delete_object(Bucket=bucket, Key=key, **version)


@contextmanager
def noting(left: list[str], what: str) -> Iterator[None]:
    """Catch a failure to delete ``what``, and record it in ``left`` instead of raising."""
    try:
        yield
    except AWS_ERRORS as error:
        left.append(f"{what} ({error_text(error)})")


def error_text(error: Exception) -> str:
    """Format an error, redacting credentials and the account IDs that appear in ARNs and URLs."""
    return without_accounts(f"{type(error).__name__}: {without_credentials(str(error))}")


def without_accounts(text: str) -> str:
    return _ACCOUNT.sub("ACCOUNT", text)
