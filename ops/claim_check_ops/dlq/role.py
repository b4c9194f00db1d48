"""Which payloads the role of a consumer may read, according to the policy simulator of IAM."""

from __future__ import annotations

from typing import TYPE_CHECKING

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check_ops import aws

if TYPE_CHECKING:
    from claim_check.envelope import Claim, UnverifiedClaim


class ConsumerRole:
    """A role. The simulator knows its policies, but neither those of buckets nor those of keys."""

    def __init__(self, arn: str | None = None) -> None:
        """Without an ARN, nothing is known."""
        self._arn = arn
        self._unknown = None if arn else "it was not checked"
        self._answers: dict[tuple[str, ...], bool | None] = {}

    def may_read(self, claim: Claim | UnverifiedClaim) -> bool | None:
        """Whether it may read a payload; None if that is not known. IAM is asked once for a tenant and event type."""
        if self._arn is None or self._unknown:
            return None
        action = "s3:GetObjectVersion" if claim.version_id else "s3:GetObject"
        kind = action, claim.bucket, *claim.key.split("/")[:-1][:4]
        if kind not in self._answers:
            resource = f"arn:{self._arn.split(':')[1]}:s3:::{claim.bucket}/{claim.key}"
            try:
                simulation = aws.client("iam").get_paginator("simulate_principal_policy")
                pages = simulation.paginate(PolicySourceArn=self._arn, ActionNames=[action], ResourceArns=[resource])
                (result,) = (result for page in pages for result in page["EvaluationResults"])
            except (ClientError, BotoCoreError) as error:
                self._unknown = f"iam:SimulatePrincipalPolicy failed with {code_of(error)}"
                return None
            # A condition, such as on the VPC, cannot be evaluated here.
            self._answers[kind] = None if result.get("MissingContextValues") else result["EvalDecision"] == "allowed"
        return self._answers[kind]

    def __str__(self) -> str:
        """Whose permissions were checked."""
        if why := self._unknown or (None in self._answers.values() and "its policies have conditions"):
            return f"Payloads were checked with your permissions. The consumer's role can have others: {why}."
        return f"Payloads were checked with the policies of the consumer's role, {self._arn}."
