"""Adapts S3, SQS, SNS, and the other services to the library. Start at `wiring`, which assembles the parts."""
