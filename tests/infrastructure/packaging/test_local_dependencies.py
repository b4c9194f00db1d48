"""The asset includes dependencies from the user's repository, such as wheels, workspace members, and namespaces."""

import hashlib
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from claim_check_cdk import ClaimCheckFunction
from claim_check_cdk.packaging import uv
from claim_check_cdk.packaging.bundling import BundlingError, bundle, has_function
from claim_check_cdk.packaging.rebuilt_wheels import rebuilt_wheels
from claim_check_cdk.packaging.requirements import Lock
from claim_check_cdk.packaging.wheels import versions_in
from tests.support.templates import errors_of, make_stack
from tests.support.wheels import make_wheel, write_files

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("runtime")]

WHEEL = "rates-1.0-py3-none-any.whl"
UV_BUILD = '[build-system]\nrequires = ["uv_build>=0.9,<100"]\nbuild-backend = "uv_build"\n'


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch) -> Path:
    """The current folder. Nothing comes from an index, and nothing is compiled."""
    folder = tmp_path / "a project"
    (folder / "vendor").mkdir(parents=True)
    monkeypatch.chdir(folder)
    (tmp_path / "uv.toml").write_text("no-index = true\n")
    monkeypatch.setenv("UV_CONFIG_FILE", str(tmp_path / "uv.toml"))
    monkeypatch.setenv("UV_PYTHON", sys.executable)
    return folder


def pyproject(name, *dependencies, more=""):
    head = f'[project]\nname = "{name}"\nversion = "1.0"\nrequires-python = ">=3.11"\n'
    return f"{head}dependencies = {json.dumps(dependencies)}\n{more}"


def run_uv(command, folder=None):
    done = uv.run([uv.find_uv(), *command.split()], cwd=folder)
    assert done.returncode == 0, done.stderr


def rates_in(asset):
    return (asset.path / "rates" / "__init__.py").read_text()


# --- Rebuilt wheels -------------------------------------------------------------------------------------------------


def build_rates(folder, body, tag="py3-none-any"):
    """Write the wheel, and return its hash option."""
    return make_wheel(folder, "rates", tag, body).split()[1]


@pytest.mark.parametrize("layer", [False, True])
def test_a_wheel_rebuilt_after_uv_lock_is_reported_with_a_command_that_deploys_it(project, layer):
    sources = f'[tool.uv.sources]\nrates = {{ path = "vendor/{WHEEL}" }}\n'
    write_files(project, {"pyproject.toml": pyproject("billing", "rates", more=sources)})
    arguments = {"requirements_lock": project / "uv.lock", "layer": layer}
    build_rates(project / "vendor", "VAT = 19")
    run_uv("lock")
    assert bundle(**arguments).warnings == ()

    build_rates(project / "vendor", "VAT = 21")
    run_uv("lock")
    (warning,) = bundle(**arguments).warnings
    assert str(project / "vendor" / WHEEL) in warning
    with pytest.raises(BundlingError, match=re.escape(warning)):
        bundle(**arguments, build_dir=project / "empty")

    command, folder = re.search(r"run uv (.*) in (.*)\.$", warning).groups()
    run_uv(command, folder)
    asset = bundle(**arguments)
    assert [file.read_text() for file in asset.path.glob("**/rates/__init__.py")] == ["VAT = 21"]
    assert asset.warnings == ()


@pytest.mark.parametrize(
    "lines",
    [
        "./vendor/{wheel} {hash}",
        "rates[extra] @ {url}/{wheel} ; sys_platform == 'linux' {hash}",
        "rates @ file:///${{PROJECT_ROOT}}/vendor/{wheel} {hash}",
        "rates @ {url}/{wheel}#sha256={digest}",
        "--find-links {relative}\nRates==1.0 {hash}",
        "-f {url}\nrates==1.0 {hash}",
    ],
)
def test_a_rebuilt_wheel_in_an_included_file_is_reported_with_its_new_hash(project, lines):
    option = build_rates(project / "vendor", "VAT = 19")
    old = option.rpartition(":")[2]
    text = lines.format(wheel=WHEEL, relative="../vendor", url=(project / "vendor").as_uri(), hash=option, digest=old)
    write_files(project, {"requirements.txt": "-r locks/base.txt", "locks/base.txt": text})
    file = project / "requirements.txt"
    assert bundle(requirements_lock=file).warnings == ()

    build_rates(project / "vendor", "VAT = 21")
    (warning,) = bundle(requirements_lock=file).warnings
    assert str(project / "locks" / "base.txt") in warning
    write_files(project, {"locks/base.txt": text.replace(old, re.search(r"sha256:(\w+)", warning)[1])})
    assert rates_in(bundle(requirements_lock=file)) == "VAT = 21"


