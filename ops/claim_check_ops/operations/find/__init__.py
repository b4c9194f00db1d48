"""``claim-check find``, which looks for events in inboxes, outboxes, dead-letter queues, and S3 upload prefixes.

Start at `search.search`. It reads each store through the other modules, and returns a `results.SearchResult` for the
CLI or the web console to display. Anything that it couldn't search is recorded in the result as a `results.Gap`.
"""
