"""Patches that spare the tests work which the emulator, botocore, and typer would repeat hundreds of times."""

import functools
import os
from pathlib import Path

import botocore.session
import typer.testing
from botocore.hooks import EventAliaser
from botocore.loaders import JSONFileLoader

from claim_check_ops.local import server as emulator_process


def speed_up_libraries():
    # Each emulator would unpack and compile the same code of functions again, for one or two seconds.
    emulator_process.Server._code_folder = Path(os.environ["TMPDIR"])
    # An emulator that is asked to stop waits for its idle connections, until it is killed a second later.
    emulator_process._STOP_SECONDS = 0
    # Every session finds and parses its service descriptions again, for 0.1 s; tests make hundreds of sessions.
    botocore.session.create_loader = functools.cache(botocore.session.create_loader)
    JSONFileLoader.load_file = staticmethod(functools.cache(JSONFileLoader().load_file))
    # It also compares each event's name with a table of former names, which is the same for all sessions.
    EventAliaser._alias_event_name = staticmethod(functools.cache(EventAliaser(None)._alias_event_name))
    # Likewise, typer reads the signatures of all commands for each one that a test runs.
    typer.testing._get_command = functools.cache(typer.main.get_command)
