"""A synthesized template, with names in place of its references."""

import re
from functools import cache

from aws_cdk.assertions import Template

from claim_check_ops.local.embedded_aws import ACCOUNT_ID, REGION
from tests.support.projects import SHARED_BUILDS
from tests.support.simulation.modes import MODE_CONTEXT
from tests.support.templates import accept, make_stack

NAME = "History"

_PSEUDO_PARAMETERS = {
    "AWS::AccountId": ACCOUNT_ID,
    "AWS::Partition": "aws",
    "AWS::Region": REGION,
    "AWS::StackName": NAME,
    "AWS::URLSuffix": "amazonaws.com",
}
_ARN_PREFIXES = {"lambda": "function:", "dynamodb": "table/", "events": "rule/", "secretsmanager": "secret:"}


@cache
def synthesize(build, *, mode, **options):
    """The template of a stack that ``build(stack, **options)`` fills. Its consumers ask `batching` for the ``mode``."""
    stack = make_stack(NAME, context={MODE_CONTEXT: mode, **SHARED_BUILDS})  # whatever the test's folder is
    accept(stack, "consumer-name", "upload-versioning")  # Histories have one deployment, and test unversioned buckets.
    build(stack, **options)
    return Template.from_stack(stack).to_json()


class Stack:
    """A resource is named after its logical ID, so it keeps its name in the next deployment."""

    def __init__(self, template, *, endpoint_url, database_url=None):
        """``database_url`` takes the place of every `PostgresStore`."""
        self.template = template
        self._resources = template["Resources"]
        self._endpoint_url = endpoint_url
        self._database_url = database_url

    def of_type(self, resource_type):
        """The resolved properties of all resources of a type, by logical ID."""
        return {
            logical_id: self.resolve(resource.get("Properties", {}))
            for logical_id, resource in self._resources.items()
            if resource["Type"] == resource_type
        }

    def resolve(self, value):
        """Resolve the references in part of the template."""
        match value:
            case {"Ref": logical_id}:
                return self.ref(logical_id)
            case {"Fn::GetAtt": [logical_id, attribute]}:
                return self.arn(logical_id) if attribute.endswith("Arn") else self.name(logical_id)
            case {"Fn::Join": [separator, parts]}:
                return self._with_database(separator.join(map(str, self.resolve(parts))))
            case dict():
                return {name: self.resolve(member) for name, member in value.items()}
            case list():
                return [self.resolve(member) for member in value]
        return self._with_database(value)

    def name(self, logical_id):
        resource = self._resources[logical_id]
        properties = resource.get("Properties", {})
        if resource["Type"] == "AWS::S3::Bucket":
            return self.resolve(properties.get("BucketName", logical_id.lower()))
        is_fifo = properties.get("FifoQueue") or properties.get("FifoTopic")
        return f"{logical_id}.fifo" if is_fifo else logical_id

    def arn(self, logical_id):
        service = self._resources[logical_id]["Type"].split("::")[1].lower()
        if service == "s3":
            return f"arn:aws:s3:::{self.name(logical_id)}"
        return f"arn:aws:{service}:{REGION}:{ACCOUNT_ID}:{_ARN_PREFIXES.get(service, '')}{self.name(logical_id)}"

    def ref(self, logical_id):
        if logical_id not in self._resources:
            return _PSEUDO_PARAMETERS.get(logical_id, logical_id)
        match self._resources[logical_id]["Type"]:
            case "AWS::SQS::Queue":
                return f"{self._endpoint_url}/{ACCOUNT_ID}/{self.name(logical_id)}"
            case "AWS::SNS::Topic" | "AWS::SecretsManager::Secret":
                return self.arn(logical_id)
        return self.name(logical_id)

    def _with_database(self, value):
        if isinstance(value, str) and self._database_url:
            return re.sub(r'postgres(ql)?://[^"\\]*', self._database_url, value)
        return value
