"""SQS batch calls work although the emulator checks for IAM actions that AWS doesn't have."""

from __future__ import annotations

from typing import Any

import pytest

from claim_check_ops.local.batch_calls import with_batch_calls

CONDITION = {"StringEquals": {"aws:SourceAccount": "111122223333"}}


def document(action: object, **more: object) -> dict[str, Any]:
    return {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": action, "Resource": "arn", **more}]}


@pytest.mark.parametrize(
    "action,wanted",
    [
        ("sqs:SendMessage", ["sqs:SendMessage", "sqs:SendMessageBatch"]),
        (
            ["sqs:ReceiveMessage", "sqs:DeleteMessage"],
            ["sqs:ReceiveMessage", "sqs:DeleteMessage", "sqs:DeleteMessageBatch"],
        ),
        ("sqs:ChangeMessageVisibility", ["sqs:ChangeMessageVisibility", "sqs:ChangeMessageVisibilityBatch"]),
        ("s3:GetObject", "s3:GetObject"),
        (["sqs:ReceiveMessage"], ["sqs:ReceiveMessage"]),
    ],
)
def test_with_batch_calls_adds_the_batch_variant_of_each_sqs_action_to_an_iam_policy(
    action: object, wanted: object
) -> None:
    widened = with_batch_calls(document(action))
    assert widened == document(wanted)
    assert with_batch_calls(widened) == widened


def test_adding_batch_actions_keeps_the_effect_resource_and_condition_of_a_statement() -> None:
    widened = with_batch_calls(document("sqs:SendMessage", Effect="Deny", Resource=["a", "b"], Condition=CONDITION))
    (statement,) = widened["Statement"]
    assert statement.pop("Action") == ["sqs:SendMessage", "sqs:SendMessageBatch"]
    assert statement == {"Effect": "Deny", "Resource": ["a", "b"], "Condition": CONDITION}


def test_policy_with_a_statement_that_is_not_in_a_list_is_accepted() -> None:
    alone = {"Statement": document("sqs:SendMessage")["Statement"][0]}
    assert with_batch_calls(alone) == {"Statement": with_batch_calls(document("sqs:SendMessage"))["Statement"]}


def test_secret_name_is_converted_to_an_arn() -> None:
    arn = "arn:aws:secretsmanager:eu-central-1:111122223333:secret:other-a1b2c3"
    (statement,) = with_batch_calls(document("secretsmanager:GetSecretValue", Resource=["webhooks", arn]))["Statement"]
    assert statement["Resource"] == ["arn:aws:secretsmanager:*:*:secret:webhooks*", arn]


@pytest.mark.parametrize("element", ["Resource", "NotResource"])
def test_a_wildcard_still_covers_the_resources_of_other_services(element) -> None:
    policy = {"Statement": [{"Action": ["secretsmanager:GetSecretValue", "kms:Decrypt"], element: ["*"]}]}
    assert with_batch_calls(policy) == policy
