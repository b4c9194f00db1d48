"""Keeps the figures behind docs/benchmarks.md in results.jsonl, so that one group can be measured again on its own."""

import json
import os
import platform
import re
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, fields, replace
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

from benchmarks.child import ROOT
from benchmarks.figure import Figure
from benchmarks.page_rows import Row, Section, Topic, Unit

FILE: Final = Path(__file__).with_name("results.jsonl")
CPU_INFO: Final = Path("/proc/cpuinfo")
BUSY: Final = " The machine was busy."


@dataclass(frozen=True, slots=True)
class Result:
    """The figures from one run of one group.

    Attributes:
        source: The module that measured them, as a path in the repository.
        conditions: When and where it did so.
    """

    source: str
    conditions: str
    figures: list[Figure]


def update(new: Mapping[str, Result], groups: Iterable[str]) -> dict[str, Result]:
    """Replace some groups' saved results, and return those of all ``groups`` that have any, in that order."""
    lines = FILE.read_text(encoding="utf-8").splitlines() if FILE.exists() else []
    saved = {entry["group"]: entry for entry in map(json.loads, lines)}
    for name, result in new.items():
        shown = [asdict(figure) for figure in result.figures if figure.topic or figure.fails_the_run]
        for figure in shown:
            if figure["value"] is None:
                figure["how"] = ""  # an error's text names paths on this machine
        saved[name] = {"group": name, "source": result.source, "conditions": result.conditions, "figures": shown}
    kept = [saved[name] for name in groups if name in saved]
    FILE.write_text("".join(f"{json.dumps(entry)}\n" for entry in kept), encoding="utf-8")
    return {it["group"]: Result(it["source"], it["conditions"], list(map(_figure, it["figures"]))) for it in kept}


def _figure(saved: dict[str, Any]) -> Figure:
    topic = saved["topic"] and Topic(**saved["topic"] | {"section": Section(saved["topic"]["section"])})
    rows = tuple(Row(**row | {"unit": Unit(row["unit"])}) for row in saved["rows"])
    figure = Figure(**{field.name: saved[field.name] for field in fields(Figure)})
    return replace(figure, topic=topic, rows=rows)


def conditions() -> str:
    """Describe the date, the machine, and the packages. Call it before measuring, because it checks for other work."""
    cores = os.cpu_count() or 1
    # An editable install's metadata can be out of date.
    ours = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
    packages = ", ".join(f"{package} {version(package)}" for package in ("boto3", "aws-lambda-powertools"))
    text = (
        f"{datetime.now(UTC):%Y-%m-%d}: {platform.system()}, {cores} cores ({_processor()}), "
        f"Python {platform.python_version()}, claim-check-sqs {ours}, {packages}."
    )
    return text + BUSY if os.getloadavg()[0] > cores else text


def _processor() -> str:
    """Name the processor, and say whether it has SHA instructions, which make hashing several times as fast."""
    try:
        description = CPU_INFO.read_text(encoding="utf-8")
    except OSError:
        return f"{platform.machine()}, model and SHA instructions unknown"
    model = re.search(r"^model name\s*: (.+)$", description, re.MULTILINE)
    has_sha = re.search(r"\b(sha_ni|sha2)\b", description)
    return f"{model[1] if model else platform.machine()}, {'with' if has_sha else 'without'} SHA instructions"
