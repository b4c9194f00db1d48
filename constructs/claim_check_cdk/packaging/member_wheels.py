"""Builds wheels from the members of a uv workspace, which uv doesn't let a project replace with prebuilt wheels."""

import functools
import hashlib
import json
import os
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Final

from claim_check_cdk.packaging.code_folders import file_versions
from claim_check_cdk.packaging.uv import BundlingError, find_uv, index_failure, report, run_offline_first

_ABOUT_THE_BUILD: Final = (".dist-info/RECORD", ".dist-info/WHEEL")
"""Files that change with the version of the build backend."""


def wheel_of(member: Path, kept: Path) -> Path:
    """Return a wheel with a member's current code.

    The wheel's folder in ``kept`` is named after a digest of the files in the wheel. That name is the same on every
    machine, unlike the wheel's own hash, which can depend on timestamps.
    """
    if not member.is_dir():
        raise BundlingError(f"uv.lock lists the workspace member {member}, which doesn't exist. Fix: run uv lock.")
    wheel = _build(member, kept, file_versions(member))
    return wheel if wheel.is_file() else _build.__wrapped__(member, kept, ())


def files_in(wheel: Path) -> list[str]:
    with zipfile.ZipFile(wheel) as archive:
        return archive.namelist()


@functools.cache
def _build(member: Path, kept: Path, _file_versions: object) -> Path:
    """Build a wheel. The result is cached, because a build can take seconds and many functions share a member."""
    with tempfile.TemporaryDirectory(prefix=".making-", dir=kept) as scratch:
        output = Path(scratch) / "wheel"
        # setuptools would reuse the member's build folder, which still has the modules that were deleted since.
        settings = Path(scratch) / "setuptools.cfg"
        settings.write_text(f"[build]\nbuild_base = {scratch.replace('%', '%%')}{os.sep}build\n", encoding="utf-8")
        command = [find_uv(), "build", "--wheel", "--python", sys.executable, "--out-dir", str(output)]
        command += ["--project", "."]  # UV_PROJECT may name another one.
        done = run_offline_first(command, cwd=member, DIST_EXTRA_CONFIG=str(settings))
        if done.returncode != 0:
            advice = index_failure(done) or "Fix: correct it, so that uv build --wheel succeeds in that folder."
            raise BundlingError(f"The workspace member {member} could not be built. {advice} {report(done)}")
        (wheel,) = output.glob("*.whl")
        if not wheel.stem.endswith("-any"):
            raise BundlingError(
                f"The workspace member {member} builds {wheel.name}, which is compiled for this machine rather than "
                "for Lambda. Fix: add it to exclude under [tool.uv.workspace], build its wheel for the function's "
                "platform, and name that file under [tool.uv.sources]."
            )
        folder = kept / f"member-{_digest(wheel)}"
        try:
            output.rename(folder)
        except OSError:  # An earlier or parallel synthesis has built the same files.
            if not folder.is_dir():
                raise
    return folder / wheel.name


def _digest(wheel: Path) -> str:
    with zipfile.ZipFile(wheel) as archive:
        files = [file for file in archive.infolist() if not file.filename.endswith(("/", *_ABOUT_THE_BUILD))]
        contents = {
            file.filename: [hashlib.sha256(archive.read(file)).hexdigest(), _is_program(file)] for file in files
        }
    return hashlib.sha256(json.dumps([wheel.name, contents], sort_keys=True).encode()).hexdigest()[:16]


def _is_program(file: zipfile.ZipInfo) -> bool:
    return bool(file.external_attr >> 16 & 0o111)
