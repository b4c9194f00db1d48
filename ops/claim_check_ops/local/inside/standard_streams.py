"""Keeps Python functions and their subprocesses away from the pipes that carry invocations and responses.

Unpatched, those pipes are standard input and output. Code that reads its input, as a debugger does, waits until the
function times out, and a subprocess's output is mixed into the response instead of the log.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from typing import Any, Final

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
_SCRIPT_CHANGES: Final = {
    "sys.stdin.readline()": "invocations.readline()",
    "_real_stdout = sys.stdout": "_real_stdout = responses",
    "\nrun()\n": '\nif __name__ == "__main__":\n    run()\n',  # multiprocessing imports the script in its processes
}


def install(runtime: Any) -> None:
    """Patch the script that runs each Python function. ``runtime`` is MiniStack's ``lambda_runtime`` module."""
    script = runtime._PYTHON_WORKER_SCRIPT
    for old, new in _SCRIPT_CHANGES.items():
        script = script.replace(old, new)
    runtime._PYTHON_WORKER_SCRIPT = _PREPARE + script
