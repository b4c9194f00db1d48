"""The ``claim-check dlq`` commands report invalid arguments, and IDs that match no message."""

import pytest

from claim_check.settings import ConsumerSettings
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from tests.support.dlq_command import FAST, Command


@pytest.mark.parametrize(
    "arguments, words",
    [
        (("redrive", "--to", "nowhere"), "there is no such queue"),
        (("redrive", "--to", "documents-dlq"), "is the dead-letter queue itself"),
        (("redrive", "--older-than", "soon"), "--older-than"),
        (("redrive", "--max-bytes-per-second", "lots"), "--max-bytes-per-second"),
        (("list", "--consumer", "another"), "functions of this account cannot be listed"),
    ],
)
def test_invalid_arguments_exit_with_2(
    command: Command, monkeypatch: pytest.MonkeyPatch, arguments: tuple[str, ...], words: str
) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:9")
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    assert words in command.run(*arguments, code=2)


def test_a_consumer_without_a_dlq_is_rejected_with_a_hint_about_dlq_url() -> None:
    settings = ConsumerSettings(
        consumer="c", bucket="b", queue_url="q", inbox_table="t", inbox_ttl_seconds=1, handler="h:h"
    )
    with pytest.raises(ValueError, match="--dlq-url"):
        DeadLetterQueue.of(settings)


@pytest.mark.parametrize("tenant", [(), ("--tenant", "t-1")])
@pytest.mark.parametrize("words", [("redrive",), ("redrive", "--go", *FAST), ("delete",), ("delete", "--go")])
def test_an_id_that_matches_no_message_is_reported(command: Command, words, tenant) -> None:
    (sent,) = command.world.dead()
    command.world.work_with()
    output = command.run(*words, *tenant, "--id", sent.envelope.message_id, "--id", "typo", code=1)
    assert output.count("no selected message has this ID") == 1
    assert "--id typo: " in output
    assert len(command.world.dead_ids()) == (0 if "--go" in words else 1)
