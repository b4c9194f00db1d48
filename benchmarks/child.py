"""Runs a measurement in a new process, so that earlier measurements can't warm it up.

A task is named as ``module:function``, and its arguments and result are passed as JSON. Its output, such as the
library's logs and metrics, goes to a file. If the task fails, the error shows the end of that file.
"""

import importlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from benchmarks.figure import BenchmarkError

ROOT: Final = Path(__file__).resolve().parents[1]
TIMEOUT_SECONDS: Final = 300.0
TAIL_CHARACTERS: Final = 3000


def run(task: str, *, environment: Mapping[str, str], timeout: float = TIMEOUT_SECONDS, **arguments: Any) -> Any:
    """Call a function in a new process, and return its result.

    Args:
        task: The function, as ``module:function``.
        environment: The process's complete environment.
        timeout: The number of seconds after which the process is killed.
        arguments: The function's keyword arguments, which must be JSON serializable.

    Raises:
        BenchmarkError: The task failed or timed out.
    """
    with tempfile.TemporaryDirectory(prefix="claim-check-bench-") as folder:
        answer = Path(folder) / "answer.json"
        command = [sys.executable, "-m", "benchmarks.child", task, str(answer)]
        output = execute(
            command, environment=environment, timeout=timeout, what=task, given=json.dumps(arguments), log=Path(folder)
        )
        if not answer.exists():
            raise BenchmarkError(f"{task} gave no answer. Its output ends:\n{output}")
        return json.loads(answer.read_text(encoding="utf-8"))


def execute(
    command: list[str], *, environment: Mapping[str, str], timeout: float, what: str, given: str, log: Path
) -> str:
    """Run a command in the repository's root folder, and return the end of its output.

    Args:
        command: The program and its arguments.
        environment: The process's complete environment.
        timeout: The number of seconds after which the process is killed.
        what: How to refer to the command in error messages.
        given: The text to pass on standard input.
        log: The folder to write the output to.

    Raises:
        BenchmarkError: The command failed or timed out.
    """
    path = log / "output.log"
    with path.open("wb") as output:
        try:
            done = subprocess.run(  # noqa: S603 - runs this project's code
                command,
                input=given.encode(),
                stdout=output,
                stderr=subprocess.STDOUT,
                cwd=ROOT,
                env=dict(environment),
                timeout=timeout,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise BenchmarkError(f"{what} took longer than {timeout:.0f} s and was ended.") from error
    tail = path.read_text(encoding="utf-8", errors="replace")[-TAIL_CHARACTERS:]
    if done.returncode != 0:
        raise BenchmarkError(f"{what} failed. Its output ends:\n{tail}")
    return tail


def main(task: str, answer: str) -> None:
    """Call ``task`` with the JSON arguments on standard input, and write its result to the file ``answer``."""
    module, _, function = task.partition(":")
    result = getattr(importlib.import_module(module), function)(**json.load(sys.stdin))
    Path(answer).write_text(json.dumps(result), encoding="utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
