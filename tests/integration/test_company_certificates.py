"""Programs that use the emulator still trust the user's own certificate authority, such as a TLS proxy's."""

import os
import shlex
import shutil
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest
import trustme

from claim_check_ops.local import CdkCli, CdkCliError, EmbeddedAws, cdk_cli
from tests.support.programs import needs

pytestmark = [pytest.mark.integration, pytest.mark.slow]

NODE = ["node", "-e", "require('https').get(process.argv[1], () => process.exit(0))"]
REQUESTS = [sys.executable, "-c", "import requests, sys; requests.get(sys.argv[1])"]
CLIENTS = {
    "NODE_EXTRA_CA_CERTS": NODE,
    "REQUESTS_CA_BUNDLE": REQUESTS,
    "CURL_CA_BUNDLE": REQUESTS,
    "SSL_CERT_FILE": [sys.executable, "-c", "import sys, urllib.request; urllib.request.urlopen(sys.argv[1])"],
}


class EmptyRegistry(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if self.path == "/" else 404)
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.fixture(scope="module")
def company(tmp_path_factory):
    """A server on loopback, and the file of the private authority that signed its certificate."""
    authority = trustme.CA()
    file = tmp_path_factory.mktemp("company") / "authority.pem"
    authority.cert_pem.write_to_path(file)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    with ThreadingHTTPServer(("127.0.0.1", 0), EmptyRegistry) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield SimpleNamespace(url=f"https://127.0.0.1:{server.server_port}/", authority=str(file))
        server.shutdown()


@pytest.fixture(
    scope="module", params=[False, pytest.param(True, marks=needs("openssl"))], ids=["default", "enforce_iam"]
)
def aws(request):
    with EmbeddedAws(enforce_iam=request.param) as emulator:
        yield emulator


def run(command, variables):
    subprocess.run(command, env=variables | {"PATH": os.environ["PATH"]}, check=True)


@pytest.mark.parametrize("variable", CLIENTS)
def test_child_process_trusts_the_users_authority(aws, company, variable):
    run([*CLIENTS[variable], company.url], aws.process_environment({variable: company.authority}))


def test_second_shell_trusts_the_users_authority(aws, company, monkeypatch):
    monkeypatch.setenv("NODE_EXTRA_CA_CERTS", company.authority)
    run([*NODE, company.url], {"NODE_EXTRA_CA_CERTS": company.authority} | aws.environment())


@pytest.mark.parametrize("suffix", ["", ".missing"])
def test_child_process_still_reaches_the_emulator(aws, company, suffix):
    variables = aws.process_environment(dict.fromkeys([*CLIENTS, "AWS_CA_BUNDLE"], company.authority + suffix))
    run(["node", "-e", "fetch(process.env.AWS_ENDPOINT_URL + '/_ministack/health')"], variables)
    run([sys.executable, "-c", "import boto3; boto3.client('sqs').list_queues()"], variables)


def test_child_process_keeps_the_users_proxy_exceptions(aws):
    variables = aws.process_environment({"NO_PROXY": "mirror.test"})
    assert variables["NO_PROXY"] == variables["no_proxy"] == "mirror.test,127.0.0.1,localhost"


def test_npx_reaches_the_users_registry_and_its_error_shows_the_real_command(aws, company, monkeypatch, tmp_path):
    npx = [shutil.which("npx"), "--yes", "aws-cdk@2"]
    monkeypatch.setattr(cdk_cli, "_find_cdk", lambda _: npx)
    for name in [name for name in os.environ if name.lower().startswith("npm_config_")]:
        monkeypatch.delenv(name)
    settings = {"registry": company.url, "fetch_retries": "0", "update_notifier": "false"}
    settings |= {name: str(tmp_path / name) for name in ("cache", "userconfig", "globalconfig")}
    for name, value in settings.items():
        monkeypatch.setenv(f"npm_config_{name}", value)
    monkeypatch.setenv("NODE_EXTRA_CA_CERTS", company.authority)
    with pytest.raises(CdkCliError, match="E404") as raised:
        CdkCli(aws, tmp_path, app="python app.py").synth()
    shown = shlex.split(str(raised.value).split("`")[1])
    assert shown[:4] == [*npx, "synth"]
    assert "python app.py" in shown
