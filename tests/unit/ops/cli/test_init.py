"""``claim-check init``: the files of a new project."""

import base64
import csv
import hashlib
import json
import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from importlib.metadata import distribution, version
from itertools import takewhile
from pathlib import Path

import pytest

from claim_check_ops.cli.init import PROJECT
from claim_check_ops.operations import init as operation
from tests.support.cli import run_cli
from tests.support.projects import SHARED_BUILDS

ROOT = Path(__file__).parents[4]
WITHOUT_AWS = {
    "PATH": os.environ["PATH"],
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "AWS_EC2_METADATA_DISABLED": "true",
    "CDK_DISABLE_CLI_TELEMETRY": "true",
    "CDK_DISABLE_VERSION_CHECK": "1",
}


def init(folder):
    return run_cli("init", str(folder), env={"COLUMNS": "200"})


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    assert init(folder).exit_code == 0
    return folder


def test_requirements_install_the_vendored_wheel_by_path_not_by_name(project):
    requirements = (project / "requirements.txt").read_text().splitlines()
    path = f"./vendor/claim_check_sqs-{version('claim-check-sqs')}-py3-none-any.whl"
    assert [line for line in requirements if "claim" in line] == [f"{path}[cli]"]
    assert (project / path).is_file()


def test_readme_adds_a_dependency_with_the_commands_of_the_packaging_guide(project):
    guide = (ROOT / "docs" / "guides" / "packaging.md").read_text()
    assert guide.split("```")[1] in (project / "README.md").read_text()
    assert "-r requirements.in" in (project / "requirements.txt").read_text().splitlines()
    assert (project / "requirements.in").is_file()


def test_wheel_has_every_package_of_the_build(project):
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    (path,) = project.glob("vendor/*.whl")
    with zipfile.ZipFile(path) as archive:
        for package in map(Path, build["targets"]["wheel"]["packages"]):
            assert archive.read(f"{package.name}/__init__.py") == (ROOT / package / "__init__.py").read_bytes()


def test_wheel_record_has_the_hash_and_size_of_each_file(project):
    (path,) = project.glob("vendor/*.whl")
    with zipfile.ZipFile(path) as archive:
        *files, record = archive.namelist()
        *rows, last = csv.reader(archive.read(record).decode().splitlines())
        assert [name for name, _, _ in rows] == files
        assert last == [record, "", ""]
        for name, digest, size in rows:
            content = archive.read(name)
            assert base64.urlsafe_b64decode(digest.removeprefix("sha256=") + "=") == hashlib.sha256(content).digest()
            assert int(size) == len(content)


def test_project_pins_only_the_cdk_and_cdk_nag_to_the_tested_versions(project):
    pins = [line for line in (project / "requirements.txt").read_text().splitlines() if "==" in line]
    assert [pin.partition("==")[0] for pin in pins] == ["aws-cdk-lib", "cdk-nag"]
    assert set(pins) <= set((ROOT / "requirements.txt").read_text().splitlines())


@pytest.mark.slow
def test_project_has_the_recommended_cdk_feature_flags(project):
    if f"aws-cdk-lib=={version('aws-cdk-lib')}" not in (project / "requirements.txt").read_text():
        pytest.skip("the installed CDK isn't the one that a new project pins, so it may recommend other flags")
    (package,) = (file.locate() for file in distribution("aws-cdk-lib").files if file.suffix == ".tgz")
    with tarfile.open(package, "r|gz") as archive:
        member = next(member for member in archive if member.name == "package/recommended-feature-flags.json")
        recommended = json.load(archive.extractfile(member))
    assert json.loads((project / "cdk.json").read_text())["context"] == recommended | {
        "@aws-cdk/core:defaultCrossStackReferences": "strong"
    }


