"""Inspects vendored packages, which the user installed into the code folder, as with ``pip install --target``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from claim_check_cdk.packaging.requirements import Lock, normalized
from claim_check_cdk.packaging.version_ranges import excludes
from claim_check_cdk.packaging.wheels import releases_in, versions_in

_REQUIREMENT: Final = re.compile(r"([\w.-]+) ?(?:\[.*?\])? ?([<>=!~][^;]*?)(?: --.*)?")
"""A name and its version range. A line with a marker doesn't match, because it may not apply to Lambda."""

_WITH_PYTHON_FALLBACK: Final = (
    "aiohttp charset-normalizer frozenlist markupsafe msgpack multidict propcache protobuf pymongo pyrsistent pyyaml "
    "simplejson sqlalchemy tomli tornado websockets wrapt yarl"
)
"""Common packages that still work if their compiled modules can't be imported. A wheel's metadata doesn't say so."""


def without_fallback(root: Path) -> set[str]:
    """Return the normalized names of the vendored packages, except those whose compiled modules are optional."""
    return set(versions_in(root)).difference(_WITH_PYTHON_FALLBACK.split())


def version_conflicts(root: Path) -> Iterator[str]:
    """Yield a warning if the folder's ``requirements.txt``, which isn't installed, excludes a vendored version."""
    file = root / "requirements.txt"
    releases = releases_in(root)
    if not releases or not file.is_file():
        return
    conflicts = []
    for requirement in filter(None, (_REQUIREMENT.fullmatch(line) for _, line in Lock.read(file).lines())):
        required, specifiers = requirement.groups()
        # An upgrade with pip leaves the old version's metadata behind.
        found = [(name, version) for name, version in releases if name == normalized(required)]
        if found and all(excludes(specifiers, version) for _, version in found):
            conflicts.append(f"{' '.join(found[-1])} instead of {required}{specifiers}")
    if conflicts:
        yield (
            f"The function gets {', '.join(conflicts)}. Its folder already contains installed packages, so {file} "
            "isn't installed. Fix: delete those packages and their .dist-info folders, and install them again from "
            "that file. If the installed versions are the right ones, correct the file instead."
        )
