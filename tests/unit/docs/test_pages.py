"""The manual's links work, the names and commands in it exist, and it leaves none out."""

import ast
import json
import os
import re
import shlex
import textwrap
import tomllib
from collections.abc import Iterator
from pathlib import Path

import botocore.session
import pytest
import typer.main
from botocore import xform_name

from claim_check import errors, telemetry
from claim_check.errors import ERROR_CODES
from claim_check_ops.cli import app as cli
from docs import generate_reference
from tests.support.pages import DOCS, EXAMPLES, ROOT, Block, anchors, blocks, pages, prose

# --- Links ----------------------------------------------------------------------------------------------------------

_LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")


def broken(page: Path) -> Iterator[str]:
    for target in _LINK.findall(prose(page)):
        if target.startswith(("https://", "http://")):
            continue
        name, _, anchor = target.partition("#")
        path = (page.parent / name).resolve() if name else page
        if not path.exists():
            yield f"{target}: no such file"
        elif anchor and anchor not in anchors(path):
            yield f"{target}: no such heading"


@pytest.mark.parametrize("page", pages(), ids=lambda page: str(page.relative_to(ROOT)))
def test_no_link_is_broken(page: Path) -> None:
    assert list(broken(page)) == []


def test_no_command_has_a_comment():
    """At its prompt, stock zsh passes a comment to the command as arguments."""
    shell_blocks = [block for block in blocks() if block.language in {"", "sh", "bash", "shell", "console"}]
    lines = [line for block in shell_blocks for line in block.text.splitlines()]
    assert "make run" in lines
    assert [line for line in lines if re.search(r"(^|\s)#", line)] == []


def linked_pages(page: Path) -> set[Path]:
    names = (target.partition("#")[0] for target in _LINK.findall(prose(page)) if "://" not in target)
    return {(page.parent / name).resolve() for name in names}


def test_the_readme_or_the_index_links_every_page() -> None:
    """The exception is the text for the package's metadata. Fix: list the page in docs/README.md."""
    linked = linked_pages(ROOT / "README.md") | linked_pages(DOCS / "README.md")
    assert sorted(map(str, set(pages()) - linked - {DOCS / "package.md"})) == []


def test_the_package_description_has_no_relative_links() -> None:
    """A package index shows it without the other pages."""
    page = ROOT / tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["readme"]
    assert [target for target in _LINK.findall(prose(page)) if "://" not in target] == []


# --- What is generated ----------------------------------------------------------------------------------------------


def test_reference_and_snippets_are_current() -> None:
    """Fix: python docs/generate_reference.py."""
    assert [str(path.relative_to(ROOT)) for path, _ in generate_reference.stale()] == []


# --- Nothing is left out --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("code", sorted(ERROR_CODES | {errors.LostLease.code}))
def test_every_error_code_has_a_section_in_the_runbook(code: str) -> None:
    assert code.lower() in anchors(DOCS / "runbook.md")


def test_every_environment_setting_is_documented() -> None:
    context = json.loads((ROOT / "cdk.json").read_text())["context"]
    page = (DOCS / "deploy" / "example-stacks.md").read_text()
    for name in {name for one in context["claim-check:environments"].values() for name in one}:
        assert f"`{name}`" in page


def test_every_design_decision_that_the_code_cites_exists() -> None:
    """Comments and docstrings name a decision by its heading."""
    page = "docs/internals/decisions.md"
    sources = [
        path.read_text() for folder in ("constructs", "lambda_src", "ops") for path in (ROOT / folder).rglob("*.py")
    ]
    named = {anchor for source in sources for anchor in re.findall(rf"{page}#([\w-]+)", source)}
    assert named
    assert sorted(named - anchors(ROOT / page)) == []


# --- What is named exists -------------------------------------------------------------------------------------------


def test_every_file_that_the_docs_mention_exists() -> None:
    roots = ("app", "stacks", "constructs", "lambda_src", "ops", "tests", "docs", "cdk", "benchmarks")
    named = re.findall(rf"`((?:{'|'.join(roots)})/[\w./-]+)`", "".join(prose(page) for page in pages()))
    assert sorted(name for name in set(named) if not (ROOT / name).exists()) == []


def spoken() -> str:
    """Everything that a reader may type: fenced blocks without a language, and code in the prose."""
    typed = [block.text for block in blocks() if not block.language]
    return "\n".join(typed + [code for page in pages() for code in re.findall(r"`([^`\n]+)`", prose(page))])


def test_every_make_target_exists() -> None:
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert set(re.findall(r"^make ([a-z-]+)", spoken(), re.MULTILINE)) <= set(targets)


def test_every_claim_check_command_exists() -> None:
    lines = re.findall(r"^(?:\.venv/bin/)?claim-check (.*)$", spoken(), re.MULTILINE)
    assert "dlq list" in lines
    root = typer.main.get_command(cli)
    for line in lines:
        words = [word for word in shlex.split(line, comments=True) if word not in {"--local", "--version"}]
        command = root
        while words and (subcommands := getattr(command, "commands", None)):
            assert words[0] in subcommands, line
            command = subcommands[words.pop(0)]
        shown = (parameter for parameter in command.params if not parameter.hidden)
        options = {name for parameter in shown for name in (*parameter.opts, *parameter.secondary_opts)}
        assert {word for word in words if word.startswith("--")} <= options | {"--help"}, line


