"""The operator's terminal, options, process, and AWS session.

Code belongs here if several commands need it, and it knows nothing about a deployment or its events. It imports no
other part of the CLI. Commands print through `terminal`, and build every command that they suggest with `suggestions`.
"""