def test_a_rebuilt_wheel_in_a_flat_index_is_reported(project, monkeypatch):
    option = build_rates(project / "vendor", "VAT = 19")
    make_wheel(project / "vendor", "tiny_dependency")
    settings = f'[[index]]\nurl = "{(project / "vendor").as_uri()}"\nformat = "flat"\ndefault = true\n'
    write_files(project, {"requirements.txt": f"rates==1.0 {option}", "uv.toml": settings})
    monkeypatch.setenv("UV_CONFIG_FILE", str(project / "uv.toml"))
    assert bundle(requirements_lock=project / "requirements.txt").warnings == ()
    build_rates(project / "vendor", "VAT = 21")
    (warning,) = bundle(requirements_lock=project / "requirements.txt").warnings
    assert "has changed since it was locked" in warning


def test_old_code_from_the_cache_of_uv_is_reported_until_the_file_is_compiled_again(project, wheelhouse):
    write_files(project, {"requirements.in": "rates"})
    command = "pip compile --generate-hashes requirements.in --output-file requirements.txt"
    build_rates(wheelhouse, "VAT = 19")
    run_uv(command)
    bundle(requirements_lock=project / "requirements.txt")

    build_rates(wheelhouse, "VAT = 21")
    (warning,) = bundle(requirements_lock=project / "requirements.txt", build_dir=project / "empty").warnings
    run_uv(f"{command} {re.search(r'--upgrade-package [a-z]+', warning)[0]}")
    assert rates_in(bundle(requirements_lock=project / "requirements.txt")) == "VAT = 21"


@pytest.mark.parametrize("name", ["pyproject.toml", "uv.lock"])
def test_a_rebuilt_wheel_whose_hash_is_not_locked_is_deployed(project, wheelhouse, name):
    write_files(project, {"pyproject.toml": pyproject("billing", "rates")})
    build_rates(wheelhouse, "VAT = 19")
    if name == "uv.lock":
        run_uv("lock")
    bundle(requirements_lock=project / name)
    build_rates(wheelhouse, "VAT = 21")
    asset = bundle(requirements_lock=project / name)
    assert (rates_in(asset), asset.warnings) == ("VAT = 21", ())


@pytest.mark.parametrize("is_locked", [True, False])
def test_a_wheel_is_hashed_once_however_many_hashes_its_lock_lists(project, monkeypatch, is_locked):
    vendor = project / "vendor"
    own = build_rates(vendor, "VAT = 19")
    hashes = [f"--hash=sha256:{number:064x}" for number in range(30)] + [own] * is_locked
    write_files(project, {"requirements.txt": f"--find-links {vendor.name}\nrates==1.0 {' '.join(hashes)}\n"})
    file_digest = Mock(wraps=hashlib.file_digest)
    monkeypatch.setattr(hashlib, "file_digest", file_digest)
    changed = list(rebuilt_wheels(Lock.read(project / "requirements.txt")))
    assert (len(changed), file_digest.call_count) == (0 if is_locked else 1, 1)


def test_wheels_that_the_function_does_not_get_are_not_reported(project, wheelhouse):
    lines = make_wheel(wheelhouse, "rates") + make_wheel(wheelhouse, "colors").replace(" ", " ; os_name == 'nt' ")
    write_files(project, {"requirements.txt": lines})
    make_wheel(wheelhouse, "colors", body="CHANGED = 1")
    make_wheel(wheelhouse, "rates", version="2.0")
    build_rates(wheelhouse, "", "cp315-cp315-win_amd64")
    assert bundle(requirements_lock=project / "requirements.txt").warnings == ()


