"""Runs ``claim-check`` in the test's process."""

import os

from typer.testing import CliRunner

from claim_check_ops import cli


def run_cli(*words, env=None, settings=None, app=cli.app, **options):
    """Run a command, and return its exit code and output. An exception that the command doesn't handle is raised.

    Args:
        words: The command and its arguments.
        env: Environment variables to set meanwhile. None removes one.
        settings: Like ``env``, but also removes every other ``CLAIM_CHECK_`` variable.
        app: Another Typer program to run, such as the demo.
        options: More arguments of `CliRunner.invoke`, such as ``input``.
    """
    variables = dict(env or {})
    if settings is not None:
        variables |= {name: None for name in os.environ if name.startswith("CLAIM_CHECK_")} | dict(settings)
    return CliRunner().invoke(app, words, env=variables, catch_exceptions=False, **options)
