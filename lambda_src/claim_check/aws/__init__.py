"""Adapts S3, SQS, SNS, and the other services to the library. Start at `session`, which has the clients."""
