"""Settings for the documentation tests."""

from tests.support import frozen_time  # noqa: F401 - the examples import freezegun themselves
