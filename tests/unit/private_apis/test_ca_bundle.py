"""A client reads its CA bundle once, and verifies servers as botocore does."""

import shutil
import ssl
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from types import SimpleNamespace

import pytest
from botocore.exceptions import SSLError

from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.private_apis.botocore_fixes import read_ca_bundle_once
from claim_check.settings import ConsumerSettings
from tests.support.benchmark_code import Stand, claim_record, far_services, handle, make_certificate, peers
from tests.support.programs import needs

pytestmark = [pytest.mark.integration, needs("openssl")]

PAYLOAD = bytes(10)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    files = (folder / "certificate.pem", folder / "key.pem")
    make_certificate(*files)
    with far_services(len(PAYLOAD), tls=files) as endpoint:
        yield SimpleNamespace(endpoint=endpoint, certificate=files[0])


@pytest.fixture(autouse=True)
def bundle(server, tmp_path, monkeypatch):
    path = tmp_path / "bundle.pem"
    shutil.copy(server.certificate, path)
    variables = {"AWS_ENDPOINT_URL": server.endpoint, "AWS_CA_BUNDLE": str(path), "no_proxy": "127.0.0.1,localhost"}
    for name, value in (Stand.bare_environment() | variables).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr("claim_check.aws.session.SDK_ATTEMPTS", 1)
    return path


@pytest.fixture
def reads(monkeypatch):
    files = []
    load = ssl.SSLContext.load_verify_locations

    def counted(context, cafile, *others):
        files.append(cafile)
        load(context, cafile, *others)

    monkeypatch.setattr(ssl.SSLContext, "load_verify_locations", counted)
    return files


def download(s3):
    return s3.get_object(Bucket="bucket", Key="key")["Body"].read()


def test_ten_connections_read_the_bundle_once(bundle, reads):
    s3 = Clients().s3
    with ThreadPoolExecutor(10) as pool:  # each unread body holds its connection
        responses = list(pool.map(lambda key: s3.get_object(Bucket="bucket", Key=str(key)), range(10)))
    assert [response["Body"].read() for response in responses] == [PAYLOAD] * 10
    assert reads == [str(bundle)]


def test_a_consumer_reads_the_ca_bundle_once_per_service_for_a_batch_of_ten_messages(bundle, reads, monkeypatch):
    monkeypatch.setattr("claim_check.publish.wiring.shared", cache(Clients))
    settings = ConsumerSettings.from_environment(peers.SETTINGS | peers._IN_LAMBDA)
    consumer = wiring.consumer(settings, handler=lambda message, _: message.read())
    handle(consumer, [claim_record("bench", str(number), len(PAYLOAD)) for number in range(10)])
    assert reads == [str(bundle)] * 3


def test_the_ssl_context_for_a_proxy_reads_the_ca_bundle_once(server, bundle, reads):
    manager = Clients().s3._endpoint.http_session._get_proxy_manager(server.endpoint)
    for _ in range(2):
        manager.connection_pool_kw["ssl_context"].load_verify_locations(str(bundle), None, None)
    assert reads == [str(bundle)]


@pytest.mark.parametrize(
    "spoil, cause",
    [
        (lambda bundle: make_certificate(bundle, bundle.with_name("key.pem")), "CERTIFICATE_VERIFY_FAILED"),
        (lambda bundle: bundle.unlink(), "No such file"),
        (lambda bundle: bundle.write_text("damaged"), "NO_CERTIFICATE"),
    ],
    ids=["untrusted certificate", "missing bundle", "damaged bundle"],
)
def test_s3_downloads_fail_until_the_ca_bundle_contains_the_server_certificate(server, bundle, spoil, cause):
    spoil(bundle)
    s3 = Clients().s3
    for _ in range(2):
        with pytest.raises(SSLError, match=cause):
            download(s3)
    bundle.write_bytes(server.certificate.read_bytes() * 2)  # another size, even if the file's time is the same
    assert download(s3) == PAYLOAD


def test_a_certificate_for_another_host_name_is_rejected(server, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", server.endpoint.replace("127.0.0.1", "localhost"))
    s3 = Clients().s3
    for _ in range(2):
        with pytest.raises(SSLError, match="match"):
            download(s3)


@pytest.mark.parametrize("options", [None, {}, {"ssl_context": None}])
def test_botocore_is_not_patched_if_its_internals_have_changed(options):
    http_session = SimpleNamespace(_manager=SimpleNamespace(connection_pool_kw=options), _get_ssl_context=object)
    read_ca_bundle_once(SimpleNamespace(_endpoint=SimpleNamespace(http_session=http_session)))
    assert http_session._get_ssl_context is object