def test_a_cached_asset_does_not_need_its_wheel(project):
    write_files(project, {"requirements.txt": f"./vendor/{WHEEL} {build_rates(project / 'vendor', '')}"})
    first = bundle(requirements_lock=project / "requirements.txt")
    (project / "vendor" / WHEEL).unlink()
    second = bundle(requirements_lock=project / "requirements.txt")
    assert (second, second.warnings) == (first, ())


def test_a_hash_mismatch_in_an_index_is_not_blamed_on_the_platform(project, tmp_path, monkeypatch):
    index = write_files(project / "index", {"rates/index.html": f'<a href="{WHEEL}">{WHEEL}</a>'})
    build_rates(index / "rates", "VAT = 21")
    (tmp_path / "uv.toml").write_text("")
    monkeypatch.delenv("UV_NO_INDEX")
    monkeypatch.setenv("UV_DEFAULT_INDEX", index.as_uri())
    write_files(project, {"requirements.txt": f"rates==1.0 --hash=sha256:{hashlib.sha256().hexdigest()}"})
    with pytest.raises(BundlingError, match=r"requirements\.txt has changed since it was locked.*--upgrade-package"):
        bundle(requirements_lock=project / "requirements.txt")


# --- Workspaces -----------------------------------------------------------------------------------------------------

WORKSPACE = '[tool.uv.workspace]\nmembers = ["packages/*"]\n'

BACKEND = """
import os, pathlib, zipfile

def build_wheel(folder, config_settings=None, metadata_directory=None):
    name = f"rates-1.0-{pathlib.Path('tag').read_text()}.whl"
    with zipfile.ZipFile(os.path.join(folder, name), "w") as wheel:
        wheel.write("src/rates/__init__.py", "rates/__init__.py")
        wheel.writestr("rates-1.0.dist-info/METADATA", "Metadata-Version: 2.1\\nName: rates\\nVersion: 1.0\\n")
        about = f"Wheel-Version: 1.0\\nGenerator: {os.getpid()}\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n"
        wheel.writestr("rates-1.0.dist-info/WHEEL", about)
        wheel.writestr("rates-1.0.dist-info/RECORD", "")
    return name
"""
"""A build backend that never makes the same archive twice."""


def add_member(folder, name, *dependencies, members=(), more=""):
    sources = "".join(f"{member.split()[0]} = {{ workspace = true }}\n" for member in members)
    text = pyproject(name, *dependencies, *members, more=f"{more}[tool.uv.sources]\n{sources}{UV_BUILD}")
    write_files(folder, {"pyproject.toml": text, f"src/{name}/__init__.py": "VAT = 19"})


def workspace(folder):
    write_files(folder, {"pyproject.toml": WORKSPACE})
    add_member(folder / "packages/billing", "billing", members=["rates"])
    add_member(folder / "packages/rates", "rates")
    return folder


def use_own_backend(folder, tag="py3-none-any"):
    system = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    files = {"pyproject.toml": pyproject("rates", more=system), "backend.py": BACKEND, "tag": tag}
    write_files(folder / "packages/rates", files)


def billing(folder, **arguments):
    member = folder / "packages/billing"
    return bundle(root=member / "src", requirements_lock=member / "pyproject.toml", **arguments)


def test_a_function_gets_the_members_that_it_needs_and_their_dependencies(project, wheelhouse):
    make_wheel(wheelhouse, "codec")
    add_member(project, "shared", more=WORKSPACE)
    add_member(project / "packages/billing", "billing", members=["rates", "colors ; os_name == 'nt'"])
    add_member(project / "packages/rates", "rates", "codec", members=["shared ; os_name == 'posix'"])
    add_member(project / "packages/colors", "colors")
    add_member(project / "packages/unused", "unused")
    run_uv("lock")
    asset = billing(project)
    assert set(versions_in(asset.path)) == {"rates", "shared", "codec", "tiny-dependency"}
    assert asset.warnings == ()


