"""The repository pins exact versions, commits no unwanted files, and doesn't hide the `constructs` package."""

import ast
import pydoc
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import claim_check
from tests.support.templates import PROJECT

ROOT = Path(__file__).resolve().parents[3]
LOCKS = (
    "requirements.txt",
    "requirements-dev.txt",
    "ops/claim_check_ops/local/requirements.lock",
    "lambda_src/claim_check/requirements.lock",
)


def committed() -> list[str]:
    """Return the names of the files under version control, and of new ones that are not ignored."""
    git = shutil.which("git")
    if git is None or not (ROOT / ".git").exists():
        pytest.skip("no git checkout")
    command = [git, "-C", str(ROOT), "ls-files", "--cached", "--others", "--exclude-standard", "-z"]
    listed = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    return [name for name in listed.split("\0") if name and (ROOT / name).is_file()]


# The trap: a package `constructs` of our own would hide the one that aws-cdk-lib imports (aws/aws-cdk#19301).


def test_no_folder_named_constructs_is_a_package() -> None:
    assert (ROOT / "constructs").is_dir()
    traps = [name for name in committed() if re.search(r"(^|/)constructs/__init__\.pyi?$", name)]
    assert traps == []


def imported_constructs(folder: Path) -> str:
    """Return which file `import constructs` finds when a program starts in a folder."""
    program = "import sys; sys.path.insert(0, ''); import constructs; print(constructs.__file__)"
    found = subprocess.run([sys.executable, "-c", program], cwd=folder, check=True, capture_output=True, text=True)
    return found.stdout.strip()


def test_the_local_constructs_folder_does_not_shadow_the_constructs_package_from_pypi() -> None:
    assert "site-packages" in imported_constructs(ROOT)


# What is committed.

# Written in pieces, so that this file does not offend itself.
UNWANTED = {
    "a package registry": re.compile(
        "|".join(
            (
                "registry" + r"\.npm",
                "pypi" + r"\.org/",
                "python" + r"hosted\.org",
                "--index" + "-url",
                "--find" + "-links",
            )
        )
    ),
    "a path of somebody's machine": re.compile(r"(?<![\w.$}])/(?:home/\w|root/|Users/\w|work/\w)"),
}
# Options of the tool that writes lock files; they keep addresses out of them. An option whose value is filled in
# at run time names no address either, and neither does one that ends a tuple.
HARMLESS = re.compile(r'--no-emit-[a-z-]+|unexport PIP_FIND_LINKS|--find-[a-z]+(?: \{|"\))')


def unwanted(text: str) -> list[str]:
    """Return what should not be in a committed text, each with its kind."""
    text = HARMLESS.sub("", text)
    return [f"{kind}: {found.group()}" for kind, pattern in UNWANTED.items() for found in pattern.finditer(text)]


def test_no_committed_file_contains_a_registry_url_or_a_local_path() -> None:
    names = committed()
    assert "pyproject.toml" in names
    found = {}
    for name in names:
        try:
            text = (ROOT / name).read_text(encoding="utf-8")
        except UnicodeDecodeError:
            continue
        if unwanted(text):
            found[name] = unwanted(text)
    assert found == {}


@pytest.mark.parametrize("name", [*LOCKS, "package-lock.json", "docs/examples/typescript/package-lock.json"])
def test_lock_files_contain_no_urls(name: str) -> None:
    text = (ROOT / name).read_text(encoding="utf-8")
    assert text.strip()
    assert "://" not in text
    assert '"resolved"' not in text


def requirements(name: str) -> list[str]:
    """Return the requirements of a lock file, continued lines joined, comments left out."""
    text = (ROOT / name).read_text(encoding="utf-8").replace("\\\n", " ")
    lines = [line.strip() for line in text.splitlines() if line.strip() and not line.lstrip().startswith("#")]
    return [line for line in lines if line != "-e ."]


@pytest.mark.parametrize("name", LOCKS)
def test_lock_files_pin_exact_versions(name: str) -> None:
    found = requirements(name)
    assert found
    pin = re.compile(r"[a-z0-9-]+==[\w.+!]+(\s*;[^\\]+?)?(\s+--hash=sha256:[0-9a-f]{64})*")
    assert [line for line in found if not pin.fullmatch(line)] == []


@pytest.mark.parametrize("name", [name for name in LOCKS if name != "requirements.txt"])
def test_lock_files_have_a_hash_for_every_requirement(name: str) -> None:
    assert [line for line in requirements(name) if "--hash=" not in line] == []


def test_the_dev_lock_file_includes_every_runtime_pin() -> None:
    def pins(name: str) -> set[str]:
        return {re.split(r"[ ;]", line)[0] for line in requirements(name)}

    assert pins("requirements.txt") <= pins("requirements-dev.txt")


def test_the_lambda_lock_file_has_only_what_the_runtime_lacks() -> None:
    names = {line.partition("==")[0] for line in requirements(LOCKS[-1])}
    assert names == {"anycrc", "aws-lambda-powertools", "isal", "jmespath", "typing-extensions", "webencodings"}


# --- Default arguments ------------------------------------------------------------------------------------------------
# ``help()`` prints default arguments, so none may hold the environment with its secrets.


@pytest.mark.slow
def test_no_function_has_os_environ_as_a_default_argument():
    files = [file for root in ("lambda_src", "constructs", "ops") for file in (PROJECT / root).rglob("*.py")]
    defaults = [
        f"{file.name}:{default.lineno}"
        for file in files
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, ast.arguments)
        for default in filter(None, [*node.defaults, *node.kw_defaults])
        if "environ" in ast.unparse(default).replace("environment", "")
    ]
    assert defaults == []


@pytest.mark.slow
def test_help_shows_no_secret(monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "not-for-help")
    assert "not-for-help" not in pydoc.render_doc(claim_check.Producer) + pydoc.render_doc(claim_check.EventStates)
