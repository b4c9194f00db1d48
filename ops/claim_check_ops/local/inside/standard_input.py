"""Empties a function's standard input. `functions` puts this text before the script that runs each Python function."""

import os
import sys


def reject_breakpoint(*arguments: object, **options: object) -> object:
    """Replace ``breakpoint()``, because with empty input, pdb would exit without an explanation."""
    if os.environ.get("PYTHONBREAKPOINT"):
        return sys.__breakpointhook__(*arguments, **options)  # noqa: T100 - the debugger that the user chose
    raise RuntimeError(
        "breakpoint() needs a terminal, and functions on the emulator have none. "
        "Fix: call the handler with claim_check.testing.run in a test, and run that with pytest."
    )


# Without a source file, it doesn't count as the application's code, so the failure names the handler's line.
reject_breakpoint.__code__ = reject_breakpoint.__code__.replace(co_filename="<emulator>")

if __name__ in {"__main__", "__mp_main__"}:  # the function, or a process that it spawned
    sys.breakpointhook = reject_breakpoint

if __name__ == "__main__":
    invocations = os.fdopen(os.dup(0))  # the rest of the script reads this
    empty = os.open(os.devnull, os.O_RDONLY)
    os.dup2(empty, 0)
    os.close(empty)
