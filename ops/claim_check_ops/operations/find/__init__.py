"""Looks for events in inboxes, outboxes, dead-letter queues, and S3 upload prefixes. Start at `search.search`."""
