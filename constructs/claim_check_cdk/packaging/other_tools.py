"""Reads the pip, Poetry, and PDM settings that affect a project's dependencies, but that uv ignores."""

from __future__ import annotations

import configparser
import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

LOCKS: Final = ("poetry.lock", "pdm.lock")
"""Lock files that list each ``[[package]]`` with its name and version."""

_PIP_OPTIONS: Final = ("index-url", "extra-index-url")
_DIRECT_IN_POETRY: Final = ("directory", "file", "git", "url")
_DIRECT_IN_PDM: Final = ("bzr", "git", "hg", "path", "svn", "url")


def ignored_indexes(pyproject: Mapping[str, Any], used: Iterable[str]) -> list[str]:
    """Return a warning for each index that is configured for pip, Poetry, or PDM, but that uv hasn't ``used``."""
    known = set(map(_place, used))
    return [
        f"{setting} names the package index {_place(url)}, but uv ignores that setting, so a public package could be "
        "deployed in place of your private one. Fix: set UV_DEFAULT_INDEX to the index's URL, or add it as "
        "[[tool.uv.index]] in pyproject.toml."
        for setting, url in (*_indexes_of_pip(), *_sources_of(pyproject))
        if _place(url) not in known
    ]


def direct_source(package: Mapping[str, Any]) -> str | None:
    """Return the file, URL, folder, or repository that a locked package comes from, or None if it's from an index."""
    source = package.get("source", {})  # Poetry has a source table. PDM puts these keys in the package itself.
    if source.get("type") in _DIRECT_IN_POETRY:
        return _place(source["url"])
    return next((_place(package[key]) for key in _DIRECT_IN_PDM if key in package), None)


def _place(url: str) -> str:
    """Return a URL without its scheme and credentials."""
    parts = urlsplit(url)
    return f"{parts.netloc.rpartition('@')[2]}{parts.path}".rstrip("/")


def _sources_of(pyproject: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for tool in ("poetry", "pdm"):
        for source in pyproject.get("tool", {}).get(tool, {}).get("source", ()):
            if "url" in source:
                yield f"[[tool.{tool}.source]]", source["url"]


def _indexes_of_pip() -> Iterator[tuple[str, str]]:
    settings: dict[str, tuple[str, str]] = {}  # Keyed by option. As in pip, later values win.
    for file in _pip_files():
        parser = configparser.RawConfigParser()
        with suppress(configparser.Error, UnicodeError):  # pip can't read it either
            parser.read(file, encoding="utf-8")
        for section in filter(parser.has_section, ("global", "install")):
            for name, urls in parser.items(section):
                settings[name.replace("_", "-")] = (f"{name} in {file}", urls)
    for option in _PIP_OPTIONS:
        variable = f"PIP_{option.upper().replace('-', '_')}"
        if os.environ.get(variable):
            settings[option] = (variable, os.environ[variable])
        setting, urls = settings.get(option, ("", ""))
        yield from ((setting, url) for url in urls.split())


def _pip_files() -> list[Path]:
    """Return the configuration files that pip reads on Linux, macOS, or Windows, in the order that it reads them."""
    chosen = os.environ.get("PIP_CONFIG_FILE")
    if chosen == os.devnull:
        return []
    home = Path.home()
    of_machine = [Path(folder) / "pip" for folder in os.environ.get("XDG_CONFIG_DIRS", "/etc/xdg").split(os.pathsep)]
    of_machine += [Path("/etc"), Path("/Library/Application Support/pip")]
    of_user = [home / ".pip", home / "pip", home / "Library/Application Support/pip"]
    of_user.append(Path(os.environ.get("XDG_CONFIG_HOME") or home / ".config") / "pip")
    for variable, folders in (("PROGRAMDATA", of_machine), ("APPDATA", of_user)):
        if variable in os.environ:
            folders.append(Path(os.environ[variable]) / "pip")
    name = "pip.ini" if os.name == "nt" else "pip.conf"
    replaces_user = chosen is not None and Path(chosen).is_file()
    files = [folder / name for folder in (*of_machine, *([] if replaces_user else of_user), Path(sys.prefix))]
    return [*files, Path(chosen)] if chosen else files
