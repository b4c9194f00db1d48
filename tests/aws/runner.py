"""Runs checks concurrently, and turns the way that each one ends into a result."""

import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

from botocore.exceptions import ClientError

from tests.aws.output import say

PASSED = "passed"
FAILED = "FAILED"
UNDECIDED = "undecided"
NOT_RUN = "not run"


class Mismatch(Exception):
    """What happened isn't what a check expects."""


class Undecided(Exception):
    """A check couldn't bring about the situation that it's about."""


class Stopped(BaseException):
    """Ends a check's thread after an interrupt."""


@dataclass(frozen=True)
class Result:
    name: str
    outcome: str = NOT_RUN
    seconds: float = 0
    detail: str = ""


def expect(what, found, expected):
    if found != expected:
        raise Mismatch(f"{what}: expected {expected!r}, found {found!r}")


def needs_aws(check):
    """Mark a check whose subject is AWS's own behavior. It runs on the emulator too, but can't pass there."""
    check.needs_aws = True
    return check


class Runner:
    """Runs phases of checks, one phase after another.

    Attributes:
        results: Each check's result so far, keyed by the check.
    """

    def __init__(self, phases):
        self._phases = phases
        self.results = {check: Result(check.__name__.replace("_", " ")) for phase in phases for check in phase}

    def run(self, app):
        for phase in self._phases:
            with ThreadPoolExecutor(len(phase)) as pool:
                try:
                    for future in [pool.submit(self._record, check, app) for check in phase]:
                        future.result()
                except KeyboardInterrupt:
                    app.stopping.set()
                    raise

    def _record(self, check, app):
        began = time.monotonic()
        outcome, detail = _outcome(check, app)
        if app.stopping.is_set():  # the interrupt may be what ended it
            return
        result = replace(self.results[check], outcome=outcome, seconds=time.monotonic() - began, detail=detail)
        self.results[check] = result
        say(f"{outcome:>9}  {result.name}")


def _outcome(check, app):
    is_rehearsal = app.account.is_emulator and getattr(check, "needs_aws", False)
    try:
        observed = check(app) or ""
    except Undecided as reason:
        return UNDECIDED, str(reason)
    except (Mismatch, TimeoutError, ClientError) as error:
        if is_rehearsal:
            return UNDECIDED, f"Needs AWS. The emulator differs: {error}"
        return FAILED, str(error)
    except Exception as error:  # noqa: BLE001 - one check's error must not hide the other results
        place = traceback.extract_tb(error.__traceback__)[-1]
        return FAILED, f"{type(error).__name__}: {error} ({Path(place.filename).name}:{place.lineno})"
    if is_rehearsal:
        return UNDECIDED, f"Needs AWS. The emulator agrees. {observed}".rstrip()
    return PASSED, observed
