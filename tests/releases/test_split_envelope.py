"""The names that ``messages.envelope`` had in release 0.15 still resolve there, without a warning."""

import pickle
from importlib import import_module

import pytest

from claim_check import Claim

NEW_HOMES = {
    "json_fields": ("INTEGER_MAX NOT_XML TEXT_MAX_LENGTH dump format_time parse_time"),
    "payload_kinds": (
        "BinaryInline Claim ComparedClaim Inline Payload PinnedClaim QuotedClaim UNCOMPRESSED_LENGTH "
        "UnverifiedClaim UnverifiedInline compression_of inline_of is_compressed_reference required_etag"
    ),
    "envelope_codec": (
        "QUOTED_SHA256 decode encode from_document header is_pinned_reference payload_document to_document "
        "unknown_fields"
    ),
}


@pytest.mark.parametrize("old_path", ["claim_check.envelope", "claim_check.messages.envelope"])
@pytest.mark.parametrize("home", NEW_HOMES)
def test_an_old_path_gives_the_same_object(old_path, home):
    for name in NEW_HOMES[home].split():
        assert getattr(import_module(old_path), name) is getattr(import_module(f"claim_check.messages.{home}"), name)


def test_an_old_pickle_finds_its_class():
    assert pickle.loads(b"cclaim_check.messages.envelope\nClaim\n.") is Claim  # noqa: S301 - a constant


@pytest.mark.parametrize("old_path", ["claim_check.envelope", "claim_check.messages.envelope"])
def test_a_star_import_has_the_moved_names(old_path):
    names = {}
    exec(f"from {old_path} import *", names)  # noqa: S102 - a function can't contain this statement
    assert names.keys() >= {"Envelope", "InvalidEnvelope", *" ".join(NEW_HOMES.values()).split()}
