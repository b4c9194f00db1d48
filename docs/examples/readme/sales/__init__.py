"""The handler that the README shows."""
