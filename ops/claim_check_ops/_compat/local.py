"""The deprecated ``local run`` and ``local drill`` commands, which forward to the repository's ``python -m demo``."""

import subprocess
import sys
from pathlib import Path
from typing import Annotated

import typer

from claim_check_ops._compat.call import notify
from claim_check_ops.shell import terminal
from claim_check_ops.shell.signals import exit_on_sigterm

app = typer.Typer()

_Project = Annotated[Path, typer.Option(exists=True, file_okay=False)]


@app.command(hidden=True)
def run(
    *,
    enforce_iam: Annotated[bool, typer.Option("--enforce-iam")] = False,
    project: _Project = Path(),
    as_json: terminal.AsJson = False,
    sabotage: str | None = None,
) -> None:
    """Deprecated: use `python -m demo run`."""
    arguments = ["--all"]
    if enforce_iam:
        arguments.append("--enforce-iam")
    if sabotage is not None:
        arguments.append(f"--sabotage={sabotage}")
    _demo("run", arguments, project, as_json=as_json)


@app.command(hidden=True)
def drill(
    *,
    claims: int = 200,
    rate: float = 20.0,
    max_mib_per_second: float = 32.0,
    project: _Project = Path(),
    as_json: terminal.AsJson = False,
) -> None:
    """Deprecated: use `python -m demo drill`."""
    arguments = [f"--claims={claims}", f"--rate={rate}", f"--max-mib-per-second={max_mib_per_second}"]
    _demo("drill", arguments, project, as_json=as_json)


def _demo(name: str, arguments: list[str], project: Path, *, as_json: bool) -> None:
    """Run a ``python -m demo`` command, and exit with its exit code."""
    if not _is_checkout(project):
        terminal.echo(
            f"`local {name}` needs the example app, but {project.resolve()} is not a checkout of claim-check-sqs. "
            f"Fix: run `python -m demo {name}` in a checkout; for your own application, use `claim-check local up` "
            "and `claim-check --local verify`",
            err=True,
        )
        raise typer.Exit(terminal.WRONG_USE)
    notify(f"`local {name}`", f"Use `python -m demo {name}`")
    command = [sys.executable, "-m", "demo", name, *arguments]
    if as_json:
        command.append("--json")
    # Start a new session, so that Ctrl-C reaches the demo only once. A second signal would interrupt its cleanup.
    with exit_on_sigterm(), subprocess.Popen(command, cwd=project, start_new_session=True) as demo:  # noqa: S603 - trusted command
        try:
            raise typer.Exit(demo.wait())
        except KeyboardInterrupt:
            demo.terminate()
            demo.wait()
            raise typer.Exit(terminal.INTERRUPTED) from None


def _is_checkout(folder: Path) -> bool:
    return (folder / "demo" / "__main__.py").is_file() and (folder / "ops" / "claim_check_ops").is_dir()
