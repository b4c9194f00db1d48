"""The emulator serves programs and local pages, but no other website that is open in the developer's browser."""

import pytest
import urllib3


@pytest.fixture
def http():
    with urllib3.PoolManager(retries=False) as pool:
        yield pool


@pytest.mark.parametrize("method", ["OPTIONS", "GET", "POST"])
@pytest.mark.parametrize(
    "origin", ["https://example.com", "null", "http://localhost.example.com", "http://127.0.0.1.example.com"]
)
def test_another_website_cannot_call_lambda(embedded_aws, http, method, origin):
    response = http.request(method, f"{embedded_aws.endpoint_url}/2015-03-31/functions", headers={"Origin": origin})
    assert response.status == 403
    assert "Access-Control-Allow-Origin" not in response.headers


@pytest.mark.parametrize(
    "origin",
    [
        "http://localhost:5173",
        "http://127.0.0.1:8000",
        "http://[::1]:8000",
        "http://0.0.0.0:8000",
        "https://shop.localhost",
        "http://shop.test",
    ],
)
def test_a_local_page_can_upload(embedded_aws, http, origin):
    s3 = embedded_aws.s3
    s3.create_bucket(Bucket="from-a-page")
    place = {"Bucket": "from-a-page", "Key": "upload"}
    url = s3.generate_presigned_url("put_object", Params=place)
    preflight = http.request("OPTIONS", url, headers={"Origin": origin, "Access-Control-Request-Method": "PUT"})
    assert preflight.headers["Access-Control-Allow-Origin"] in {"*", origin}
    assert http.request("PUT", url, body=origin.encode(), headers={"Origin": origin}).status == 200
    assert s3.get_object(**place)["Body"].read() == origin.encode()
