"""Tells a publisher what became of an event. Start at `reader`."""
