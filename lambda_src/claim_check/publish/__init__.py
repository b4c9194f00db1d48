"""Publishes events: the payload first, and then the message. Start at `producer`."""
