"""``claim-check catch-up``, which enqueues uploaded files that a consumer was never notified about."""
