"""Helpers that read the documentation's pages and code blocks."""

import json
import re
import runpy
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any

import aws_cdk as cdk
import pytest

from tests.support.effort import EVERYTHING

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
EXAMPLES = DOCS / "examples"


@dataclass(frozen=True)
class Block:
    page: Path
    line: int
    language: str
    text: str

    def __str__(self) -> str:
        return f"{self.page.relative_to(ROOT)}:{self.line}"


def pages() -> list[Path]:
    top = [ROOT / name for name in ("README.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md")]
    return top + [page for page in sorted(DOCS.rglob("*.md")) if EXAMPLES not in page.parents]


def blocks() -> list[Block]:
    found = []
    for page in pages():
        text = page.read_text(encoding="utf-8")
        matches = re.finditer(r"^```(\w*)\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
        found += [Block(page, text.count("\n", 0, match.start()) + 1, match[1], match[2]) for match in matches]
    return found


@cache
def prose(page: Path) -> str:
    return re.sub(r"^```.*?^```$", "", page.read_text(encoding="utf-8"), flags=re.DOTALL | re.MULTILINE)


def section(page: Path, heading: str) -> str:
    return prose(page).split(f"\n## {heading}\n")[1].partition("\n## ")[0]


@cache
def anchors(page: Path) -> frozenset[str]:
    """The anchors of a page's headings, as GitHub makes them, and those that it sets with ``<a id=…>``."""
    found: set[str] = set()
    for heading in re.findall(r"^#+ (.+)$", prose(page), re.MULTILINE):
        text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).lower()
        slug = re.sub(r"[^\w\- ]", "", text).replace(" ", "-")
        number, name = 0, slug
        while name in found:
            number += 1
            name = f"{slug}-{number}"
        found.add(name)
    return frozenset([*found, *re.findall(r'<a id="([^"]+)"></a>', prose(page))])


def run_app(app: Path, output: Path, context: Mapping[str, object] | None = None) -> dict[str, Any]:
    """The global names of a CDK app. It runs in this process, whose CDK is warm; only its output is redirected."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cdk, "App", partial(cdk.App, outdir=str(output), post_cli_context=context))
        patch.syspath_prepend(app.parent)
        patch.chdir(ROOT)
        try:
            return runpy.run_path(str(app), run_name="__main__")
        finally:
            for name, module in list(sys.modules.items()):  # those of other examples have the same names
                is_beside_app = Path(getattr(module, "__file__", None) or "").is_relative_to(app.parent)
                if is_beside_app and not name.startswith("docs."):  # a test imported it, and may pickle its functions
                    del sys.modules[name]


def synthesize(app: Path, output: Path, context: Mapping[str, object] | None = None) -> dict[str, Any]:
    run_app(app, output, context)
    (template,) = output.glob("*.template.json")
    found: dict[str, Any] = json.loads(template.read_text())
    return found


def template_of(app: Path, output: Path) -> dict[str, Any]:
    """Return an app's template. Only `make test-all` bundles the code of its functions."""
    return synthesize(app, output, None if EVERYTHING else {"aws:cdk:bundling-stacks": []})
