"""Accept cdk-nag's finding that the payload bucket has no access logs."""

import aws_cdk as cdk

from claim_check_cdk import ClaimCheckPipeline


def accept_missing_access_logs(pipeline: ClaimCheckPipeline) -> None:
    finding = cdk.Acknowledgment(id="AwsSolutions-S1", reason="CloudTrail records access.")
    cdk.Validations.of(pipeline).acknowledge(finding)
