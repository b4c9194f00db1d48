"""Builds the Lambda asset without Docker, once for the same inputs.

The asset holds the runtime package ``claim_check``, the user's own code beside it, and the wheels of the locked
requirements, which uv installs (offline if its cache has them). Its folder is named by a digest of these inputs,
computed before anything is built: a second synth builds nothing, and every machine gets the same asset hash.
"""

from __future__ import annotations

import functools
import hashlib
import importlib.util
import json
import os
import stat
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

from claim_check_cdk.shared import requirements, wheels
from claim_check_cdk.shared.code_folders import (
    importable_names,
    is_root,
    may_define,
    named,
    package_files,
    root_files,
    source_of,
)
from claim_check_cdk.shared.requirements import Lock
from claim_check_cdk.shared.uv import BundlingError as BundlingError  # noqa: PLC0414 - users import it from here
from claim_check_cdk.shared.uv import find_uv, run

RUNTIME_PACKAGE: Final = "claim_check"
DEFAULT_BUILD_DIR: Final = Path(".build") / "lambda"

Machine = Literal["arm64", "x86_64"]

_FORMAT: Final = "3"
"""Part of every digest: raise it when the same inputs must result in another asset."""

_AMAZON_LINUX_2023_SINCE: Final = (3, 12)
"""Python runtimes from here on run on Amazon Linux 2023 (glibc 2.34), older ones on Amazon Linux 2 (glibc 2.26)."""

_FOLDER_NAME_CHARACTERS: Final = 16
"""How much of the digest names the folder of an asset: Windows limits paths to 259 characters."""

_PLACEHOLDER_SOURCE: Final = b"""raise RuntimeError(
    "This function has no code, because its stack was synthesized without bundling (aws:cdk:bundling-stacks). "
    "Fix: run cdk deploy, or deploy the output of cdk synth."
)
"""


@dataclass(frozen=True, slots=True)
class Bundle:
    """A built asset.

    Attributes:
        has_byte_code: Whether it holds ``.pyc`` files. They need the Python version of the Lambda runtime, installed
            or downloaded; without them each cold start compiles the sources and takes about twice as long.
        sources: Each absolute source folder, and its folder in the asset: "" for the root.
        own_files: The user's source files in it.
        warnings: Why its dependencies may not be those that the project has chosen.
    """

    path: Path
    digest: str
    has_byte_code: bool
    sources: Mapping[str, str] = field(default_factory=dict, compare=False)
    own_files: Sequence[Path] = field(default=(), compare=False)
    warnings: Sequence[str] = field(default=(), compare=False)

    def size(self) -> int:
        """Bytes of its files."""
        return _size_of(self.path, self.digest)


@functools.cache
def _size_of(asset: Path, _digest: str) -> int:
    """Every function of an app asks, and a built asset never changes."""
    return sum(file.stat().st_size for file in asset.rglob("*") if file.is_file())


