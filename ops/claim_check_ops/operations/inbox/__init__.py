"""Skips failed events (`skip`), and reruns completed ones (`rerun_plan`), including after a `restore`."""
