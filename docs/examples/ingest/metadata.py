"""Decode the user-defined metadata of an object.

Values that aren't ASCII arrive in RFC 2047's encoding, so ``Müller`` becomes ``=?UTF-8?Q?M=C3=BCller?=``.
"""

from email.header import decode_header, make_header

from claim_check.ingest import ObjectChange


def decoded_metadata(change: ObjectChange) -> dict[str, str]:
    return {name: str(make_header(decode_header(value))) for name, value in change.metadata.items()}
