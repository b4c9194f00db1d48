"""The accepted ways to name a Python function in a setting."""

import json.decoder

import pytest

from claim_check.errors import InvalidSetting
from claim_check.handler.loading import load
from claim_check.spec.function_names import names_a_function


@pytest.mark.parametrize("reference", ["json.decoder:scanstring", "json.decoder.scanstring", "json/decoder.scanstring"])
def test_a_function_is_loaded_from_each_reference_syntax(reference):
    assert names_a_function(reference)
    assert load(reference) is json.decoder.scanstring


@pytest.mark.parametrize("reference", ["", "json", ":loads", "json:", ".loads", "json..loads", "json:a:b", "a b:c"])
def test_a_malformed_reference_is_rejected(reference):
    assert not names_a_function(reference)
    with pytest.raises(InvalidSetting, match="cannot be imported"):
        load(reference)