def bundle(
    *,
    packages: Sequence[Path] = (),
    root: Path | None = None,
    excluded: Collection[Path] = (),
    requirements_lock: Path | None = None,
    postgres: bool = False,
    python_version: str = "3.14",
    machine: Machine = "arm64",
    local: bool = False,
    layer: bool = False,
    build_dir: Path | None = None,
) -> Bundle:
    """Build the asset of all functions, unless it is built already.

    Args:
        packages: Folders of the user's own packages, put beside ``claim_check``. Hidden files and caches are left out.
        root: A folder whose contents are put beside ``claim_check``. Virtual environments and the like are left out.
        excluded: More folders below ``root`` to leave out.
        requirements_lock: A requirements file, ``pyproject.toml`` or ``uv.lock`` with the dependencies of this code.
            None: only what the runtime needs.
        postgres: Whether it holds psycopg, too.
        python_version: Python of the Lambda runtime, ``major.minor``.
        machine: Architecture of the function.
        local: Install compiled wheels for the Python that runs this instead of Lambda's. Changes nothing without
            ``requirements_lock`` and ``postgres``: the default asset is pure Python.
        layer: Lay it out as a Lambda layer, with everything in the folder ``python``.
        build_dir: Where built assets are kept. Default: ``.build/lambda`` in the current directory.

    Raises:
        BundlingError: A package or lock file is missing or unfit, or the wheels could not be installed.
    """
    runtime = package_folder(RUNTIME_PACKAGE)
    assets = _assets_folder(build_dir)
    places = {folder: folder.name for folder in (runtime, *packages)}
    files = {
        f"{place}/{path.relative_to(folder).as_posix()}": path
        for folder, place in places.items()
        for path in package_files(folder)
    }
    own_files: dict[str, Path] = {}
    if root is not None:
        left_out = {path.resolve() for path in (*excluded, assets, runtime)}
        own_files = {path.relative_to(root).as_posix(): path for path in root_files(root, left_out)}
        places[root] = ""
    files |= own_files
    sources = {name: path.read_bytes() for name, path in files.items()}
    of_the_user = {name: path for name, path in files.items() if not path.is_relative_to(runtime)}
    programs = sorted(name for name, path in of_the_user.items() if _is_program(path))

    python = _find_python(python_version)
    local = local and (postgres or requirements_lock is not None)
    platform = [] if local else _uv_platform(python_version, machine)
    ours = [Lock.read(runtime / "requirements.lock")]
    ours += [Lock.read(runtime / "requirements-postgres.lock")] if postgres else []
    theirs = None
    if requirements_lock is not None:
        code = [folder for folder in places if folder != runtime]
        theirs = requirements.lock(requirements_lock, platform=platform, preferred=ours, code=code, kept=assets)
    wheels_for = platform or [sys.implementation.cache_tag, sysconfig.get_platform()]
    locks = [hashlib.sha256(lock.content).hexdigest() for lock in (*ours, theirs) if lock is not None]
    digest = _digest([_FORMAT, python_version, python is not None, wheels_for, locks, programs, layer], sources)

    def build(asset: Path) -> None:
        folder = asset / "python" if layer else asset
        wheels.install(ours, theirs, platform, folder, vendored=wheels.versions_in(root) if root else {})
        own_code = {package.name: package for package in packages}
        own_code |= {name: root for name in _top_level_modules(own_files) if root}
        _refuse_collisions(folder, own_code)
        _write(sources, folder)
        for name in programs:
            (folder / name).chmod(0o755)
        if python is not None:
            _compile(folder, python, layer=layer)

    folders = {str(folder.resolve()): place for folder, place in places.items()}
    asset = _build_once(digest, assets, build)
    return Bundle(
        asset,
        digest,
        has_byte_code=python is not None,
        sources=folders,
        own_files=[*of_the_user.values()],
        warnings=theirs.warnings if theirs else (),
    )


def placeholder(*, build_dir: Path | None = None) -> Bundle:
    """The asset of a stack that the context ``aws:cdk:bundling-stacks`` leaves out. It needs neither uv nor a network.

    Its hash differs from that of every real asset, and a function that is deployed with it reports the cause.
    """
    sources = {f"{RUNTIME_PACKAGE}/__init__.py": _PLACEHOLDER_SOURCE}
    digest = _digest([_FORMAT], sources)
    path = _build_once(digest, _assets_folder(build_dir), functools.partial(_write, sources))
    return Bundle(path, digest, has_byte_code=False)


def package_folder(name: str) -> Path:
    """Folder of an importable top-level package, found without importing it: in a checkout as well as installed.

    Raises:
        BundlingError: There is no such package, or it is not a folder.
    """
    spec = importlib.util.find_spec(name)
    folders = [Path(entry) for entry in (spec and spec.submodule_search_locations) or []]
    if not folders or not folders[0].is_dir():
        raise BundlingError(
            f"The package {name!r} was not found as a folder on sys.path. It is part of claim-check-sqs. Fix: run pip "
            f"install . in a clone of the repository, or copy the folder lambda_src/{name} next to app.py."
        )
    return folders[0]


def has_function(module: str, name: str, handler_package: Path | None, requirements_lock: Path | None) -> bool:
    """Whether the asset has a function; one of another package is assumed to come with ``requirements_lock``."""
    runtime = package_folder(RUNTIME_PACKAGE)
    package = module.partition(".")[0]
    handler_package = handler_package and named(handler_package)
    if package == RUNTIME_PACKAGE:
        root = runtime.parent
    elif handler_package is not None and is_root(handler_package, [module]):
        root = handler_package
        if source_of(root, module) is None and package not in importable_names(root):
            return requirements_lock is not None
    elif handler_package is not None and package == handler_package.name:
        root = handler_package.parent
    else:
        return requirements_lock is not None
    source = source_of(root, module)
    return source is not None and may_define(source, name)


# --- Inputs ---------------------------------------------------------------------------------------------------------


