"""Lets an application look up the state of an event that it has published. Start with `reader.EventStates`."""
