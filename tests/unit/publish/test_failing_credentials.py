"""However a publisher's credentials fail, it gets the library's own error, with advice about credentials."""

import json
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from claim_check import ClaimCheckError, EventStates, InvalidSetting, PayloadStore, Producer, PublishError
from claim_check.errors import ReadRefused
from claim_check.testing import InMemoryObjects
from tests.support.batches import results_of
from tests.support.publisher_shell import FILE, INLINE, PROFILES, VARIABLES, publisher_shell

pytestmark = pytest.mark.partly_slow(keep_every=4)

ROLE = "role_arn = arn:aws:iam::444455556666:role/Publisher"
NOT_RENEWED = "the source of the AWS credentials|credentials of this process could not be renewed"


@pytest.fixture
def aws(monkeypatch, tmp_path):
    with publisher_shell(monkeypatch, tmp_path) as server:
        yield server


@pytest.fixture(params=["expired", "failed process", "garbled process", "denied role", "missing token"])
def failing(request, aws, monkeypatch, tmp_path):
    issued = tmp_path / "issued.json"
    soon = (datetime.now(UTC) + timedelta(minutes=5)).isoformat()
    issued.write_text(json.dumps({"Version": 1, "AccessKeyId": "a", "SecretAccessKey": "s", "Expiration": soon}))
    sources = {
        "denied role": f"{ROLE}\nsource_profile = default",
        "missing token": f"{ROLE}\nweb_identity_token_file = {tmp_path / 'token'}",
    }
    source = sources.get(request.param, f"credential_process = cat {issued}")
    aws.config.write_text(f"{PROFILES}[profile failing]\n{source}")
    aws.respond = lambda _: (403, {}, b"<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>")
    monkeypatch.setenv("AWS_PROFILE", "failing")
    if request.param == "expired":
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
        monkeypatch.setenv("AWS_CREDENTIAL_EXPIRATION", "2020-01-01T00:00:00Z")
    producer, store = Producer.from_environment(VARIABLES), PayloadStore("payloads")
    states = EventStates.from_environment(VARIABLES)
    issued.unlink()
    if request.param == "garbled process":
        issued.write_text("Sign in first")
    advice = "credentials have expired" if request.param == "expired" else NOT_RENEWED
    return SimpleNamespace(producer=producer, store=store, states=states, advice=advice)


@pytest.mark.parametrize("event", [INLINE, FILE], ids=["inline", "file"])
def test_publish_raises_a_publish_error(failing, event):
    with pytest.raises(PublishError, match=failing.advice):
        failing.producer.publish(event)


def test_publish_batch_reports_every_failure(failing):
    results = results_of(failing.producer, [FILE, *[INLINE] * 11])
    assert [isinstance(result.error, PublishError) for result in results] == [True] * 12


def test_a_payload_store_explains_writes_and_reads(failing):
    with pytest.raises(PublishError, match=failing.advice):
        failing.store.put(b"content")
    claim = PayloadStore("payloads", objects=InMemoryObjects()).put(b"content")
    with pytest.raises(ClaimCheckError, match=failing.advice), failing.store.open(claim):
        pass


def test_reading_a_state_raises_read_refused(failing):
    with pytest.raises(ReadRefused, match=failing.advice):
        failing.states.get("order-1", tenant_id="acme")


@pytest.mark.parametrize(
    "code, advice",
    [
        ("ExpiredTokenException", "check the AWS credentials"),
        ("UnrecognizedClientException", "check the AWS credentials"),
        ("AccessDeniedException", "grant_read_state"),
    ],
)
def test_a_reader_of_states_is_told_whether_its_keys_or_its_permissions_are_wrong(aws, code, advice):
    aws.respond = lambda _: (400, {}, json.dumps({"__type": code}).encode())
    with pytest.raises(ReadRefused, match=advice):
        EventStates.from_environment(VARIABLES).get("order-1", tenant_id="acme")


@pytest.mark.usefixtures("failing")
def test_looking_up_a_stack_raises_invalid_setting():
    with pytest.raises(InvalidSetting, match="credentials"):
        Producer.from_stack("Billing")


def test_keys_that_sqs_does_not_know_get_advice_about_credentials(aws):
    aws.respond = lambda _: (403, {}, b'{"__type": "InvalidClientTokenId"}')
    with pytest.raises(PublishError, match="check the AWS credentials"):
        Producer.from_environment(VARIABLES).publish(INLINE)


@pytest.mark.usefixtures("aws")
def test_another_runtime_error_is_not_blamed_on_credentials(monkeypatch):
    def fail(*_):
        raise RuntimeError("a bug")

    monkeypatch.setattr("claim_check.aws.sqs.SqsQueue.send_batch", fail)
    with pytest.raises(RuntimeError, match="a bug"):
        Producer.from_environment(VARIABLES).publish(INLINE)
