"""``claim-check worker``, which runs a consumer outside Lambda, typically as a container's main process."""

import io
import os
import sys
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import WORKER_GRACE_SECONDS, WORKER_VISIBILITY_SECONDS
from claim_check_ops.shell.options import parse_whole_seconds, seconds_option
from claim_check_ops.shell.process import ForcedExit, health, in_processes, owns_process, run_until_stopped
from claim_check_ops.shell.signals import terminable_pools
from claim_check_ops.shell.terminal import exit_codes, warn
lazy from claim_check.worker import wiring
lazy from claim_check_ops.discovery.catalog import Target, discover
lazy from claim_check_ops.discovery.components import Consumer
lazy from claim_check_ops.operations.worker import inherit_variables, worker_settings


def worker(
    context: typer.Context,
    *,
    handler: Annotated[str, typer.Option(help="Your handler, as module:function. It can be in the working directory.")],
    consumer: Annotated[
        str | None,
        typer.Option(help="Deployed pipeline to read settings from, such as Shop/scans. Default: the environment."),
    ] = None,
    concurrency: Annotated[
        int | None,
        typer.Option(
            help="Messages to handle at once (message groups on a FIFO queue). More than 1 runs them on threads, so "
            "your handler must be thread-safe. Default: the pipeline's setting, or 1."
        ),
    ] = None,
    processes: Annotated[int, typer.Option(min=1, help="Worker processes, each using one core. Not on Windows.")] = 1,
    queue_url: Annotated[str | None, typer.Option(help="Queue URL. Default: CLAIM_CHECK_QUEUE_URL.")] = None,
    health_file: Annotated[
        Path | None, typer.Option(help="Heartbeat file. Restart the worker if the file is over 2 minutes old.")
    ] = None,
    visibility: Annotated[
        int,
        seconds_option(
            "How long until other workers receive a crashed worker's messages, such as 90 or 2m.", parse_whole_seconds
        ),
    ] = WORKER_VISIBILITY_SECONDS,
    time_limit: Annotated[
        float | None, seconds_option("Maximum time per message, such as 600, 10m, or 1h. Default: just under 12 hours.")
    ] = None,
    retry_for: Annotated[
        int | None,
        seconds_option(
            "Retry a failing message for at least this long, such as 10m or 1h. Default: the pipeline's setting.",
            parse_whole_seconds,
        ),
    ] = None,
    grace: Annotated[
        float,
        seconds_option(
            "How long handlers get to finish after SIGTERM or SIGINT. Set the container's stop timeout to this "
            "plus 5 seconds."
        ),
    ] = WORKER_GRACE_SECONDS,
) -> None:
    """Process a queue's messages outside Lambda, until SIGTERM or SIGINT.

    All other settings come from the same environment variables that configure the Lambda function. Logs and metrics are
    printed as JSON lines.

    If --consumer names a pipeline that has a Lambda function, your handler also gets that function's environment
    variables, unless your shell sets them. `AWS_*`, `PYTHON*`, `LD_*`, and `TMPDIR` are never copied. Neither are
    `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY`, and `NO_PROXY`, in uppercase or lowercase, or a path under `/var/task` or
    `/opt` that doesn't exist on this machine. The copied and skipped names are printed to standard error.

    The worker won't start if its queue's maxReceiveCount or retention is too low for --retry-for. If it might crash
    during an outage, allow three extra receives per minute.

    If the worker fails, any threads and processes that your handler left running get 25 seconds to finish.

    Exits with 0 after a signal, 1 if SQS rejects its requests or the process can't continue, and 2 if a setting is
    invalid.
    """
    options = ConsumerSettings.to_environment(
        handler=handler, queue_url=queue_url, concurrency=concurrency, retry_for_seconds=retry_for
    )
    if concurrency is not None and concurrency > 1:
        options |= ConsumerSettings.to_environment(one_message=False)
    if isinstance(sys.stdout, io.TextIOWrapper):
        # Write JSON as UTF-8 in any locale. Flush each line, or buffered metrics would reach alarms late or never.
        # Write whole lines even with PYTHONUNBUFFERED, so that threads and processes don't interleave them.
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True, write_through=False)
    sys.path.insert(0, str(Path.cwd()))
    forced_exit = ForcedExit(owns_process=processes == 1 and owns_process(context))  # a parent runs no handler
    # A forced exit needs the error's exit code.
    with forced_exit.on_failure(), exit_codes(), health(health_file) as alive, terminable_pools():
        deployed = None if consumer is None else discover().one(Consumer, Target(name=consumer)).function
        settings = worker_settings(deployed, options)
        if deployed is not None and deployed.name is not None:
            if copied := inherit_variables(deployed):
                warn(f"Copied from the function's environment: {', '.join(sorted(copied))}")
            if skipped := deployed.variables.keys() - copied:
                warn(f"Skipped as already set or specific to Lambda: {', '.join(sorted(skipped))}")
        # Powertools' Tracer would read a stream that a traced function returns, and copy the payload into the trace.
        os.environ.setdefault("POWERTOOLS_TRACER_CAPTURE_RESPONSE", "false")
        make_worker = partial(
            wiring.worker, settings, visibility_seconds=visibility, time_limit_seconds=time_limit, grace_seconds=grace
        )
        if processes > 1:
            raise typer.Exit(in_processes(processes, lambda beat: make_worker(alive=beat), alive, grace=grace))
        run_until_stopped(make_worker(alive=alive), forced_exit)
