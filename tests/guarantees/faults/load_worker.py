"""A worker process that loads a file, and is killed shortly after it has reached a chosen row."""

import os
import signal
import threading
from functools import partial

from claim_check.aws import wiring
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from tests.support.loads import load

VISIBILITY_SECONDS = 2
BATCH_ROWS = 50
"""Few, so that PostgreSQL has many commits in a small file, too, and kills hit some of them."""

OVERRUN_ROWS = 200
"""The most rows that it handles while the kill is pending. The kill therefore comes before the end on any machine."""


def work(environment, dies_behind=None, delay=0.0):
    """Work until killed: ``delay`` seconds after row number ``dies_behind`` was begun, if there is one."""
    os.environ.update(environment)
    kill = partial(os.kill, os.getpid(), signal.SIGKILL)

    def before_row(number):
        if dies_behind is None:
            return
        if number == dies_behind:
            threading.Timer(delay, kill).start()
        if number >= dies_behind + OVERRUN_ROWS:
            kill()

    settings = ConsumerSettings.from_environment(environment)
    handler = partial(load, before_row=before_row, size=BATCH_ROWS)
    wiring.worker(settings, handler=handler, visibility_seconds=VISIBILITY_SECONDS, runtime=Runtime()).run()
