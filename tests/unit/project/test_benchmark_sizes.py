"""The benchmarks imitate a function's share of a core, and measure the mode that each row names."""

import io
import random

import boto3
import pytest
import trustme
from boto3.s3.transfer import TransferConfig

from benchmarks.cpu_share import PERIOD_SECONDS, Quota
from benchmarks.far_services import far_services
from benchmarks.figures import function_sizes, peers
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import MIB


@pytest.mark.parametrize("poll_seconds", [0.001, 0.004, 0.01])
def test_a_busy_process_gets_its_share_even_if_it_is_stopped_late(poll_seconds):
    quota = Quota(0.29)
    used = 0
    for poll in range(1000):
        if not quota.is_spent(elapsed=poll * poll_seconds, used=used):
            used += poll_seconds
    assert used / (1000 * poll_seconds) == pytest.approx(0.29, abs=0.02)


def test_waiting_neither_uses_the_quota_nor_saves_it_up():
    quota = Quota(0.5)
    assert not quota.is_spent(elapsed=0.9 * PERIOD_SECONDS, used=0)
    assert not quota.is_spent(elapsed=100.1 * PERIOD_SECONDS, used=0)
    assert quota.is_spent(elapsed=100.7 * PERIOD_SECONDS, used=0.6 * PERIOD_SECONDS)


@pytest.mark.parametrize("case", function_sizes.CASES, ids=lambda case: f"{case.messages}, {case.memory_mib}")
def test_each_row_has_the_settings_that_its_label_names(case):
    settings = ConsumerSettings.from_environment(peers.SETTINGS | case.variables())
    assert settings.concurrency == (10 if case.messages.startswith("ten ") else 1)
    assert settings.queue_url.endswith(".fifo") == ("FIFO" in case.messages)
    assert case.variables()["AWS_LAMBDA_FUNCTION_MEMORY_SIZE"] == str(case.memory_mib)
    assert settings.memory_budget_bytes == (case.memory_mib - 192) * MIB


@pytest.mark.integration
def test_boto3_downloads_from_the_stand_in_in_ranges(tmp_path):
    content = random.Random(1).randbytes(9 * MIB)
    (tmp_path / "object").write_bytes(content)
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    file = io.BytesIO()
    statuses = []
    with far_services(tmp_path / "object", s3_seconds=0) as endpoint:
        s3 = session.client("s3", endpoint_url=endpoint)
        s3.meta.events.register("after-call.s3", lambda http_response, **_: statuses.append(http_response.status_code))
        s3.download_fileobj("bucket", "key", file)
    assert file.getvalue() == content
    assert statuses == [200, 206, 206], "a HEAD request, and two ranges"


@pytest.mark.integration
def test_boto3_uploads_to_the_stand_in_in_parts_and_chunks(tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    server = tmp_path / "server.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(server)
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    encodings = []
    with far_services(metadata={"compression": "gzip"}, s3_seconds=0, tls=(server, server)) as endpoint:
        s3 = session.client("s3", endpoint_url=endpoint, verify=str(tmp_path / "ca.pem"))
        s3.meta.events.register(
            "before-send.s3", lambda request, **_: encodings.append("Transfer-Encoding" in request.headers)
        )
        s3.upload_fileobj(
            io.BytesIO(bytes(9 * MIB)), "bucket", "key", Config=TransferConfig(preferred_transfer_client="classic")
        )
        assert encodings == [False, True, True, False], "the start, two parts, and the completion, without retries"
        assert s3.head_object(Bucket="bucket", Key="key")["Metadata"] == {"compression": "gzip"}
