"""If the package index fails, the error says so, instead of advising another version. These tests run uv."""

import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from claim_check_cdk.packaging.bundling import BundlingError, bundle
from claim_check_cdk.packaging.member_wheels import wheel_of
from tests.support.wheels import write_files

pytestmark = pytest.mark.slow

LOCKED = f"imaging==1.0 --hash=sha256:{'0' * 64}"
ABOUT_THE_INDEX = "URL and credentials.*SSL_CERT_FILE"


class Index(BaseHTTPRequestHandler):
    """The first part of the path chooses the response."""

    def do_GET(self):
        response = self.path.split("/")[1]
        if response.isdecimal():
            self.send_error(int(response))
        elif response == "windows-only":
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(b'<a href="/404/imaging-1.0-cp314-cp314-win_amd64.whl">imaging</a>')


@pytest.fixture
def respond_with(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith("UV_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setenv("UV_NO_CONFIG", "1")
    monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.setenv("UV_HTTP_RETRIES", "0")
    monkeypatch.setenv("UV_PYTHON_DOWNLOADS", "never")
    with ThreadingHTTPServer(("127.0.0.1", 0), Index) as index:
        threading.Thread(target=index.serve_forever, args=[0.01]).start()
        yield lambda path: monkeypatch.setenv("UV_DEFAULT_INDEX", f"http://127.0.0.1:{index.server_port}/{path}")
        index.shutdown()


def bundle_with(folder, requirement):
    file = write_files(folder, {"requirements.txt": requirement}) / "requirements.txt" if requirement else None
    bundle(requirements_lock=file, build_dir=folder / "build")


@pytest.mark.parametrize("requirement", [None, "imaging", LOCKED], ids=["none", "unlocked", "locked"])
@pytest.mark.parametrize("response", ["401", "403", "503", "disconnect"])
def test_a_failing_index_is_named_as_the_cause(tmp_path, respond_with, response, requirement):
    respond_with(response)
    with pytest.raises(BundlingError, match=ABOUT_THE_INDEX) as raised:
        bundle_with(tmp_path, requirement)
    assert "function_options" not in str(raised.value)


def test_a_workspace_member_is_not_blamed_if_its_build_backend_cannot_be_fetched(tmp_path, respond_with):
    respond_with("401")
    member = write_files(tmp_path / "rates", {"pyproject.toml": '[project]\nname = "rates"\nversion = "1"\n'})
    with pytest.raises(BundlingError, match=ABOUT_THE_INDEX):
        wheel_of(member, tmp_path)


@pytest.mark.parametrize("requirement", ["imaging", LOCKED], ids=["unlocked", "locked"])
def test_a_package_for_other_platforms_gets_the_advice_about_versions(tmp_path, respond_with, requirement):
    respond_with("windows-only")
    with pytest.raises(BundlingError, match="a version that has one"):
        bundle_with(tmp_path, requirement)
