"""vcrpy replaces botocore's connections, which the library extends to add a timeout for sending."""

import os
import subprocess
import sys

from tests.support.scripted_aws import scripted_aws
from tests.support.unlocked_packages import EXCLUDE_NEWER

PROGRAM = """
import vcr
from claim_check.aws.session import shared

for key in ("first", "first", "second", "second"):
    with vcr.use_cassette(f"{key}.yaml"):
        shared().s3.put_object(Bucket="payloads", Key=key, Body=b"content")
shared().s3.put_object(Bucket="payloads", Key="live", Body=b"content")
"""


def test_s3_calls_are_recorded_and_replayed_with_one_cassette_after_another(tmp_path, monkeypatch):
    install = [sys.executable, "-m", "uv", "pip", "install", *EXCLUDE_NEWER, "--python", sys.executable]
    subprocess.run([*install, "--target", tmp_path / "packages", "vcrpy>=10"], check=True)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "packages"), prepend=os.pathsep)
    with scripted_aws(monkeypatch) as aws:
        subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, check=True)
    assert [request.path for request in aws.requests] == ["/payloads/first", "/payloads/second", "/payloads/live"]
