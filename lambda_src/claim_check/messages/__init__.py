"""Defines events, their envelopes, and SQS deliveries. Start at `event` and `envelope`."""
