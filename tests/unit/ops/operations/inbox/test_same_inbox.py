"""The CLI can tell whether two names refer to the same inbox."""

import pytest

from claim_check_ops.operations.inbox.restore.recovery import sameness

ARN = "arn:aws:dynamodb:us-east-1:111122223333:table/"
DSQL = "postgresql://admin@{}.us-east-1.on.aws/postgres?auth=dsql"


@pytest.mark.parametrize(
    "former, live, expected",
    [
        (f"{ARN}inbox", "inbox", "unknown"),
        (f"{ARN}former", "inbox", "different"),
        ("inbox", "postgresql://host/inbox", "different"),
        (DSQL.format("ABC.dsql-fnh4"), DSQL.format("abc.dsql"), "same"),
        (DSQL.format("def.dsql"), DSQL.format("abc.dsql"), "different"),
    ],
)
def test_inboxes_without_a_server_to_ask_are_compared_by_name(former, live, expected):
    assert sameness(former, live) == expected
