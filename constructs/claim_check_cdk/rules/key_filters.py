"""Checks that a prefix or suffix is the plain part of a key that S3 takes it for."""

import re
from collections.abc import Iterator
from typing import Final

from claim_check_cdk.base.templates import Templates
from claim_check_cdk.routes.key_filters import GivenKeys
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule

_PRINTED_LIST: Final = r"""^[\[({]['"]"""
_LOOKS_LIKE_LIST: Final = {
    "prefix": re.compile(rf"{_PRINTED_LIST}|/\s*[,;|]"),  # in/,out/
    "suffix": re.compile(
        rf"{_PRINTED_LIST}"
        r"|[,;|]\s*\.?[A-Za-z]\w+[\])}]?$"  # csv,tsv and .{csv,tsv}
        r"|\.[A-Za-z]\w*(\s*[,;|].*|\s+)\.\w"  # _a.csv,_b.csv and .csv .tsv
    ),
}
"""What several prefixes or suffixes in one string look like. A real key can look like this too."""


@rule(GivenKeys)
def check_not_url(_: Templates, given: GivenKeys) -> Iterator[ConstructFinding]:
    if given.keys.prefix.startswith("s3://"):
        yield ConstructFinding(
            "key-filter",
            given.owner,
            f"prefix = {given.keys.prefix!r} is a URL, but only a key that starts with this whole string matches. Fix: "
            "leave out s3://BUCKET/, or acknowledge this finding if your keys are named like that.",
        )


@rule(GivenKeys)
def check_not_list(_: Templates, given: GivenKeys) -> Iterator[ConstructFinding]:
    for argument, pattern in _LOOKS_LIKE_LIST.items():
        text = getattr(given.keys, argument)
        if pattern.search(text):
            yield ConstructFinding(
                "key-filter",
                given.owner,
                f"{argument} = {text!r} looks like a list, but only a key that has this whole string as its {argument} "
                f"matches. Fix: use one {given.one_for_each} for each {argument}, or acknowledge this finding if your "
                "keys are named like that.",
            )
