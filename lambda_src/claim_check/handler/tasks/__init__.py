"""Runs async handlers, and keeps a handler from committing before its tasks and futures have finished."""
