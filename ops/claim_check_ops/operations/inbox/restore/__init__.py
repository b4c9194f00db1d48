"""``claim-check inbox rerun --from``, which finds and resends the events that a database restore has undone."""
