"""``claim-check status``, which reports whether the deployed components are healthy.

`collect` reads from AWS into the dataclasses in `facts`. `checks` turns those facts into findings, with one function
for each kind of finding, and `causes` groups the errors behind them. `model` holds the result, and `command` prints it.
"""
