"""A company's setting: its own resources, lock file, certificate authority, and proxy."""

import os
import shlex
import shutil
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import aws_cdk as cdk
import pytest
import trustme
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_logs as logs
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Annotations, Match

from claim_check_cdk import AccessLogBucket, ClaimCheckPipeline, DomainTable
from claim_check_cdk.packaging.wheels import versions_in
from claim_check_ops.local import CdkCli, CdkCliError, EmbeddedAws, cdk_cli
from tests.support.deployed import deploy
from tests.support.pages import EXAMPLES
from tests.support.programs import needs
from tests.support.templates import findings, flags
from tests.support.waiting import wait_until
from tests.support.wheels import make_wheel, write_files

# --- An app -----------------------------------------------------------------------------------------------------------
# A company's app with its own topic, key, log group, lock file, and 30 partners, with IAM enforced.


pytestmark = pytest.mark.integration

PYPROJECT = """
[project]
name = "partners"
version = "1"
dependencies = ["company-pricing>=1"]

[[tool.uv.index]]
url = "../wheels"
format = "flat"
"""
PROJECT = {
    "pyproject.toml": PYPROJECT,
    "poetry.lock": '[[package]]\nname = "company-pricing"\nversion = "1.0"\n',
    "handler.py": (EXAMPLES / "dropped_files" / "partners" / "handler.py").read_text(encoding="utf-8"),
}


def company_pipeline(app, project):
    stack = cdk.Stack(app, "Company")
    key = kms.Key(stack, "Key", enable_key_rotation=True)
    key.grant_encrypt_decrypt(iam.ServicePrincipal(f"logs.{stack.region}.amazonaws.com"))
    access_logs = AccessLogBucket(stack, "AccessLogs").bucket
    drops = s3.Bucket(
        stack, "Drops", versioned=True, enforce_ssl=True, encryption_key=key, server_access_logs_bucket=access_logs
    )
    table = DomainTable(stack, "Files", partition_key="key").table
    pipeline = ClaimCheckPipeline(
        stack,
        "Orders",
        handler="handler.handle",
        handler_package=str(project),
        handler_environment={"FILES_TABLE": table.table_name},
        encryption_key=key,
        access_logs_bucket=access_logs,
        alarm_topic=sns.Topic(stack, "Alarms", enforce_ssl=True, master_key=key),
        function_options={"log_group": logs.LogGroup(stack, "Logs", encryption_key=key)},
    )
    pipeline.grant_handler_table(table, ["put"])
    for name in (f"partner-{number:02}" for number in range(30)):
        pipeline.load_from(drops, prefix=f"incoming/{name}/", suffix=".csv", tenant_id=name, once_per="name")
    cdk.CfnOutput(stack, "DropBucket", value=drops.bucket_name)
    cdk.CfnOutput(stack, "FilesTable", value=table.table_name)
    return pipeline


@needs("openssl")
def test_app_synthesizes_without_findings_and_loads_a_file(tmp_path):
    project = write_files(tmp_path / "project", PROJECT)
    (tmp_path / "wheels").mkdir()
    for version in ("1.0", "2.0"):
        make_wheel(tmp_path / "wheels", "company_pricing", version=version)
    context = flags() | {"claim-check:build-dir": str(tmp_path / "build")}
    app = cdk.App(context=context, outdir=str(tmp_path / "assembly"))
    pipeline = company_pipeline(app, project)
    app.synth()
    stack = cdk.Stack.of(pipeline)
    assert findings(stack) == []
    Annotations.from_stack(stack).has_no_warning("*", Match.string_like_regexp("claim-check:"))
    assert versions_in(pipeline.consumer.bundle.path)["company-pricing"] == "1.0"

    with EmbeddedAws(enforce_iam=True) as aws:
        outputs = deploy(aws, tmp_path / "assembly")["Company"].outputs
        aws.s3.put_object(Bucket=outputs["DropBucket"], Key="incoming/partner-29/orders.csv", Body=b"id\n1\n2\n")
        (row,) = wait_until(lambda: aws.dynamodb.scan(TableName=outputs["FilesTable"])["Items"], what="the row")
    assert (row["tenant"], row["orders"]) == ({"S": "partner-29"}, {"N": "2"})


# --- Certificates and proxies -----------------------------------------------------------------------------------------
# Programs that use the emulator still trust the user's own certificate authority, such as a TLS proxy's.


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


@pytest.mark.slow
@pytest.mark.parametrize("variable", CLIENTS)
def test_child_process_trusts_the_users_authority(aws, company, variable):
    run([*CLIENTS[variable], company.url], aws.process_environment({variable: company.authority}))


@pytest.mark.slow
def test_second_shell_trusts_the_users_authority(aws, company, monkeypatch):
    monkeypatch.setenv("NODE_EXTRA_CA_CERTS", company.authority)
    run([*NODE, company.url], {"NODE_EXTRA_CA_CERTS": company.authority} | aws.environment())


@pytest.mark.slow
@pytest.mark.parametrize("suffix", ["", ".missing"])
def test_child_process_still_reaches_the_emulator(aws, company, suffix):
    variables = aws.process_environment(dict.fromkeys([*CLIENTS, "AWS_CA_BUNDLE"], company.authority + suffix))
    run(["node", "-e", "fetch(process.env.AWS_ENDPOINT_URL + '/_ministack/health')"], variables)
    run([sys.executable, "-c", "import boto3; boto3.client('sqs').list_queues()"], variables)


@pytest.mark.slow
def test_child_process_keeps_the_users_proxy_exceptions(aws):
    variables = aws.process_environment({"NO_PROXY": "mirror.test"})
    assert variables["NO_PROXY"] == variables["no_proxy"] == "mirror.test,127.0.0.1,localhost"


@pytest.mark.slow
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