def test_the_uv_project_variable_does_not_select_another_projects_packages(project, tmp_path, monkeypatch):
    run_uv("lock", workspace(project))
    add_member(tmp_path / "other", "other")
    run_uv("lock", tmp_path / "other")
    monkeypatch.setenv("UV_PROJECT", str(tmp_path / "other"))
    assert set(versions_in(billing(project).path)) == {"rates", "tiny-dependency"}


@pytest.mark.parametrize("is_absolute", [False, True])
def test_the_uv_project_variable_selects_a_member_of_the_locks_workspace(project, monkeypatch, is_absolute):
    add_member(workspace(project) / "packages/unused", "unused")
    run_uv("lock")
    monkeypatch.setenv("UV_PROJECT", str(project / "packages/billing") if is_absolute else "packages/billing")
    asset = bundle(root=project / "packages/billing/src", requirements_lock=project / "uv.lock")
    assert set(versions_in(asset.path)) == {"rates", "tiny-dependency"}


def test_a_secret_is_reported_if_a_members_wheel_includes_it(project):
    run_uv("lock", workspace(project))
    write_files(project / "packages/rates", {"src/rates/.env": "", "unpackaged.env": ""})
    code = write_files(project / "packages/billing/src", {"main.py": "handle = print"})
    stack = make_stack()
    ClaimCheckFunction(stack, "Function", handler="main.handle", handler_package=code)
    (error,) = errors_of(stack, "likely-secret")
    assert str(Path("rates/.env")) in error
    assert "unpackaged" not in error


def test_an_edit_to_a_member_is_deployed_without_locking_again(project):
    run_uv("lock", workspace(project))
    first = billing(project)
    write_files(project, {"packages/rates/src/rates/__init__.py": "VAT = 21.5"})
    assert [rates_in(first), rates_in(billing(project))] == ["VAT = 19", "VAT = 21.5"]


def test_the_functions_own_member_is_not_installed_from_the_workspaces_lock(project):
    run_uv("lock", workspace(project))
    asset = bundle(packages=[project / "packages/billing/src/billing"], requirements_lock=project / "uv.lock")
    assert set(versions_in(asset.path)) == {"rates", "tiny-dependency"}


def test_the_asset_hash_is_the_same_in_every_checkout_even_if_the_wheels_differ(project):
    digests = set()
    for checkout in (project / "one", project / "two"):
        use_own_backend(workspace(checkout))
        run_uv("lock", checkout)
        digests.add(billing(checkout, build_dir=checkout / ".build").digest)
    assert len({wheel.read_bytes() for wheel in project.glob("*/.build/*/*.whl")}) == 2
    assert len(digests) == 1


def test_a_member_is_built_once_for_all_functions_and_again_if_its_wheel_is_deleted(project, monkeypatch):
    run_uv("lock", workspace(project))
    commands = []
    run = subprocess.run
    monkeypatch.setattr(subprocess, "run", lambda command, **more: commands.append(command[1]) or run(command, **more))
    first = billing(project)
    billing(project, machine="x86_64")
    assert commands.count("build") == 1
    shutil.rmtree(project / ".build")
    assert billing(project) == first


def test_the_error_for_a_workspace_without_a_lock_says_to_lock_it(project):
    with pytest.raises(BundlingError, match="member of your uv workspace, run uv lock"):
        billing(workspace(project))


def test_a_member_that_cannot_be_built_or_found_is_named(project):
    run_uv("lock", workspace(project))
    shutil.rmtree(project / "packages/rates/src")
    with pytest.raises(BundlingError, match=r"member .*rates could not be built(?s:.*)__init__\.py"):
        billing(project)
    shutil.rmtree(project / "packages/rates")
    with pytest.raises(BundlingError, match=r"rates.*Fix: run uv lock|Fix: run uv lock(?s:.*)rates"):
        billing(project)


