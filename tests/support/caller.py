"""Keeps the settings in a developer's shell from affecting the tests."""

import os

from claim_check_ops.local.isolation import isolated

_SETTINGS = ("CLAIM_CHECK_", "OTEL_", "POWERTOOLS_", "PG", "DATABASE_URL", "_X_AMZN_TRACE_ID")
_PIP_INDEXES = ("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS")
_FOR_TESTS = ("CLAIM_CHECK_TEST_ALL",)
# With these, commands wrap lines or print escape sequences, although they write to a pipe.
_APPEARANCE = ("COLUMNS", "LINES", "TERMINAL_WIDTH", "FORCE_COLOR", "PY_COLORS", "GITHUB_ACTIONS", "TTY_COMPATIBLE")


def neutral(variables):
    """Return the environment without the caller's settings for AWS, this library, PostgreSQL, pip, and the terminal."""
    kept = {
        name: value
        for name, value in isolated(variables).items()
        if name in _FOR_TESTS or not (name.startswith(_SETTINGS) or name in _APPEARANCE or name in _PIP_INDEXES)
    }
    return kept | {"PIP_CONFIG_FILE": os.devnull}
