"""What the commands and the console do. An operation returns a report, and leaves its display to them."""
