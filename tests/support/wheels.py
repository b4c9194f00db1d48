"""Builds wheels and project folders for the tests of the Lambda asset."""

import base64
import hashlib
import stat
import zipfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

UseRuntime = Callable[[Path], Path]


def make_wheel(
    folder: Path,
    name: str,
    tag: str = "py3-none-any",
    body: str = "VALUE = 1\n",
    *,
    version: str = "1.0",
    requires: Sequence[str] = (),
    programs: Mapping[str, str] | None = None,
) -> str:
    """Write a wheel of one package with a console script; returns its line for a lock file."""
    info = f"{name}-{version}.dist-info"
    dependencies = "".join(f"Requires-Dist: {requirement}\n" for requirement in requires)
    files = {
        f"{name}/__init__.py": body,
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{dependencies}",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: {tag}\n",
        f"{info}/entry_points.txt": f"[console_scripts]\n{name}-run = {name}:main\n",
        **(programs or {}),
    }
    record = "".join(f"{path},sha256={_record_hash(text)},{len(text)}\n" for path, text in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n"
    wheel = folder / f"{name}-{version}-{tag}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, text in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (stat.S_IFREG | (0o755 if path in (programs or {}) else 0o644)) << 16
            archive.writestr(entry, text)
    return f"{name}=={version} --hash=sha256:{hashlib.sha256(wheel.read_bytes()).hexdigest()}\n"


def _record_hash(text: str) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).rstrip(b"=").decode()


def write_files(folder: Path, files: Mapping[str, str]) -> Path:
    """Write files by their relative paths; returns the folder."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder
