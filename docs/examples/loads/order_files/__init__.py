"""The handler that the guide to large loads shows."""
