"""Patches that speed up the emulator's cold starts.

MiniStack normally starts a new Python process for each execution environment. That takes about a second of CPU time,
mostly to import boto3 and to unpack and compile the code. With these patches, one `template` process imports boto3 and
is forked for each function, and identical code is unpacked only once.
"""

import contextlib
import hashlib
import shutil
import socket
import stat
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final
from zipfile import ZipFile

_TEMPLATE: Final = Path(__file__).with_name("template.py")
_CALLER: Final = Path(__file__).with_name("caller.py")


def fork_from_template() -> None:
    """Start the template, and make MiniStack start a `caller` in place of each Python function."""
    emulator_folder = Path.cwd()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("functions")  # the address of a socket must be short, and the folder's name may be long
        server.listen(64)
        command = [sys.executable, "-P", str(_TEMPLATE), str(server.fileno())]
        subprocess.Popen(command, pass_fds=[server.fileno()], stdin=subprocess.DEVNULL)  # noqa: S603 - our own script

    class Popen(subprocess.Popen[Any]):
        def __init__(self, command: Any, **options: Any) -> None:
            if command[0] == sys.executable:
                command = [sys.executable, "-IS", _CALLER, emulator_folder, *command[1:]]
            super().__init__(command, **options)

    subprocess.Popen = Popen  # type: ignore[misc, assignment]  # MiniStack has no hook for a function's start


def unpack_once(code_folder: Path) -> None:
    """Make MiniStack unpack each distinct archive into ``code_folder``, and link a function's folder to it."""
    extract_all = ZipFile.extractall

    def unpack(archive: ZipFile, target: Path) -> None:
        # Not in the function's own folder, which MiniStack empties at any time if the function is updated or deleted.
        with tempfile.TemporaryDirectory(dir=code_folder) as scratch:
            unfinished = Path(scratch, "code")
            unfinished.mkdir()
            extract_all(archive, unfinished)
            for member in archive.infolist():  # zipfile drops the modes
                if member.external_attr >> 16 & stat.S_IXUSR:
                    Path(archive.extract(member, unfinished)).chmod(0o755)
            with contextlib.suppress(OSError):  # another start was faster
                unfinished.rename(target)

    def link(archive: ZipFile, folder: str) -> None:
        with Path(str(archive.filename)).open("rb") as file:
            shared = code_folder / f"code-{hashlib.file_digest(file, 'sha256').hexdigest()}"
        if not shared.is_dir():
            unpack(archive, shared)
        shutil.rmtree(folder, ignore_errors=True)
        Path(folder).symlink_to(shared)

    ZipFile.extractall = link  # type: ignore[method-assign, assignment]  # MiniStack has no hook for unpacking
