"""Compares the CPU time of reloading an edited handler under ``claim-check local up`` with redeploying it."""

from __future__ import annotations

import contextlib
import io
import json
import os
import resource
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from benchmarks.figure import BenchmarkError, Figure
from claim_check import Event, Producer
from claim_check.aws.session import Clients
from claim_check.aws.wiring import producer
from claim_check.runtime import Runtime
from claim_check.settings import PRODUCER_OUTPUT, ProducerSettings
from claim_check_ops.cli.init import init
from claim_check_ops.local import CdkCli, CdkCliError, EmbeddedAws, wait_until
from claim_check_ops.local.edits import Edits
from claim_check_ops.local.function_output import followed

if TYPE_CHECKING:
    from benchmarks.stand import Stand

LIMIT: Final = 0.1

_HOW: Final = (
    "The project of init. CPU time of the emulator, its functions, the console and the CDK CLI, from saving the "
    "handler until the console shows what the new code prints for a message. Once with cdk deploy, and once without."
)


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure the CPU time of applying a handler edit, first with ``cdk deploy`` and then with ``local up``'s reload.

    ``cdk deploy`` is measured first, before the emulator starts watching the source files for edits.
    """
    stand.say("deploying a new project")
    project = stand.folder / "edited"
    with contextlib.redirect_stdout(io.StringIO()):
        init(project)
    with EmbeddedAws() as aws:  # a separate emulator, because its CPU time is counted
        try:
            cdk = CdkCli(aws, project)
            cdk.bootstrap()
            (outputs,) = cdk.deploy().values()
            variables = next(json.loads(value) for name, value in outputs.items() if PRODUCER_OUTPUT in name)
            settings = ProducerSettings.from_environment(variables)
            publisher = producer(settings, clients=Clients(aws.session), runtime=Runtime())
            stand.say("deploying an edit")
            deployed = _cpu_of_edit(aws, project, publisher, "deployed", apply=cdk.deploy)
        except CdkCliError as error:
            raise BenchmarkError(str(error)) from error
        edits = Edits(aws, project, assembly=cdk.output, deploy_command="")
        saved = _cpu_of_edit(aws, project, publisher, "saved", edits=edits)
    yield Figure.noted("CPU of an edit with cdk deploy", round(deployed, 1), unit="s", how=_HOW)
    yield Figure.noted("CPU of an edit under local up", round(saved, 2), unit="s", how=_HOW)
    ratio = round(saved / deployed, 3)
    yield Figure.at_most("CPU of an edit under local up : with cdk deploy", ratio, LIMIT, unit="x", how=_HOW)


def _cpu_of_edit(
    aws: EmbeddedAws,
    project: Path,
    publisher: Producer,
    text: str,
    *,
    apply: Callable[[], object] = lambda: None,
    edits: Edits | None = None,
) -> float:
    shown: list[str] = []
    with followed(aws, shown.append, edits):
        own_before = _own_seconds()
        emulator_before = _seconds_by_process(aws.pid)
        (project / "invoices" / "handler.py").write_text(f"def handle(message, tx):\n    print({text!r})\n")
        apply()
        publisher.publish(Event("Edited", tenant_id="t-1", message_id=text, payload=b"1"))
        wait_until(lambda: text in shown, what=f"the output of the {text} handler")
        emulator = sum(seconds - emulator_before.get(pid, 0) for pid, seconds in _seconds_by_process(aws.pid).items())
        return _own_seconds() - own_before + emulator


def _own_seconds() -> float:
    """Return the CPU time of this process and its finished children."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


def _seconds_by_process(session: int) -> dict[str, float]:
    """Return the CPU time of each running process in a session."""
    seconds = {}
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):  # the process has exited
            fields = file.read_text().rpartition(")")[2].split()
            if int(fields[3]) == session:
                seconds[file.parent.name] = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    if not seconds:
        raise BenchmarkError("The CPU time of the emulator is read from /proc. Fix: run this group on Linux.")
    return seconds