GLOBAL_OPTIONS = {"query", "output", "endpoint-url", "region", "profile", "cli-binary-format", "cli-read-timeout"}


def test_every_aws_cli_command_in_the_docs_uses_a_real_operation_and_valid_options() -> None:
    session = botocore.session.get_session()
    seen = 0
    for line in re.findall(
        r"^ *(aws (?!login|logs tail|s3 |cloudformation deploy).*)$", spoken().replace("\\\n", " "), re.MULTILINE
    ):
        words = shlex.split(re.sub(r"\$\(\(.*?\)\)", "0", line))
        service = {"s3api": "s3"}.get(words[1], words[1])
        model = session.get_service_model(service)
        operations = {xform_name(name, "-"): name for name in model.operation_names}
        assert words[2] in operations, line
        shape = model.operation_model(operations[words[2]]).input_shape
        options = {xform_name(name, "-") for name in (shape.members if shape else ())}
        options |= GLOBAL_OPTIONS
        given = {word[2:].removeprefix("no-") for word in words if word.startswith("--")}
        assert given <= options, f"{line}: {sorted(given - options)}"
        required = {xform_name(name, "-") for name in (shape.required_members if shape else ())}
        assert required <= given, f"{line}: {sorted(required - given)} missing"
        seen += 1
    assert seen > 20


# --- What stands in blocks ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("block", [block for block in blocks() if block.language in {"json", "python"}], ids=str)
def test_python_and_json_code_blocks_parse(block: Block) -> None:
    if block.language == "python":
        ast.parse(block.text)
    else:
        json.loads(block.text)


def test_the_sample_log_line_on_the_monitoring_page_has_only_allowed_fields() -> None:
    page = DOCS / "operate" / "monitoring.md"
    examples = (json.loads(block.text) for block in blocks() if block.page == page and block.language == "json")
    (line,) = (example for example in examples if "level" in example)
    assert set(line) <= telemetry.ALLOWED_FIELDS | {"level", "message", "timestamp", "service", "xray_trace_id"}


def test_every_demo_message_shown_in_the_docs_exists_in_the_demo_source() -> None:
    source = (ROOT / "demo" / "document_messages.py").read_text()
    sent = re.findall(r'(?:Case|_file|_wrong)\(\s*"([^"]+)"', source)
    shown = re.findall(r"^ (\S.*?)  .* (?:bytes|MB)  ", (ROOT / "README.md").read_text(), re.MULTILINE)
    assert shown
    assert set(shown) <= set(sent)


def test_no_page_contains_a_local_absolute_path() -> None:
    unwanted = re.compile(r"/(root|home|Users|tmp)/\w")
    assert [str(page) for page in pages() if unwanted.search(page.read_text())] == []


# --- Excerpts ---------------------------------------------------------------------------------------------------------
# A block under ``<!-- excerpt: PATH -->`` shows some lines of a tested file, which the page links.


_EXCERPT = re.compile(r"^( *)<!-- excerpt: (\S+) -->\n\1```\w*\n(.*?)^\1```$", re.DOTALL | re.MULTILINE)
"""An excerpt is indented if it belongs to a numbered step."""

EXCERPTS = [
    pytest.param(page, ROOT / path, re.sub(rf"(?m)^{indent}", "", lines), id=f"{page.name}:{path}")
    for page in pages()
    for indent, path, lines in _EXCERPT.findall(page.read_text(encoding="utf-8"))
]


@pytest.mark.parametrize("page, path, lines", EXCERPTS)
def test_each_code_excerpt_in_the_docs_matches_and_links_to_its_source_file(page, path, lines):
    text = path.read_text(encoding="utf-8")
    as_function_body = textwrap.indent(lines, "    ")
    assert f"\n{lines}" in text or f"\n{as_function_body}" in text, "Fix: copy the lines from the file again"
    assert f"]({os.path.relpath(path, page.parent)})" in prose(page)


# --- Installation -----------------------------------------------------------------------------------------------------
# The pages install the package from a clone: a package of its name in an index would be somebody else's.


PAGES = {page: page.read_text(encoding="utf-8") for page in DOCS.rglob("*.md")}


def test_no_page_installs_the_package_by_its_name():
    """With ``@ URL`` after the name, pip doesn't look in an index."""
    by_name = re.compile(r"pip install [^`\n]*claim-check-sqs(?!(\[[\w,]+\])? @ )|URL_OF")
    assert [page.name for page, text in PAGES.items() if by_name.search(text)] == []


def test_the_install_page_lists_the_extras_for_users():
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    listed = re.findall(r"^\| `(\w+)` \|", PAGES[DOCS / "install.md"], re.MULTILINE)
    assert set(listed) == extras.keys() - {"dev", "interop", "test"}


def test_the_install_page_names_the_wheel_of_this_version():
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert set(re.findall(r"claim_check_sqs-([\d.]+)-", PAGES[DOCS / "install.md"])) == {version}


@pytest.mark.parametrize("folder", ["worker", "own_function/function"])
def test_a_page_with_a_dockerfile_shows_how_to_build_the_wheel_that_it_copies(folder):
    assert "COPY claim_check_sqs-*.whl" in (EXAMPLES / folder / "Dockerfile").read_text()
    (text,) = (text for text in PAGES.values() if f"examples/{folder}/Dockerfile" in text)
    assert f"pip wheel --no-deps --wheel-dir docs/examples/{folder} .\n" in text
