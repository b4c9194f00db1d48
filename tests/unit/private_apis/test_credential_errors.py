"""With expired credentials, a relay waits, and other callers advise signing in. The SDK's retries are on."""

import json
import os
import pickle
import subprocess
import sys

import pytest

from claim_check import EventStates, Producer, PublishError
from claim_check.aws.session import SDK_ATTEMPTS, shared
from claim_check.aws.sqs import SqsQueue
from claim_check.dynamodb.client import DynamoDbItems
from claim_check.errors import CommitFailed, ReadRefused, ReceiveRefused
from tests.support.outbox_world import OutboxWorld
from tests.support.publisher_shell import FILE, INLINE, VARIABLES, accept, publisher_shell

CALLS = {
    "inline": (PublishError, lambda: Producer.from_environment(VARIABLES).publish(INLINE)),
    "file": (PublishError, lambda: Producer.from_environment(VARIABLES).publish(FILE)),
    "state": (ReadRefused, lambda: EventStates.from_environment(VARIABLES).get("order-1", tenant_id="acme")),
}


@pytest.fixture
def aws(monkeypatch, tmp_path):
    with publisher_shell(monkeypatch, tmp_path) as server:
        monkeypatch.setattr("claim_check.aws.session.SDK_ATTEMPTS", SDK_ATTEMPTS)
        monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0)
        yield server


def expired(request):
    if request.service == "s3":
        return 400, {}, b"<Error><Code>ExpiredToken</Code></Error>"
    code = "ExpiredToken" if request.service == "sqs" else "ExpiredTokenException"
    return 400, {}, json.dumps({"__type": code}).encode()


def sweep_for_hours(world, relay):
    """Return the states and attempts that the rows end up with. This also uses up the SDK's retry quota."""
    for number in range(80):
        if number % 20 == 0:
            world.stage(f"order-{number}", group="orders" if world.fifo else None)
        world.clock.advance(600)
        world.sweep(relay)
    return {(row.state, row.attempts) for row in world.table.items.values()}


@pytest.mark.parametrize("fifo", [False, True], ids=["standard", "fifo"])
def test_a_relay_waits_out_an_expired_token(aws, fifo):
    world = OutboxWorld(fifo=fifo)
    relay = world.relay(queue=SqsQueue(shared().sqs))
    aws.respond = expired
    assert sweep_for_hours(world, relay) == {("PENDING", 0)}
    assert "sign in again" in world.row("order-0").last_message
    aws.respond = accept
    world.clock.advance(60)
    assert world.sweep(relay).sent == 4


@pytest.mark.parametrize(
    "text, state", [("Signature expired: 1 is earlier than 2", "PENDING"), ("Wrong: Signature expired", "FAILED")]
)
def test_a_relay_waits_out_a_wrong_clock_but_not_a_wrong_signature(aws, text, state):
    aws.respond = lambda _: (403, {}, json.dumps({"__type": "SignatureDoesNotMatch", "message": text}).encode())
    world = OutboxWorld()
    sweep_for_hours(world, world.relay(queue=SqsQueue(shared().sqs)))
    assert set(world.states()) == {state}
    assert ("clock" in str(world.telemetry.lines)) == (state == "PENDING")


def test_a_relay_waits_out_a_role_that_cannot_be_assumed(aws):
    role = "role_arn = arn:aws:iam::444455556666:role/Relay\nsource_profile = other"
    aws.config.write_text(aws.config.read_text().replace("[default]", f"[default]\n{role}"))
    aws.respond = lambda _: (403, {}, b"<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>")
    world = OutboxWorld()
    assert sweep_for_hours(world, world.relay(queue=SqsQueue(shared().sqs))) == {("PENDING", 0)}
    assert {request.service for request in aws.requests} == {"sts"}


def test_a_relay_still_gives_up_on_a_queue_that_denies_access(aws):
    aws.respond = lambda _: (403, {}, b'{"__type": "AccessDenied"}')
    world = OutboxWorld()
    sweep_for_hours(world, world.relay(queue=SqsQueue(shared().sqs)))
    assert set(world.states()) == {"FAILED"}


@pytest.mark.parametrize("name", CALLS)
def test_a_token_that_aws_rejects_gets_the_advice_to_sign_in(aws, name):
    error_class, call = CALLS[name]
    aws.respond = expired
    with pytest.raises(error_class, match="sign in again"):
        call()


def test_a_consumer_with_an_expired_token_is_not_told_to_add_permissions(aws):
    aws.respond = expired
    with pytest.raises(CommitFailed) as reading:
        DynamoDbItems(shared().dynamodb).get("prices", {"pk": "tea"})
    with pytest.raises(ReceiveRefused) as receiving:
        SqsQueue(shared().sqs).receive_batch("orders", count=1, wait_seconds=0, visibility_seconds=1, attempt_id=None)
    assert ["sign in again" in str(raised.value) for raised in (reading, receiving)] == [True, True]


def test_a_publisher_does_not_retry_a_token_that_was_rejected_at_once(aws, monkeypatch):
    monkeypatch.setattr("claim_check.aws.session.SDK_ATTEMPTS", 1)
    aws.respond = expired
    with pytest.raises(PublishError):
        Producer.from_environment(VARIABLES).publish(INLINE)
    assert len(aws.requests) == 1


@pytest.mark.usefixtures("aws")
@pytest.mark.parametrize("name", CALLS)
def test_credentials_that_botocore_knows_to_be_expired_raise_our_own_error(monkeypatch, name):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    monkeypatch.setenv("AWS_CREDENTIAL_EXPIRATION", "2020-01-01T00:00:00Z")
    error_class, call = CALLS[name]
    with pytest.raises(error_class, match="sign in again") as raised:
        call()
    assert type(pickle.loads(pickle.dumps(raised.value))) is raised.type  # noqa: S301 - as from a process pool


@pytest.mark.slow
def test_these_tests_pass_with_a_botocore_that_retries_expired_tokens(tmp_path):
    install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", sys.executable, "--no-deps"]
    subprocess.run([*install, "--target", tmp_path, "--exclude-newer", "2027-01-01", "botocore==1.45.11"], check=True)
    program = "import botocore, pytest; assert botocore.__version__ == '1.45.11'; raise SystemExit(pytest.main())"
    command = [sys.executable, "-c", program, __file__, "-m", "not slow", "-p", "no:cacheprovider"]
    assert subprocess.run(command, env=os.environ | {"PYTHONPATH": str(tmp_path)}, check=False).returncode == 0
