"""The handlers of the Handlers and Threads guides."""