def _is_program(file: Path) -> bool:
    return bool(file.stat().st_mode & stat.S_IXUSR)


def _digest(target: Sequence[object], files: dict[str, bytes]) -> str:
    contents = {name: hashlib.sha256(content).hexdigest() for name, content in files.items()}
    return hashlib.sha256(json.dumps([target, contents], sort_keys=True).encode()).hexdigest()


def _top_level_modules(files: Collection[str]) -> set[str]:
    modules = [name.removesuffix("/__init__.py").removesuffix(".py") for name in files if name.endswith(".py")]
    return {module for module in modules if "/" not in module} - {"__init__"}


def _refuse_collisions(asset: Path, own_code: Mapping[str, Path]) -> None:
    for name, folder in own_code.items():
        if name == RUNTIME_PACKAGE or (asset / name).exists() or (asset / f"{name}.py").exists():
            raise BundlingError(
                f"The package {name!r} ({folder}) has the name of a package that is already in the asset. "
                "Fix: rename it."
            )


# --- Building -------------------------------------------------------------------------------------------------------


def _assets_folder(build_dir: Path | None) -> Path:
    assets = (build_dir or DEFAULT_BUILD_DIR).absolute()
    if not (assets / ".gitignore").is_file():
        assets.mkdir(parents=True, exist_ok=True)
        (assets / ".gitignore").write_text("*\n", encoding="utf-8")
    return assets


def _build_once(digest: str, assets: Path, build: Callable[[Path], None]) -> Path:
    """The folder of the asset with this digest; ``build`` fills it unless it exists."""
    asset = assets / digest[:_FOLDER_NAME_CHARACTERS]
    if asset.is_dir():
        return asset

    # Built elsewhere and renamed: parallel synths neither wait for each other nor see half of it.
    with tempfile.TemporaryDirectory(prefix=".making-", dir=assets) as scratch:
        unfinished = Path(scratch) / "asset"
        build(unfinished)
        for path in (unfinished, *unfinished.rglob("*")):  # Lambda reads it as another user, whatever the umask here.
            path.chmod(0o755 if path.is_dir() or _is_program(path) else 0o644)
        try:
            unfinished.rename(asset)
        except OSError:
            if not asset.is_dir():
                raise
    return asset


def _write(sources: Mapping[str, bytes], folder: Path) -> None:
    for name, content in sources.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def _uv_platform(python_version: str, machine: Machine) -> list[str]:
    """Options by which uv selects wheels for Lambda."""
    version = tuple(int(part) for part in python_version.split("."))
    libc = "manylinux_2_34" if version >= _AMAZON_LINUX_2023_SINCE else "manylinux2014"
    platform = f"{'aarch64' if machine == 'arm64' else machine}-{libc}"
    return ["--python-platform", platform, "--python-version", python_version]


def _compile(folder: Path, python: str, *, layer: bool) -> None:
    """Add ``.pyc`` files that are valid whatever the sources' times: ``/var/task`` cannot be written at a cold start.

    A file that does not compile is left as it is: importing it shows the error.
    """
    mode = "checked-hash" if layer else "unchecked-hash"  # A later layer can overwrite the sources of this one.
    options = ["-q", "--invalidation-mode", mode, "-s", str(folder), "-p", "/opt/python" if layer else "/var/task"]
    # With a cache prefix or optimization, the files would get a place or a name where Lambda does not look.
    command = [python, "-P", "-m", "compileall", *options, str(folder)]
    run(command, PYTHONHASHSEED="0", PYTHONPYCACHEPREFIX="", PYTHONOPTIMIZE="")


@functools.cache
def _find_python(version: str) -> str | None:
    """The CPython of this version on PATH, among uv's, or among pyenv's. Otherwise uv downloads it, if it may."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv")) / "versions"
    path = os.pathsep.join([*map(str, pyenv.glob(f"{version}.*/bin")), os.environ.get("PATH", "")])
    uv = find_uv()
    wanted = f"cpython@{version}"
    find = [uv, "python", "find", "--offline", "--no-python-downloads", "--no-project", wanted]
    download = [uv, "run", "--no-project", "--python", wanted, "python", "-V"]  # `install` ignores the setting "manual"
    done = run(find, PATH=path)
    if done.returncode != 0 and run(download, UV_HTTP_RETRIES="0").returncode == 0:
        done = run(find, PATH=path)
    return done.stdout.strip() if done.returncode == 0 else None
