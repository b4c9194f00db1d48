"""All that a handler touches: its `Message`, its transaction, and how it is called. Start at `calling`."""
