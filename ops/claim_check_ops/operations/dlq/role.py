"""Asks the IAM policy simulator which payloads a consumer's role may read."""

from typing import Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check.messages.payload_kinds import Claim, UnverifiedClaim
from claim_check_ops.shell import aws

_KEYS_OF_OTHER_ACTIONS: Final = ("dynamodb:", "kms:", "s3:prefix")
"""Context keys that never apply to a read. For a denial, the simulator lists the keys of all the role's statements."""


class ConsumerRole:
    """Asks IAM's simulator whether a role may read a payload. It doesn't cover bucket policies or key policies."""

    def __init__(self, arn: str | None = None) -> None:
        """Store the ARN of the consumer's role. Without an ARN, `may_read` always returns None, meaning unknown."""
        self._arn = arn
        self._unknown = None if arn else "it was not checked"
        self._answers: dict[tuple[str, ...], bool | None] = {}
        self.warning = ""  # about a denial for which `may_read` returns None

    def may_read(self, claim: Claim | UnverifiedClaim) -> bool | None:
        """Return whether the role may read a payload, or None if unknown. It's cached by tenant and event type."""
        if self._arn is None or self._unknown:
            return None
        action = "s3:GetObjectVersion" if claim.version_id else "s3:GetObject"
        kind = action, claim.bucket, *claim.key.split("/")[:-1][:4]
        if kind not in self._answers:
            partition = self._arn.split(":")[1]
            self._answers[kind] = self._simulate(action, f"arn:{partition}:s3:::{claim.bucket}/{claim.key}")
        return self._answers[kind]

    def _simulate(self, action: str, resource: str) -> bool | None:
        region = {
            "ContextKeyName": "aws:RequestedRegion",
            "ContextKeyValues": [aws.client("s3").meta.region_name],
            "ContextKeyType": "string",
        }
        try:
            (result,) = aws.listed(
                aws.client("iam"),
                "simulate_principal_policy",
                "EvaluationResults",
                PolicySourceArn=self._arn,
                ActionNames=[action],
                ResourceArns=[resource],
                ContextEntries=[region],
            )
        except (ClientError, BotoCoreError) as error:
            self._unknown = f"iam:SimulatePrincipalPolicy failed with {code_of(error)}"
            return None
        if result.get("OrganizationsDecisionDetail", {}).get("AllowedByOrganizations") is False:
            # The simulator also reports a denial for SCPs whose conditions real requests would meet, and it doesn't
            # list the context keys that it was missing.
            self._unknown = "the simulator reports a denial by a service control policy, which can be wrong"
            return None
        missing_keys = result.get("MissingContextValues")
        if not missing_keys:
            return bool(result["EvalDecision"] == "allowed")
        condition_may_apply = any(not key.startswith(_KEYS_OF_OTHER_ACTIONS) for key in missing_keys)
        if result["EvalDecision"] == "implicitDeny" and not condition_may_apply:
            self.warning = (  # hold nothing back, because the simulator doesn't see bucket policies
                f"The policies of the consumer's role, {self._arn}, don't let it read some or all of these payloads. "
                "Those messages will fail again, unless a bucket policy allows the read."
            )
        return None  # a condition, such as on the VPC, cannot be evaluated here

    def __str__(self) -> str:
        if self.warning:
            return f"Warning: {self.warning}"
        reason = self._unknown
        if reason is None and None in self._answers.values():
            reason = "its policies have conditions"
        if reason is None:
            return f"Payloads were checked with the policies of the consumer's role, {self._arn}."
        return f"Payloads were checked with your permissions. The consumer's role may have different ones: {reason}."
