"""The library replaces the connection class of an S3 client, which must still verify its server."""

import pytest
import trustme
from botocore.exceptions import SSLError

from claim_check.aws.session import Clients
from tests.support.https_server import https_server


@pytest.mark.parametrize(
    "host, is_trusted, cause", [("localhost", False, "unable to get local issuer"), ("127.0.0.1", True, "match")]
)
def test_s3_rejects_a_certificate_of_another_authority_or_host(tmp_path, monkeypatch, host, is_trusted, cause):
    with https_server(tmp_path) as (server, certificate):
        if not is_trusted:
            trustme.CA().cert_pem.write_to_path(certificate)
        monkeypatch.setenv("AWS_CA_BUNDLE", str(certificate))
        monkeypatch.setenv("AWS_ENDPOINT_URL", server.url("", host))
        monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
        monkeypatch.setenv("no_proxy", host)
        monkeypatch.setattr("claim_check.aws.session.SDK_ATTEMPTS", 1)
        with pytest.raises(SSLError, match=cause):
            Clients().s3.get_object(Bucket="bucket", Key="key")
