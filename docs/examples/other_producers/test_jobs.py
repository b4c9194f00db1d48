"""A decoder for messages that have no event ID, and its test."""

from claim_check.foreign import Decoded, RawMessage


def decode(message: RawMessage) -> Decoded:
    # Each send has its own message.id, which a redelivery keeps.
    return Decoded(message_id=message.id, event_type="JobRequested", tenant_id="acme", payload=message.body)


def test_a_job_that_is_sent_again_is_a_new_event() -> None:
    first, redelivered, sent_again = (decode(RawMessage('{"jobId": 7}', id=sqs_id)) for sqs_id in ("a", "a", "b"))
    assert first.message_id == redelivered.message_id != sent_again.message_id
