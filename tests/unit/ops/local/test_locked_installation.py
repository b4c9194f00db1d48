"""The emulator and PostgreSQL are installed from their lock files, whatever the current project tells uv."""

import sys

import pytest

from claim_check_ops.local import EmbeddedAwsError
from claim_check_ops.local.installation import cache_folder, install_locked
from tests.support.wheels import make_wheel

pytestmark = pytest.mark.slow


@pytest.fixture(params=["constraint-dependencies", "override-dependencies"])
def install(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("UV_FIND_LINKS", str(tmp_path))
    monkeypatch.delenv("UV_CONFIG_FILE", raising=False)
    (tmp_path / "pyproject.toml").write_text(f'[tool.uv]\n{request.param} = ["server>=2"]\n')

    def install(line):
        (tmp_path / "server.lock").write_text(line)
        options = ["--no-index", "--no-cache", "--python", sys.executable, "--target", "installed"]
        install_locked(tmp_path / "server.lock", *options)

    return install


def test_the_locked_version_is_installed(install, tmp_path):
    install(make_wheel(tmp_path, "server", requires=["unlisted"]))
    assert [info.stem for info in tmp_path.glob("installed/*.dist-info")] == ["server-1.0"]


@pytest.mark.parametrize("line", ["server==1.0", f"server==1.0 --hash=sha256:{'0' * 64}"], ids=["missing", "wrong"])
def test_a_wheel_must_match_a_hash(install, tmp_path, line):
    make_wheel(tmp_path, "server")
    with pytest.raises(EmbeddedAwsError, match=r"must have a hash|Hash mismatch"):
        install(line)


def test_a_relative_cache_folder_is_found_from_the_emulators_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", ".cache")
    assert cache_folder() == tmp_path / ".cache" / "claim-check-sqs"
