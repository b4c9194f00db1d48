"""Patches for how MiniStack runs Python functions."""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

import json
import threading
from typing import Any, Final

_INIT_SECONDS: Final = 10
"""Lambda's time limit for initialization. After that, Lambda retries it under the function's own timeout."""

_RECEIVE_LIMIT: Final = 10

_INIT_FAILED: Final = "Worker init failed: "
_DIED: Final = "Worker process died"

_DESCRIBE: Final = """
def describe_error(error, request_id):
    if not request_id:
        traceback.print_exc()
    frames = traceback.format_tb(error.__traceback__)
    return json.dumps(
        {"errorMessage": str(error), "errorType": type(error).__name__, "requestId": request_id, "stackTrace": frames}
    )
"""
_ERROR_CHANGES: Final = {
    '"error": str(e)}': '"error": describe_error(e, "")}',
    '"error": str(e), ': '"error": describe_error(e, context.aws_request_id), ',
}


def report_errors(runtime: Any, service: Any) -> None:
    """Make MiniStack report the errors of Python functions as Lambda does.

    Unpatched, MiniStack drops an error's type and traceback, logs nothing when a function fails to start, and waits
    forever if the start hangs.
    """
    _edit_script(runtime, _DESCRIBE, _ERROR_CHANGES)
    _report_failed_starts(runtime)
    execute = service._execute_function_warm

    def execute_with_details(*arguments: object) -> dict[str, Any]:
        result: dict[str, Any] = execute(*arguments)
        message = result["body"].get("errorMessage", "") if result.get("error") else ""
        if message.startswith('{"errorMessage"'):
            result["body"] = json.loads(message)
        elif message == _DIED:
            result["body"]["errorType"] = "Runtime.ExitError"
        return result

    service._execute_function_warm = execute_with_details


class _StartFailed(RuntimeError):
    """A function failed to start. The message becomes the invocation's error."""


def _report_failed_starts(runtime: Any) -> None:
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
        except RuntimeError as error:
            if late.is_set():
                raise _StartFailed(f"Task timed out after {timeout}.00 seconds") from error
            if str(error).startswith(_INIT_FAILED):
                raise _StartFailed(str(error).removeprefix(_INIT_FAILED)) from error
            if str(error).startswith("Worker process exited"):
                raise _StartFailed(_DIED) from error
            raise
        finally:
            timer.cancel()

    def invoke_or_report(worker: Any, *arguments: object, **options: object) -> Any:
        try:
            return invoke(worker, *arguments, **options)
        except _StartFailed as error:
            log = worker._drain_stderr_bounded()
            worker.kill()
            has_traceback = str(error).startswith("{")
            return {"status": "error", "error": str(error), "log": log, "trace": "" if has_traceback else str(error)}

    runtime.Worker._spawn = spawn_in_time
    runtime.Worker.invoke = invoke_or_report


# With empty input, pdb raises an error that has no message, or on Python 3.14, exits.
_PREPARE: Final = """
import os, sys

def reject_breakpoint(*arguments, **options):
    if os.environ.get("PYTHONBREAKPOINT"):
        return sys.__breakpointhook__(*arguments, **options)
    raise RuntimeError(
        "breakpoint() needs a terminal, and functions on the emulator have none. "
        "Fix: call the handler with claim_check.testing.run in a test, and run that with pytest."
    )

# Without a source file, it doesn't count as the application's code, so the failure names the handler's line.
reject_breakpoint.__code__ = reject_breakpoint.__code__.replace(co_filename="<emulator>")
sys.breakpointhook = reject_breakpoint
if __name__ == "__main__":
    invocations = os.fdopen(os.dup(0))
    responses = os.fdopen(os.dup(1), "w")
    with open(os.devnull) as empty:
        os.dup2(empty.fileno(), 0)
    os.dup2(2, 1)
"""
_STREAM_CHANGES: Final = {
    "sys.stdin.readline()": "invocations.readline()",
    "_real_stdout = sys.stdout": "_real_stdout = responses",
    "\nrun()\n": '\nif __name__ == "__main__":\n    run()\n',  # multiprocessing imports the script in its processes
}


def separate_streams(runtime: Any) -> None:
    """Keep Python functions and their subprocesses away from the pipes that carry invocations and responses.

    Unpatched, those pipes are standard input and output. Code that reads its input, as a debugger does, waits until the
    function times out, and a subprocess's output is mixed into the response instead of the log.
    """
    _edit_script(runtime, _PREPARE, _STREAM_CHANGES)


def name_the_handler(runtime: Any) -> None:
    """Set ``_HANDLER``, as Lambda does. Without it, the library's setup would wait for the first invocation."""
    update = "    os.environ.update(env)\n"
    _edit_script(runtime, "", {update: update + '    os.environ["_HANDLER"] = f"{module_name}.{handler_name}"\n'})


def _edit_script(runtime: Any, start: str, changes: dict[str, str]) -> None:
    """Edit the script that runs each function."""
    script = runtime._PYTHON_WORKER_SCRIPT
    for old, new in changes.items():
        script = script.replace(old, new)
    runtime._PYTHON_WORKER_SCRIPT = start + script


def fill_batches(sqs: Any) -> None:
    """Make MiniStack deliver up to a mapping's ``BatchSize`` of the waiting messages. Unpatched, it stops at ten."""
    receive = sqs._receive_messages_for_esm

    def receive_all(queue_url: str, count: int) -> list[Any]:
        batch: list[Any] = []
        for start in range(0, count, _RECEIVE_LIMIT):
            received = receive(queue_url, count - start)
            batch += received
            if len(received) < _RECEIVE_LIMIT:
                break
        return batch

    sqs._receive_messages_for_esm = receive_all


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
