"""``make test-aws``: deploys a small app to an account, tests it, and removes it."""

import argparse
import os
import signal
import sys
import tempfile
import time
from pathlib import Path

from claim_check_ops.shell.signals import uninterrupted
from tests.aws import removal, report
from tests.aws.account import Rejected, confirmed_account, require_bootstrap, require_lasting_credentials
from tests.aws.checks import PHASES
from tests.aws.deployed_app import DeployedApp
from tests.aws.deployment import deploy
from tests.aws.logged_errors import logged_errors
from tests.aws.names import new_run_name
from tests.aws.output import say
from tests.aws.runner import FAILED, NOT_RUN, PASSED, Result, Runner

_REJECTED = 2
_INTERRUPTED = 130


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.aws", description=__doc__)
    parser.add_argument("--account", default="", help="the ID of the account that your credentials belong to")
    parser.add_argument("--remove", default="", metavar="RUN", help="only remove what a killed run left behind")
    arguments = parser.parse_args()
    try:
        account = confirmed_account(arguments.account)
        # The CDK and boto3 prefer different variables.
        os.environ["AWS_REGION"] = os.environ["AWS_DEFAULT_REGION"] = account.region
        say(f"Region: {account.region} ({account.place}, at {account.endpoint_url})")
        if arguments.remove:
            removal.require_run(account, arguments.remove)
            return int(_remove(account, arguments.remove).outcome == FAILED)
        require_lasting_credentials()
        require_bootstrap(account)
        _interrupt_only_once()
        with tempfile.TemporaryDirectory(prefix="test-aws-") as folder:
            return _run(account, Path(folder))
    except Rejected as reason:
        sys.stderr.write(f"{reason}\nNothing was created or deleted.\n")
        return _REJECTED
    except KeyboardInterrupt:
        return _INTERRUPTED


def _interrupt_only_once():
    """Treat SIGTERM and SIGHUP like Ctrl-C, and ignore repeats, which could otherwise skip the cleanup."""
    numbers = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]

    def interrupt(*_):
        for number in numbers:
            signal.signal(number, signal.SIG_IGN)
        raise KeyboardInterrupt

    for number in numbers:
        if signal.getsignal(number) != signal.SIG_IGN:  # respect nohup
            signal.signal(number, interrupt)


def _run(account, folder):
    from tests.aws import app, plan  # the CDK takes seconds to load, so load it after the account is confirmed

    name = new_run_name()
    assembly = folder / "first"
    upgrade = folder / "upgrade"
    app.synthesize(account, name, assembly, is_upgraded=False)
    say(plan.describe(account, name, app.synthesize(account, name, upgrade, is_upgraded=True)))
    say(f"If this run is killed, clean up with: {_removal_command(account, name)}\n")
    runner = Runner(PHASES)
    deployment = Result("the stack deploys")
    was_interrupted = False
    began = time.monotonic()
    try:
        try:
            outputs = deploy(name, assembly)
        except Exception as error:  # noqa: BLE001 - the table reports it
            deployment = Result(deployment.name, FAILED, time.monotonic() - began, str(error))
        else:
            deployment = Result(deployment.name, PASSED, time.monotonic() - began)
            _test(runner, DeployedApp.connect(account, name, outputs, upgrade))
    except KeyboardInterrupt:
        was_interrupted = True
    finally:
        removed = _remove(account, name)
    results = [deployment, *runner.results.values(), removed]
    say("\nFor a bug report, copy only what follows. An undecided test can't pass or fail where it ran.")
    say(f"\n{report.table(account, results)}")
    if was_interrupted:
        return _INTERRUPTED
    return int(any(result.outcome in {FAILED, NOT_RUN} for result in results))


def _test(runner, app):
    runner.run(app)
    if any(result.outcome == FAILED for result in runner.results.values()):
        try:
            say(f"\n{report.error_list(logged_errors(app))}\n")
        except Exception as error:  # noqa: BLE001 - the results matter more than the logs
            say(f"The functions' logs can't be read: {error}")


def _remove(account, name):
    began = time.monotonic()
    with uninterrupted():
        remaining = "; ".join(removal.remove(account, name))
    if remaining:
        command = _removal_command(account, name)
        say(f"Not removed: {remaining}")
        say(f"Fix: remove the cause, or sign in again if your credentials have expired. Then run {command}")
    else:
        say(f"Nothing remains of {name} in {account.region}. {removal.KEPT_BY_AWS}")
    return Result("everything is removed", FAILED if remaining else PASSED, time.monotonic() - began, remaining)


def _removal_command(account, name):
    return f"AWS_DEFAULT_REGION={account.region} make test-aws ACCOUNT={account.id} REMOVE={name}"


if __name__ == "__main__":
    sys.exit(main())
