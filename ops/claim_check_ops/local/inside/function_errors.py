"""Makes MiniStack report the errors of Python functions as Lambda does.

Unpatched, MiniStack drops an error's type and traceback, logs nothing when a function fails to start, and waits forever
if the start hangs.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

import json
import threading
from typing import Any, Final

_INIT_SECONDS: Final = 10
"""Lambda's time limit for initialization. After that, Lambda retries it under the function's own timeout."""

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
_SCRIPT_CHANGES: Final = {
    '"error": str(e)}': '"error": describe_error(e, "")}',
    '"error": str(e), ': '"error": describe_error(e, context.aws_request_id), ',
}


def install(runtime: Any, service: Any) -> None:
    """Patch the MiniStack emulator to report a Python Lambda function's errors with their type and traceback.

    The patch also reports a function that fails or hangs during initialization. ``runtime`` and ``service`` are
    MiniStack's ``lambda_runtime`` and ``lambda_svc`` modules.
    """
    script = runtime._PYTHON_WORKER_SCRIPT
    for old, new in _SCRIPT_CHANGES.items():
        script = script.replace(old, new)
    runtime._PYTHON_WORKER_SCRIPT = _DESCRIBE + script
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
