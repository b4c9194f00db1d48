"""``claim-check find``: search inboxes, outboxes, dead-letter queues and dropped files for events.

`search.search` reads the stores with the other modules and returns `results`. The command and the console print them.
"""
