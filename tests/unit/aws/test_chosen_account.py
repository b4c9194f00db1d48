"""A program publishes with the session that it passes, and finds a stack in the account that it has chosen."""

import gc
import json
import re
import runpy
import subprocess
import sys
import textwrap
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import boto3
import psycopg
import pytest

from claim_check import EventStates, InvalidSetting, PayloadStore, Producer, PublishError, Unavailable
from claim_check.private_apis.botocore_fixes import CheckedParsers, check_responses
from claim_check.testing import InMemoryObjects
from tests.support.pages import EXAMPLES
from tests.support.publisher_shell import FILE, INLINE, PROFILES, VARIABLES, accept, key_of, publisher_shell

pytestmark = pytest.mark.partly_slow(keep_every=7)

USES = {
    "Producer.from_stack": lambda **options: Producer.from_stack("Billing", **options).publish(FILE),
    "Producer.from_environment": lambda **options: Producer.from_environment(VARIABLES, **options).publish(FILE),
    "EventStates.from_stack": lambda **options: EventStates.from_stack("Billing", **options).get("1", tenant_id="t"),
    "EventStates.from_environment": lambda **options: read_state("inbox", **options),
    "PayloadStore": lambda **options: PayloadStore("payloads", **options).put(b"content"),
}
each_lookup = pytest.mark.parametrize("from_stack", [Producer.from_stack, EventStates.from_stack])


@pytest.fixture(autouse=True)
def aws(monkeypatch, tmp_path):
    with publisher_shell(monkeypatch, tmp_path) as server:
        yield server


def states_in(table, **options):
    return EventStates.from_environment(VARIABLES | {"CLAIM_CHECK_STATE_TABLE": table}, **options)


def read_state(table, **options):
    return states_in(table, **options).get("1", tenant_id="t")


@pytest.mark.parametrize("use", USES)
def test_every_call_of_an_object_uses_its_own_session(aws, use):
    for session, expected in [
        (boto3.Session(profile_name="other", region_name="eu-north-1"), ("OTHER", "eu-north-1")),
        (None, ("DEFAULT", "eu-west-1")),
        (boto3.Session("THIRD", "test"), ("THIRD", "eu-west-1")),  # from AWS_REGION, which boto3 ignores
    ]:
        aws.requests.clear()
        USES[use](boto3_session=session)
        assert {(key_of(request), request.region) for request in aws.requests} == {expected}


def test_the_session_is_not_modified_and_its_hooks_see_every_call():
    session, calls = boto3.Session(profile_name="other"), []
    session.events.register("before-call", lambda model, **_: calls.append(model.name))
    USES["Producer.from_stack"](boto3_session=session)
    assert calls == ["DescribeStacks", "PutObject", "SendMessageBatch"]
    assert session.region_name is None
    assert not isinstance(session._session.get_component("response_parser_factory"), CheckedParsers)


def test_the_guides_profile_assumes_its_role_again_when_the_keys_expire(aws):
    def respond(request):
        if request.service != "sts":
            return accept(request)
        soon = (datetime.now(UTC) + timedelta(minutes=5)).isoformat()
        keys = f"<AccessKeyId>ROLE{len(aws.requests)}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>"
        issued = f"<Credentials>{keys}<SessionToken>t</SessionToken><Expiration>{soon}</Expiration></Credentials>"
        return 200, {}, f"<Response><AssumeRoleResult>{issued}</AssumeRoleResult></Response>".encode()

    aws.respond = respond
    example = EXAMPLES / "publishing/other_account.py"
    aws.config.write_text(PROFILES + textwrap.dedent(re.search(r'::\n\n([^"]*)', example.read_text())[1]))
    runpy.run_path(str(example))["producer"].publish(INLINE)
    first, second = (key_of(request) for request in aws.requests if request.service == "sqs")
    assert first.startswith("ROLE")
    assert first != second


@pytest.mark.parametrize(
    "headers, page", [({}, b"<html/>"), ({"ETag": '"1"'}, b"<!-- proxy -->\n<body>Blocked</body>")]
)
@pytest.mark.parametrize("profile", [None, "other"])
def test_no_claim_is_sent_if_a_proxy_answers_the_upload(aws, profile, headers, page):
    def respond(request):
        if request.method == "PUT":
            return 200, headers, page
        return (403, {}, b"") if request.service == "s3" else accept(request)

    aws.respond = respond
    with pytest.raises(PublishError, match="UnreadableResponse"):
        USES["Producer.from_environment"](boto3_session=profile and boto3.Session(profile_name=profile))
    assert {request.service for request in aws.requests} == {"s3"}


def test_a_client_whose_responses_cannot_be_checked_is_rejected():
    with pytest.raises(InvalidSetting, match="version of botocore"):
        check_responses(object())


