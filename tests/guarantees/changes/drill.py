"""Updates the app through a series of versions, one resource at a time, and raises if a step isn't safe."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import asdict
from functools import cache
from itertools import pairwise, zip_longest
from pathlib import Path

from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT
from tests.guarantees.changes import app
from tests.guarantees.changes.grants import Keys, routed_files
from tests.guarantees.changes.traffic import Traffic
from tests.guarantees.changes.update import Update, states_of
from tests.releases.released_code import files_of
from tests.support.cloudformation import deploy_assembly
from tests.support.projects import SHARED_BUILDS
from tests.support.templates import flags

_TEMPLATE = f"{app.STACK}.template.json"


class DrillFailed(AssertionError):
    """A change isn't safe. The text names the state of the stack, and what happened in it."""


def _require_none(problems, where):
    if found := list(problems):
        raise DrillFailed("\n".join([f"{where}:", *found]))


def _describe(deployment, update, state):
    return f"In deployment {deployment}, with {sorted(state)} done and {sorted(update.complete - state)} to do"


def _new_folder():
    return Path(tempfile.mkdtemp(dir=os.environ["TMPDIR"]))  # conftest.py removes it


@cache
def _assembly_of(version):
    output = _new_folder()
    context = flags() | LOCAL_CONTEXT | SHARED_BUILDS
    if version.release is None:
        app.synthesize(version, context, output)
        return output
    names = ("constructs", "lambda_src")
    roots = os.pathsep.join(str(files_of(version.release, *names) / name) for name in names)
    command = [sys.executable, app.__file__, json.dumps(asdict(version)), json.dumps(context), str(output)]
    subprocess.run(command, env={**os.environ, "PYTHONPATH": roots}, check=True)
    return output


def _updates(versions):
    templates = [json.loads((_assembly_of(version) / _TEMPLATE).read_bytes()) for version in versions]
    return [Update(before, after) for before, after in pairwise(templates)]


def check_grants(versions, *, expired_before=(), catch_up_after=()):
    """Check each state for what the emulator doesn't enforce.

    ``expired_before`` has the numbers of the deployments, from 1, that wait until all earlier data has expired.
    ``catch_up_after`` has those that ``catch-up`` follows, which may leave files without a rule for a while.
    """
    keys = Keys()
    for deployment, update in enumerate(_updates(versions), start=1):
        if deployment in expired_before:
            keys.expire_data()
        _require_none(keys.denials(update.before), f"Before deployment {deployment}")
        kept_files = routed_files(update.before) & routed_files(update.after)
        if deployment in catch_up_after:
            kept_files.clear()
        for order in update.orders():
            for state in states_of(order):
                template = update.template(state)
                unrouted = [f"no rule may deliver {files}" for files in sorted(kept_files - routed_files(template))]
                _require_none([*keys.denials(template), *unrouted], _describe(deployment, update, state))


def check_traffic(aws, versions, *, catch_up_after=()):
    """Deploy the versions with traffic. The stack is created again for each order of the resources."""
    updates = _updates(versions)
    assert any(update.before != update.after for update in updates), "All versions have the same template."
    visited = set()
    for orders in zip_longest(*(update.orders() for update in updates), fillvalue=()):
        aws.reset()
        traffic = Traffic(aws, _deploy(aws, versions[0]))
        traffic.send(versions[0], versions[0])
        traffic.drain()
        for deployment, (update, order) in enumerate(zip(updates, orders, strict=True), start=1):
            before, after = versions[deployment - 1 : deployment + 1]
            new_states = [state for state in states_of(order)[:-1] if (deployment, state) not in visited]
            visited |= {(deployment, state) for state in new_states}
            for state in [*new_states, update.complete]:
                with traffic.backlog():
                    traffic.send(before, after)
                    traffic.stack = _deploy(aws, after, update.template(state))
                    if before.isolate_tenants:
                        traffic.restart_consumers()
                traffic.send(before, after)
                traffic.settle()
                _require_none(traffic.failures(), _describe(deployment, update, state))
            traffic.drain()
            if deployment in catch_up_after:
                traffic.catch_up()
            # Check first, because a repeated event would make up for a lost one.
            _require_none(traffic.failures() or traffic.miscounts(), f"After deployment {deployment}, in {order}")
            traffic.repeat_first_round(after)
            traffic.drain()
        traffic.send_to_all(versions[-1])
        traffic.drain()
        _require_none(traffic.failures() or traffic.miscounts(), f"After the orders {orders}")


def _deploy(aws, version, template=None):
    """Deploy a version, or only its assets and another template."""
    assembly = _assembly_of(version)
    if template is not None:
        assembly = shutil.copytree(assembly, _new_folder(), dirs_exist_ok=True)
        (assembly / _TEMPLATE).write_text(json.dumps(template), encoding="utf-8")
    return deploy_assembly(aws, assembly)[app.STACK]
