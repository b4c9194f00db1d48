"""The shared session uses the Regional STS endpoint."""

from claim_check.aws.session import Clients


def test_sts_uses_the_regional_endpoint_even_if_boto3_defaults_to_the_global_one(monkeypatch):
    monkeypatch.setenv("AWS_STS_REGIONAL_ENDPOINTS", "legacy")
    monkeypatch.setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-west-1")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    monkeypatch.delenv("AWS_PROFILE", raising=False)
    assert Clients().client("sts").meta.endpoint_url == "https://sts.eu-west-1.amazonaws.com"
