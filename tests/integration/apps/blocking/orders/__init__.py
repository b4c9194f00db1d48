"""The handler of the blocking app."""
