"""Types that exist only in stub packages. Type checkers see the real ones, and at run time each is `Any`.

An annotation that uses one can therefore be evaluated, as `inspect.signature` and dataclasses do, even though the stubs
aren't installed. In the library, import them with `lazy`, so that a cold start doesn't load this module.
"""

from typing import TYPE_CHECKING, Any

__all__ = [
    "CloudFormationClient",
    "CloudWatchClient",
    "CloudWatchLogsClient",
    "DataclassInstance",
    "DynamoDBClient",
    "LambdaClient",
    "MetricDataQueryTypeDef",
    "ObjectVersionTypeDef",
    "S3Client",
    "SQSClient",
    "STSClient",
]

if TYPE_CHECKING:
    from _typeshed import DataclassInstance
    from mypy_boto3_cloudformation import CloudFormationClient
    from mypy_boto3_cloudwatch import CloudWatchClient
    from mypy_boto3_cloudwatch.type_defs import MetricDataQueryTypeDef
    from mypy_boto3_dynamodb import DynamoDBClient
    from mypy_boto3_lambda import LambdaClient
    from mypy_boto3_logs import CloudWatchLogsClient
    from mypy_boto3_s3 import S3Client
    from mypy_boto3_s3.type_defs import ObjectVersionTypeDef
    from mypy_boto3_sqs import SQSClient
    from mypy_boto3_sts import STSClient
else:
    globals().update(dict.fromkeys(__all__, Any))
