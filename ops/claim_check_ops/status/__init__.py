"""``claim-check status``: whether the deployed components are healthy.

`collect` reads AWS into the dataclasses of `facts`. `checks` decides what is unhealthy, with one function for each
finding, and `causes` groups the errors behind it. `model` holds the result, and `command` prints it.
"""
