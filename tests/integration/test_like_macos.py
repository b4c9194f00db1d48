"""The emulator works with the behavior of macOS, as far as Linux can imitate it."""

import io
import json
import os
import uuid
import zipfile

import pytest

from claim_check_ops.local import EmbeddedAws

# As in urllib on macOS, the system is asked unless a variable names a proxy or an exception.
FIND_PROXY = """
import urllib.request
import botocore.utils

def ask_the_system():
    raise SystemError("this crashes a forked process")

def handle(event, context):
    botocore.utils.getproxies = lambda: urllib.request.getproxies_environment() or ask_the_system()
    return botocore.utils.get_environ_proxies("https://partner.test").get("https")
"""

MEASURE_PATH = """
import os

def handle(event, context):
    return len(os.environ["PATH"])
"""

PROXY = "http://proxy.test:3128"


def result_of(aws, code, variables):
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        archive.writestr("handler.py", code)
    name = uuid.uuid4().hex
    aws.lambda_.create_function(
        FunctionName=name,
        Runtime="python3.14",
        Role="arn:aws:iam::000000000000:role/any",
        Handler="handler.handle",
        Code={"ZipFile": content.getvalue()},
        Environment={"Variables": variables},
        Timeout=60,
    )
    return json.load(aws.lambda_.invoke(FunctionName=name)["Payload"])


@pytest.mark.parametrize(
    "variables, proxy",
    [
        ({}, None),
        ({"HTTPS_PROXY": PROXY}, PROXY),
        ({"HTTPS_PROXY": PROXY, "NO_PROXY": "partner.test"}, None),
        ({"https_proxy": PROXY, "no_proxy": "partner.test"}, None),
    ],
)
def test_a_function_takes_its_proxy_only_from_its_own_variables(embedded_aws, variables, proxy):
    assert result_of(embedded_aws, FIND_PROXY, variables) == proxy


def test_a_function_starts_with_more_variables_than_a_socket_delivers_at_once(monkeypatch):
    """That's 8 KiB on macOS, and about 36 KiB on Linux."""
    monkeypatch.setenv("PATH", os.environ["PATH"] + f":/{'long' * 50}" * 300)
    with EmbeddedAws() as aws:
        assert result_of(aws, MEASURE_PATH, {}) >= len(os.environ["PATH"])


def test_the_emulator_stops_although_zombies_cannot_be_signaled(monkeypatch):
    killpg = os.killpg

    def leave_only_zombies(group, number):
        killpg(group, number)
        raise PermissionError

    with EmbeddedAws() as aws:
        folder = aws.folder
        monkeypatch.setattr(os, "killpg", leave_only_zombies)
    assert not folder.exists()
