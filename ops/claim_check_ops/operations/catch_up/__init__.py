"""Enqueues uploaded files that a consumer was never notified about. Start at `findings.catch_up`."""
