"""An outbox row records why its destination rejected it, without quoting the message."""

import pytest

from claim_check.messages.delivery import MessageAttribute, OutgoingMessage, SendResult
from claim_check.outbox.relay import MAX_CHARACTERS, describe

BODY = '{"messageId":"o-1","payload":{"card":"4111 1111 1111 1111","pin":"9137"}}'
MESSAGE = OutgoingMessage(body=BODY, attributes={"customer": MessageAttribute(data_type="String", value="ann")})
DENIAL = "User: arn:aws:sts::1:assumed-role/relay/f is not authorized to perform: sqs:sendmessage on resource: orders"


def described(explanation):
    return describe(SendResult(error_code="Code", explanation=explanation), MESSAGE)


@pytest.mark.parametrize(
    "explanation, kept",
    [
        (DENIAL, DENIAL),
        ("Invalid binary character '#x1F' in the message body", "Invalid binary character '#x1F' in the message body"),
        (f"Value {BODY} is invalid", "Value ... is invalid"),
        ("Malformed near 4111 1111 1111 1111.", "Malformed near ...."),
        ("Can't read '9137' or \"9137\"", "Can't read '...' or \"...\""),
        ("Value ann cannot be cast", "Value ... cannot be cast"),
        ("a\0b\ud800c\nd", "a b c d"),
    ],
    ids=["denial", "character", "body", "part of the body", "quoted value", "attribute", "cannot be stored"],
)
def test_message_content_is_redacted_from_the_error_text_of_a_failed_send(explanation, kept):
    assert described(explanation) == f"Code ({kept})"


def test_a_long_explanation_is_truncated():
    assert len(described("x" * 100_000)) == len("Code ()") + MAX_CHARACTERS


@pytest.mark.parametrize("explanation", [None, ""])
def test_only_the_error_code_is_stored_when_the_destination_returns_no_error_text(explanation):
    assert described(explanation) == "Code"
