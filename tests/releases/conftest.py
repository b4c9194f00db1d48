"""Fixtures of the tests that run the code of earlier releases."""

from contextlib import closing

import pytest

from tests.releases.released_code import Releases


@pytest.fixture(scope="module")
def releases(embedded_aws, tmp_path_factory):
    """Runs programs with the code of earlier releases, on the emulator of the module."""
    with closing(Releases(embedded_aws, tmp_path_factory.mktemp("releases"))) as started:
        yield started
