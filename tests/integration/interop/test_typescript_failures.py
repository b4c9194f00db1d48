"""The TypeScript producer with failing files, and with slow or silent servers.

The servers use TLS, because it changes what Node.js counts as activity on a socket.
"""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.support.make import make
from tests.support.pages import ROOT
from tests.support.programs import needs

pytestmark = [pytest.mark.integration, needs("openssl")]

DRIVER = Path(__file__).with_name("typescript_failures.mjs")
CREATE_CERTIFICATE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -keyout server.key -out server.crt"
    " -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
)


@pytest.fixture(scope="module")
def publish(tmp_path_factory):
    make(".build/typescript/.compiled")
    folder = tmp_path_factory.mktemp("typescript")
    subprocess.run(CREATE_CERTIFICATE.split(), cwd=folder, capture_output=True, check=True)
    variables = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "NODE_EXTRA_CA_CERTS": "server.crt",
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
    }

    def run(scenario):
        command = ["node", DRIVER, ROOT / ".build" / "typescript", scenario]
        done = subprocess.run(
            command, cwd=folder, env=variables, capture_output=True, text=True, timeout=240, check=False
        )
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    return run


@pytest.mark.parametrize("scenario, code", [("deleted file", "ENOENT"), ("failing disk", "EIO")])
def test_a_file_that_fails_during_the_upload_rejects_with_its_own_error(publish, scenario, code):
    result = publish(scenario)
    assert result.pop("error").startswith(f"Error: {code}")
    assert result == {"puts": 1, "messages": 0}


@pytest.mark.parametrize("scenario", ["silent S3", "silent SQS"])
def test_a_silent_connection_times_out(publish, scenario):
    error = publish(scenario)["error"]
    assert error.startswith("TimeoutError")
    assert "20000 ms" in error


def test_an_upload_is_repeated_in_full_after_a_timeout(publish):
    assert publish("silent once") == {"puts": 2, "messages": 1}


@pytest.mark.parametrize("scenario, events", [("slow file", 1), ("slow bytes", 1), ("full pool", 400)])
def test_an_upload_that_takes_longer_than_the_idle_timeout_succeeds_without_a_retry(publish, scenario, events):
    assert publish(scenario) == {"puts": events, "messages": events}
