"""Support for the commands, options, JSON keys, and variables of earlier releases. ``--help`` doesn't list them."""
