"""The operator's terminal, signals, and AWS session. Nothing here knows about a deployment or its events.

Commands print through `terminal`, and build every command that they suggest with `suggestions`.
"""