def test_a_compiled_member_is_rejected_with_steps_that_work(project):
    use_own_backend(workspace(project), "cp311-cp311-linux_x86_64")
    run_uv("lock")
    with pytest.raises(BundlingError, match=r"linux_x86_64\.whl, which is compiled .* exclude"):
        billing(project)

    build_rates(project / "vendor", "VAT = 21", "cp311-abi3-manylinux_2_17_aarch64")
    source = '[tool.uv.sources]\nrates = { path = "../../vendor/rates-1.0-cp311-abi3-manylinux_2_17_aarch64.whl" }\n'
    files = {
        "pyproject.toml": f'{WORKSPACE}exclude = ["packages/rates"]\n',
        "packages/billing/pyproject.toml": pyproject("billing", "rates", more=source),
    }
    run_uv("lock", write_files(project, files))
    assert rates_in(billing(project)) == "VAT = 21"


# --- Namespace packages ---------------------------------------------------------------------------------------------

EXTEND_PATH = "__path__ = __import__('pkgutil').extend_path(__path__, __name__)\n"


def with_namespace(project, own, installed):
    make_wheel(project / "vendor", "rates", programs=installed)
    write_files(
        project, {**own, "acme/billing.py": "from acme.rates import VAT", "requirements.txt": f"vendor/{WHEEL}"}
    )
    return bundle(packages=[project / "acme"], requirements_lock=project / "requirements.txt")


@pytest.mark.parametrize(
    "own, installed",
    [
        ({}, {}),
        ({"acme/__init__.py": EXTEND_PATH}, {"acme/__init__.py": EXTEND_PATH}),
        ({"acme/__init__.py": ""}, {}),
        ({}, {"acme/__init__.py": ""}),
        ({"acme/tools/ours.py": ""}, {"acme/tools/theirs.py": ""}),
    ],
)
def test_a_package_is_merged_with_a_dependency_in_the_same_namespace(project, own, installed):
    asset = with_namespace(project, own, {**installed, "acme/rates.py": "VAT = 19"})
    done = uv.run([sys.executable, "-BS", "-c", "import acme.billing; print(acme.billing.VAT)"], cwd=asset.path)
    assert done.stdout.strip() == "19", done.stderr


@pytest.mark.parametrize(
    "own, installed, named",
    [
        ("acme/rates.py", "acme/rates.py", "acme/rates.py"),
        ("acme/rates/__init__.py", "acme/rates.py", "acme/rates.py"),
        ("acme/rates.py", "acme/rates/__init__.py", "acme/rates"),
        ("acme/rates", "acme/rates/__init__.py", "acme/rates"),
        ("acme/rates/table.csv", "acme/rates", "acme/rates"),
        ("acme/billing.py", "acme.py", "acme.py"),
        ("acme/__init__.py", "acme/__init__.py", "acme/__init__.py"),
    ],
)
def test_a_file_that_would_replace_or_hide_a_dependencys_is_rejected(project, own, installed, named):
    with pytest.raises(BundlingError, match=f"has {own}, which clashes with a dependency's {named} that") as caught:
        with_namespace(project, {own: "OURS = 1"}, {installed: "THEIRS = 1"})
    assert (f"delete your {own}" in str(caught.value)) == (own == "acme/__init__.py")


def test_a_handler_can_be_in_the_part_of_a_namespace_that_a_dependency_installs(project):
    package = write_files(project / "acme", {"billing.py": ""})
    lock = project / "requirements.txt"
    assert has_function("acme.rates", "handle", package, lock)
    assert not has_function("acme.rates", "handle", package, None)
    assert not has_function("acme.billing", "handle", package, lock)
    write_files(package, {"__init__.py": ""})
    assert not has_function("acme.rates", "handle", package, lock)


# --- Relative paths -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_hash", [False, True])
def test_the_error_for_a_missing_wheel_says_where_its_path_starts(project, has_hash):
    option = build_rates(project / "vendor", "VAT = 19")
    file = write_files(project / "locks", {"base.txt": f"./{WHEEL} {option if has_hash else ''}"}) / "base.txt"
    with pytest.raises(BundlingError, match="wasn't found") as caught:
        bundle(requirements_lock=file)
    assert "architecture" not in str(caught.value)

    shutil.copy(project / "vendor" / WHEEL, re.search(r"starts from (.*)\. Fix", str(caught.value))[1])
    assert rates_in(bundle(requirements_lock=file)) == "VAT = 19"
