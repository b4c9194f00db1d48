"""Polls with a deadline, as the demo does."""

from demo.waiting import wait_until

__all__ = ["wait_until"]
