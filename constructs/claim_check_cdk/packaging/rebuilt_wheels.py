"""Finds local wheels that have changed since they were locked.

An asset's digest covers the lock, and locking again keeps the old hash of a wheel whose version is the same. Without
this check, the build folder or uv's cache would supply the old code unnoticed. The new wheel isn't installed in its
place, because that would defeat the hashes, and the lock may lack its dependencies.
"""

import hashlib
import itertools
import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit
from urllib.request import url2pathname

from packaging.utils import canonicalize_name

from claim_check_cdk.packaging.requirements import Lock, configured_sources

_FIND_LINKS: Final = re.compile(r"(?:-f|--find-[a-z]+)[ =]*(.+)")
_HASH: Final = re.compile(r"(?:--hash[ =]|#)(sha256|sha384|sha512)[:=](\w+)")
_NAME_AND_EXTRAS: Final = r"([\w.-]+)(?:\[.*?\])?"
_PIN: Final = re.compile(rf"{_NAME_AND_EXTRAS} ?== ?([^\s;]+)")
_WHEEL_FILE: Final = re.compile(rf"(?:{_NAME_AND_EXTRAS} ?@ ?)?(?P<location>.+?\.whl)(?![\w/\\.-])")


@dataclass(frozen=True, slots=True)
class RebuiltWheel:
    """A wheel on this machine that matches none of its hashes in ``listed_in``, which is one of the lock's files."""

    path: Path
    lock: Lock
    listed_in: Path

    def problem(self) -> str:
        upgrade = f"--upgrade-package {_release_of(self.path)[0]}"
        fix = f"run uv lock {upgrade} in {self.lock.project}"
        if self.lock.project is None:
            fix = (
                f"generate {self.listed_in} again with uv pip compile {upgrade}, or replace its hash in that file with "
                f"sha256:{_hash_of(self.path, 'sha256')}"
            )
        elif self.lock.origin.suffix in {".in", ".txt"}:  # Only a URL in that file can have stated the hash.
            fix = f"end its URL in {self.lock.origin} with #sha256={_hash_of(self.path, 'sha256')}"
        return (
            f"The wheel {self.path} has changed since it was locked, so its new code isn't deployed. Fix: if you "
            f"rebuilt it, {fix}."
        )

    def is_needed_by(self, asset: Path) -> bool:
        """Return whether an asset has a build of this wheel, rather than none or one for another platform."""
        parts = [part.split(".") for part in self.path.stem.split("-")[-3:]]
        tags = {"-".join(tag) for tag in itertools.product(*parts)}
        installed = [
            file for file in asset.glob("*.dist-info/WHEEL") if _release_of(file.parent) == _release_of(self.path)
        ]
        return any(tags.intersection(file.read_text(encoding="utf-8").split()) for file in installed)


def rebuilt_wheels(lock: Lock) -> Iterator[RebuiltWheel]:
    """Yield the changed wheels that a lock names by their path, or that are in the folders that uv searches."""
    base = lock.project or Path.cwd()
    lines = lock.lines()
    linked = [wheel for folder in _link_folders(lines, base) for wheel in sorted(folder.glob("*.whl"))]
    for file, line in lines:
        hashes = _HASH.findall(line)
        for wheel in _wheels_for(line, base, linked) if hashes else ():
            actual = {algorithm: _hash_of(wheel, algorithm) for algorithm in dict(hashes)}
            if not any(actual[algorithm] == value.lower() for algorithm, value in hashes):
                yield RebuiltWheel(wheel.resolve(), lock, file)


def _link_folders(lines: Sequence[tuple[Path, str]], base: Path) -> list[Path]:
    folders = [base / _path(option.partition(" ")[2], base) for option in configured_sources(base)]
    for file, line in lines:
        if option := _FIND_LINKS.fullmatch(line):
            folders.append(file.parent / _path(option[1], base))
    return list(dict.fromkeys(folder.resolve() for folder in folders if folder.is_dir()))


def _wheels_for(line: str, base: Path, linked: Sequence[Path]) -> list[Path]:
    if pin := _PIN.match(line):
        return [wheel for wheel in linked if _release_of(wheel) == (canonicalize_name(pin[1]), pin[2])]
    named = _WHEEL_FILE.match(line)
    wheel = base / _path(named["location"], base) if named else None
    return [wheel] if wheel and wheel.is_file() else []


def _path(location: str, base: Path) -> str:
    """Convert a location in a requirements file to a path. A remote URL becomes a path that doesn't exist."""
    location = os.path.expandvars(location).replace("${PROJECT_ROOT}", base.as_posix().lstrip("/"))
    return url2pathname(urlsplit(location).path) if location.startswith("file:") else location


def _release_of(wheel_or_dist_info: Path) -> tuple[str, str]:
    name, _, rest = wheel_or_dist_info.stem.partition("-")
    return canonicalize_name(name), rest.partition("-")[0]


def _hash_of(wheel: Path, algorithm: str) -> str:
    with wheel.open("rb") as content:
        return hashlib.file_digest(content, algorithm).hexdigest()
