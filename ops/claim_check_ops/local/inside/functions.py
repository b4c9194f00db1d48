"""Patches for how MiniStack runs Python functions."""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

import threading
from pathlib import Path
from typing import Any, Final

_INIT_SECONDS: Final = 10
"""Lambda's time limit for initialization. After that, Lambda retries it under the function's own timeout."""

_PASSED_ON: Final = (
    "AWS_EC2_METADATA_DISABLED",
    "CLAIM_CHECK_INGEST_TRACEBACKS",
    "CLAIM_CHECK_TRACEBACKS",
    "HOME",
    "LD_LIBRARY_PATH",
    "NO_PROXY",
    "PYTHONUNBUFFERED",
)


def pass_on_variables(runtime: Any) -> None:
    """Give functions some more of the emulator's variables, unless they set their own.

    Without them, boto3 would read the user's AWS files, and could ask the machine's metadata service for credentials.
    """
    runtime._HOST_PROCESS_ENV += _PASSED_ON


def report_failed_starts(runtime: Any) -> None:
    """Log why a function failed to start, and end a start that hangs, as Lambda does."""
    handling = "    except Exception as e:\n        if isinstance(e, _MsFault):\n"
    printing = "        traceback.print_exception(e.__context__ if isinstance(e, _MsFault) else e)\n"
    _edit_script(runtime, "", {handling: handling.replace("\n", "\n" + printing, 1)})
    spawn = runtime.Worker._spawn
    invoke = runtime.Worker.invoke

    def spawn_in_time(worker: Any) -> None:
        timeout = worker.config.get("Timeout", 30)
        late = threading.Event()

        def end() -> None:
            late.set()
            runtime._signal(worker._proc)

        timer = threading.Timer(_INIT_SECONDS + timeout, end)
        timer.start()
        try:
            spawn(worker)
        except runtime.RuntimeExitError as error:
            if late.is_set():
                message = f"Task timed out after {timeout}.00 seconds"
                raise runtime.ProvidedRuntimeError(message, "Sandbox.Timedout") from error
            raise
        finally:
            timer.cancel()

    def invoke_or_report(worker: Any, *arguments: object, **options: object) -> Any:
        try:
            return invoke(worker, *arguments, **options)
        except runtime.ProvidedRuntimeError as error:
            log = getattr(error.__cause__, "log", "") or worker._drain_stderr_bounded()
            worker.kill()
            return {"error": str(error), "error_type": error.error_type, "payload": error.payload, "log": log}

    runtime.Worker._spawn = spawn_in_time
    runtime.Worker.invoke = invoke_or_report


_STREAM_CHANGES: Final = {
    "sys.stdin.readline()": "invocations.readline()",
    "\nrun()\n": '\nif __name__ == "__main__":\n    run()\n',  # multiprocessing imports the script in its processes
}


def empty_standard_input(runtime: Any) -> None:
    """Keep Python functions and their subprocesses away from the pipe that carries invocations.

    Unpatched, that pipe is standard input, so code that reads it, as a debugger does, waits until the timeout.
    """
    _edit_script(runtime, _source_of("standard_input.py"), _STREAM_CHANGES)


def name_the_handler(runtime: Any) -> None:
    """Set ``_HANDLER``, as Lambda does. Without it, the library's setup would wait for the first invocation."""
    update = "    os.environ.update(env)\n"
    _edit_script(runtime, "", {update: update + '    os.environ["_HANDLER"] = f"{module_name}.{handler_name}"\n'})


def capture_logs(runtime: Any) -> None:
    """Set up logging in each function, and wait longer than 5 ms for its last lines, which a busy machine delays."""
    _edit_script(runtime, _source_of("handler_logging.py"), {})
    runtime.Worker._drain_stderr_bounded.__defaults__ = (0.25, 0.05, 2.0)


def _source_of(name: str) -> str:
    return Path(__file__).with_name(name).read_text(encoding="utf-8")


def _edit_script(runtime: Any, start: str, changes: dict[str, str]) -> None:
    """Edit the script that runs each function, and put ``start`` before it."""
    script = runtime._PYTHON_WORKER_SCRIPT
    for old, new in changes.items():
        if old not in script:
            raise LookupError(f"MiniStack's worker script has no {old!r}. Fix: adapt the patch to this version.")
        script = script.replace(old, new)
    runtime._PYTHON_WORKER_SCRIPT = start + script


_PREFIXES: Final = {"CLAIM_CHECK_INBOX_TABLE": "CLAIM_CHECK_", "CLAIM_CHECK_INGEST_APPLY_PUT": "CLAIM_CHECK_INGEST_"}
"""The prefix of a consumer's and an ingester's settings, by a variable that each of them has."""


def take_one_message(service: Any) -> None:
    """Make MiniStack run one invocation at a time of a function that expects to have its temporary folder to itself.

    On AWS, each concurrent invocation has its own ``/tmp``. Here they all have the machine's.
    """
    concurrency_of = service._sqs_esm_concurrency

    def limited(mapping: object, function: object, configuration: dict[str, Any], queue: object = None) -> int:
        concurrency: int = concurrency_of(mapping, function, configuration, queue)
        variables = (configuration.get("Environment") or {}).get("Variables") or {}
        if any(_takes_one_message(variables, prefix) for name, prefix in _PREFIXES.items() if name in variables):
            return min(concurrency, 1)
        return concurrency

    service._sqs_esm_concurrency = limited


def _takes_one_message(variables: dict[str, str], prefix: str) -> bool:
    """Apply the rule of the library's settings, which the emulator's environment can't import."""
    default = str(variables.get(f"{prefix}CONCURRENCY", 1)) == "1"
    return str(variables.get(f"{prefix}ONE_MESSAGE", default)).lower() == "true"
