"""``claim-check init``, which creates the starter project that the tutorial uses."""

import shutil
from pathlib import Path
from typing import Annotated, Final

import typer

from claim_check_ops.operations.init_wheel import NotInstalled, source_files, write_wheel
from claim_check_ops.shell import terminal

PROJECT: Final = Path(__file__).parent.with_name("project")


def init(
    folder: Annotated[Path, typer.Argument(help="Folder to create the project in. It must be new or empty.")],
) -> None:
    """Create a project: a CDK app with one pipeline, a handler, tests, and a GitHub Actions workflow.

    The project installs this version of claim-check-sqs from a wheel in its `vendor` folder.
    """
    try:
        if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
            raise typer.BadParameter(f"{folder} is not an empty folder", param_hint="FOLDER")
        _create(folder)
    except OSError as error:
        reason = f"{folder} cannot be created ({error.strerror or error})"
        raise typer.BadParameter(reason, param_hint="FOLDER") from error
    except NotInstalled as error:
        terminal.echo(str(error), err=True)
        raise typer.Exit(1) from error
    terminal.echo(f"Created {folder}. See its README.md for the next steps.")


def _create(folder: Path) -> None:
    wheel = write_wheel(folder / "vendor")
    for source in source_files(PROJECT):
        target = folder / source.relative_to(PROJECT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, target)
    # Require the wheel by path, never by name: a package with this name on PyPI would be someone else's.
    ours = f"./{wheel.relative_to(folder).as_posix()}[cli]\n"
    requirements = folder / "requirements.txt"
    requirements.write_text(ours + requirements.read_text(encoding="utf-8"), encoding="utf-8", newline="\n")
