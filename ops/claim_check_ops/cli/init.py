"""``claim-check init``, which creates the starter project that the tutorial uses."""

from pathlib import Path
from typing import Annotated, Final

import typer

from claim_check_ops.operations.init import NotInstalled, create_project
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
        create_project(folder, PROJECT)
    except OSError as error:
        reason = f"{folder} cannot be created ({error.strerror or error})"
        raise typer.BadParameter(reason, param_hint="FOLDER") from error
    except NotInstalled as error:
        terminal.warn(str(error))
        raise typer.Exit(1) from error
    terminal.echo(f"Created {folder}. See its README.md for the next steps.")
