"""Fail if a change would replace a resource that holds messages, payloads or inbox rows, or rename the consumer."""

import aws_cdk as cdk
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline

NAME_PROPERTIES = {"AWS::SQS::Queue": "QueueName", "AWS::S3::Bucket": "BucketName", "AWS::DynamoDB::Table": "TableName"}


def test_stateful_resources_keep_their_logical_ids_and_names() -> None:
    stack = cdk.Stack(cdk.App(), "Invoices")
    pipeline = ClaimCheckPipeline(stack, "Pipeline")
    assert pipeline.consumer_name == "Pipeline"  # completed events are recorded under this name
    template = Template.from_stack(stack)
    names = {
        logical_id: resource["Properties"].get(name_property)
        for resource_type, name_property in NAME_PROPERTIES.items()
        for logical_id, resource in template.find_resources(resource_type).items()
    }
    assert names == {
        "PipelineQueueDeadLetterQueue1E6CA382": None,
        "PipelineQueue723C0BA4": "Invoices-Pipeline-Queue-51BFAE7E",
        "PipelineBucket60D569E5": None,
        "PipelineInboxTable76B6B6B9": None,
    }
