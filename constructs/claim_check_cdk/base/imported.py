"""What an app can tell about a resource that it imports instead of creating."""

from typing import Final

from aws_cdk import IResource
from aws_cdk import aws_sqs as sqs

from claim_check_cdk.base.tokens import is_token

IMPORT_AS_FIFO: Final = "import it with sqs.Queue.from_queue_attributes(…, queue_arn=…, fifo=True)"
"""The advice for a queue that `may_be_fifo`."""


def is_imported(resource: IResource) -> bool:
    """Return whether a resource is imported, in which case this app can't read its properties or change its policy."""
    return resource.node.default_child is None


def may_be_fifo(queue: sqs.IQueue) -> bool:
    """Return whether an imported queue might be FIFO, although the CDK treats it as a standard queue."""
    if queue.fifo or not is_imported(queue):
        return False
    return is_token(queue.queue_name) or queue.queue_name.endswith(".fifo")