@pytest.mark.slow
def test_a_strict_synthesis_passes(project, tmp_path_factory):
    copy = shutil.copytree(project, tmp_path_factory.mktemp("strict") / "project")
    settings = json.loads((copy / "cdk.json").read_text())
    settings["context"] |= SHARED_BUILDS
    settings["app"] = shlex.join([sys.executable, "app.py"])
    (copy / "cdk.json").write_text(json.dumps(settings))
    command = [ROOT / "node_modules" / ".bin" / "cdk", "synth", "--strict", "--quiet", "--no-notices", "--no-color"]
    done = subprocess.run(command, cwd=copy, env=os.environ | WITHOUT_AWS, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_the_projects_tests_ignore_bundled_packages_and_survive_a_chdir(project, tmp_path):
    for name in ("conftest.py", "cdk.json"):
        (tmp_path / name).write_text((project / name).read_text())
    (tmp_path / "cdk.out").mkdir()
    (tmp_path / "cdk.out" / "test_of_numpy.py").write_text("raise ImportError")
    tests = "import os\ndef test_a(): os.chdir('..')\ndef test_b(): assert os.path.exists('conftest.py')"
    (tmp_path / "test_own.py").write_text(tests)
    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    assert subprocess.call([sys.executable, "-m", "pytest"], cwd=tmp_path, env=variables) == 0


@pytest.mark.slow
def test_cdk_watch_observes_sources_and_ignores_build_output(project):
    """Asks the CDK CLI. An app that fails ends its first deployment at once."""
    written = [".build/lambda/1/invoices/handler.py", "cdk.out/asset.1/a.py", "invoices/__pycache__/a.pyc", "watch.log"]
    for name in written:
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).touch()
    command = [ROOT / "node_modules" / ".bin" / "cdk", "watch", "--app", "false", "--no-notices", "--no-color"]
    with subprocess.Popen(
        command, cwd=project, env=WITHOUT_AWS, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as watch:
        printed = "".join(takewhile(lambda line: "Triggering initial" not in line, watch.stdout))
        watch.kill()
    watched = set(re.findall(r"observing the file '(.*)'", printed))
    assert watched >= {"app.py", "cdk.json", "invoices_stack.py", "invoices/handler.py"}, printed
    assert watched.isdisjoint([*written, "test_invoices.py"])


def test_docs_example_has_the_same_handler_as_a_new_project():
    def contents(folder):
        return {path.name: path.read_bytes() for path in operation.source_files(folder / "invoices")}

    assert contents(ROOT / "docs" / "examples" / "first_pipeline") == contents(PROJECT)


def test_source_files_skips_caches_and_hidden_files(tmp_path):
    for name in (".env", ".venv/a.py", "__pycache__/a.pyc", "cdk.out/a.json", ".github/test.yml", "a.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    assert list(operation.source_files(tmp_path)) == [tmp_path / ".github" / "test.yml", tmp_path / "a.py"]


def test_init_creates_nothing_if_the_package_is_not_installed(tmp_path, monkeypatch):
    monkeypatch.setattr(operation, "distributions", lambda **_: [])
    refused = init(tmp_path / "new")
    assert refused.exit_code == 1
    assert re.search(r"not installed. Fix: .* in a clone", refused.stderr)
    assert list(tmp_path.iterdir()) == []


def test_init_rejects_a_folder_that_is_not_empty(tmp_path):
    (tmp_path / "mine").touch()
    refused = init(tmp_path)
    assert refused.exit_code == 2
    assert "is not an empty folder" in refused.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["mine"]


def test_a_usage_error_stays_on_one_line_in_tests_however_long_its_path_is(tmp_path):
    folder = tmp_path / ("long" * 50)
    (folder / "mine").mkdir(parents=True)
    assert f"{folder} is not an empty folder" in init(folder).stderr


def test_init_reports_a_folder_that_cannot_be_created(tmp_path):
    (tmp_path / "file").touch()
    refused = init(tmp_path / "file" / "new")
    assert refused.exit_code == 2
    assert "cannot be created (Not a directory)" in refused.stderr


def test_init_reports_a_folder_that_cannot_be_checked(tmp_path, monkeypatch):
    def deny(_folder):
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr(type(tmp_path), "iterdir", deny)  # file modes don't stop root
    refused = init(tmp_path)
    assert (refused.exit_code, "(Permission denied)" in refused.stderr) == (2, True)


# --- The settings of a new project's tests ----------------------------------------------------------------------------


@pytest.mark.parametrize("variables, expected", [({}, "false"), ({"CDK_VALIDATION": "true"}, "true")])
def test_validation_is_off_unless_you_ask_for_it(variables, expected, monkeypatch):
    environment = dict(variables)
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", environment)
        runpy.run_path(str(ROOT / "ops/claim_check_ops/project/conftest.py"))
    assert environment["CDK_VALIDATION"] == expected


def test_app_py_gets_the_variables_that_the_cdk_cli_would_set(monkeypatch):
    environment = {"CDK_CONTEXT_JSON": '{"stage": "test"}'}
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", environment)
        runpy.run_path(str(ROOT / "ops/claim_check_ops/project/conftest.py"))
    assert environment.keys() >= {"CDK_DEFAULT_ACCOUNT", "CDK_DEFAULT_REGION"}
    flags = json.loads((ROOT / "ops/claim_check_ops/project/cdk.json").read_text())["context"]
    assert json.loads(environment["CDK_CONTEXT_JSON"]) == flags | {"stage": "test"}