def test_a_store_rejects_a_session_together_with_objects():
    with pytest.raises(InvalidSetting, match=r"boto3_session.*objects"):
        PayloadStore("payloads", objects=InMemoryObjects(), boto3_session=boto3.Session())


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("wrong", ["other", boto3.Session])
def test_something_other_than_a_session_is_rejected(use, wrong):
    with pytest.raises(InvalidSetting, match="boto3_session: of type"):
        USES[use](boto3_session=wrong)


@pytest.mark.parametrize("auth", ["iam", "dsql"])
def test_a_database_token_is_signed_with_the_session(monkeypatch, auth):
    connect = Mock(side_effect=psycopg.OperationalError("refused"))
    monkeypatch.setattr(psycopg.Connection, "connect", connect)
    with pytest.raises(Unavailable):
        read_state(f"postgresql://reader@127.0.0.1/shop?auth={auth}", boto3_session=boto3.Session(profile_name="other"))
    assert "Credential=OTHER" in connect.call_args.kwargs["password"]


def test_each_session_reads_the_secret_and_has_its_own_connections(aws, database):
    connection = database.take()
    info = connection.info
    secret = {"host": info.host, "port": info.port, "username": info.user, "password": info.password or "none"}
    url = f"postgresql:///{info.dbname}?auth=arn:aws:secretsmanager:eu-west-1:111122223333:secret:shop"
    database.give_back(connection)
    aws.respond = lambda _: (200, {}, json.dumps({"SecretString": json.dumps(secret)}).encode())
    readers = [states_in(url, boto3_session=boto3.Session(key, "test")) for key in ("FIRST", "SECOND")]
    assert [states.get("1", tenant_id="t").status for states in readers * 2] == ["not-seen"] * 4
    assert [key_of(request) for request in aws.requests] == ["FIRST", "SECOND"]

    (idle,) = readers[0]._read_row.__self__._database._idle
    readers.clear()
    gc.collect()
    assert idle.closed


each_use_of_a_stack = pytest.mark.parametrize("use", ["Producer.from_stack", "EventStates.from_stack"])


def accounts_of(aws, use):
    aws.requests.clear()
    USES[use]()
    return {(key_of(request), request.region) for request in aws.requests}


@each_use_of_a_stack
@pytest.mark.parametrize(
    "choice, expected",
    [
        ({"profile_name": "other"}, ("OTHER", "eu-west-1")),
        ({"region_name": "eu-north-1"}, ("DEFAULT", "eu-north-1")),
        ({"aws_access_key_id": "THIRD", "aws_secret_access_key": "test"}, ("THIRD", "eu-west-1")),
    ],
)
def test_a_stack_is_used_with_boto3s_default_session(aws, use, choice, expected):
    assert accounts_of(aws, use) == {("DEFAULT", "eu-west-1")}
    boto3.setup_default_session(**choice)
    boto3.client("sts")  # resolves its credentials
    assert accounts_of(aws, use) == {expected}


@each_use_of_a_stack
@pytest.mark.parametrize(
    "name, value, expected",
    [("AWS_PROFILE", "other", ("OTHER", "eu-west-1")), ("AWS_DEFAULT_REGION", "eu-north-1", ("DEFAULT", "eu-north-1"))],
)
def test_a_stack_is_used_with_the_current_variables(aws, monkeypatch, use, *, name, value, expected):
    assert accounts_of(aws, use) == {("DEFAULT", "eu-west-1")}
    monkeypatch.setenv(name, value)
    assert accounts_of(aws, use) == {expected}


@each_use_of_a_stack
def test_an_earlier_boto3_client_does_not_outweigh_the_current_variables(aws, monkeypatch, use):
    boto3.client("sts")  # as if to assume a role, whose keys the program then exports
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "THIRD")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    assert accounts_of(aws, use) == {("THIRD", "eu-west-1")}


@pytest.mark.slow
def test_finding_a_stack_does_not_import_boto3():
    program = """
import sys, claim_check
for _ in range(2):
    claim_check.Producer.from_stack("Billing")
print("boto3" in sys.modules)
"""
    done = subprocess.run([sys.executable, "-Werror", "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout == "False\n"


def test_a_producer_without_variables_names_both_ways_to_find_its_pipeline():
    with pytest.raises(InvalidSetting, match=r"BUCKET is not set.*producer_environment\(\).*from_stack"):
        Producer.from_environment({})


@each_lookup
@pytest.mark.parametrize("value", ["staging", "7"])
def test_an_unrelated_output_with_a_similar_name_is_ignored(aws, from_stack, value):
    output = f"<member><OutputKey>ProducerEnvironmentName</OutputKey><OutputValue>{value}</OutputValue></member>"
    aws.respond = lambda request: (200, {}, accept(request)[2].replace(b"<Outputs>", f"<Outputs>{output}".encode()))
    assert from_stack("Billing")
