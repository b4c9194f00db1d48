"""The resources of a synthesized app that hold data, or whose address others know."""

import json
from pathlib import Path

REPLACED_WITH = {
    "AWS::S3::Bucket": ("BucketName",),
    "AWS::SQS::Queue": ("QueueName", "FifoQueue"),
    "AWS::DynamoDB::Table": ("TableName", "KeySchema"),
    "AWS::Logs::LogGroup": ("LogGroupName",),
    "AWS::SNS::Topic": ("TopicName", "FifoTopic"),
    "AWS::SecretsManager::Secret": ("Name",),
    "AWS::ApiGatewayV2::Api": ("ProtocolType",),
}
"""Their types, each with the properties whose change replaces the resource."""


def stateful_resources(template: dict) -> dict[str, str]:
    """By logical id: the type, and those of the properties that are set."""
    described = {}
    for logical_id, resource in sorted(template["Resources"].items()):
        properties = resource.get("Properties", {})
        if resource["Type"] in REPLACED_WITH:
            names = [name for name in REPLACED_WITH[resource["Type"]] if name in properties]
            described[logical_id] = " ".join(
                [resource["Type"], *(f"{name}={_short(properties[name])}" for name in names)]
            )
    return described


def of_assembly(assembly: Path) -> dict[str, dict[str, str]]:
    return {
        file.name.removesuffix(".template.json"): stateful_resources(json.loads(file.read_text(encoding="utf-8")))
        for file in sorted(assembly.glob("*.template.json"))
    }


def _short(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))
