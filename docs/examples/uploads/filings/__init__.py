"""The handlers of uploaded files."""
