"""The wire format, its golden examples, and its schema."""

import json
import re
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from hypothesis import given
from hypothesis import strategies as st

import claim_check
from claim_check.errors import InvalidEnvelope, UnsupportedVersion
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import decode, encode
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.spec import object_keys
from claim_check.spec.object_keys import NAME_PATTERN

FOLDER = Path(__file__).parent / "envelopes"
GOLDEN = {path.stem: path.read_text(encoding="utf-8").rstrip("\n") for path in sorted(FOLDER.glob("*.json"))}
SCHEMA = json.loads((Path(claim_check.__file__).parent / "schema" / "envelope-v1.json").read_text(encoding="utf-8"))
SQS_BODY = re.compile("[\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]+")

ANY_TEXT = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=30)
NAME = st.from_regex(NAME_PATTERN, fullmatch=True).filter(object_keys.is_name)
MOMENT = st.none() | st.datetimes(min_value=datetime(1970, 1, 2), timezones=st.just(UTC))  # noqa: DTZ001 - zone is given apart
PAYLOAD = st.one_of(
    st.builds(Inline, content_type=ANY_TEXT, body=st.text(st.characters(exclude_categories=["Cs"]))),
    st.builds(
        Claim,
        bucket=ANY_TEXT,
        key=ANY_TEXT,
        version_id=st.none() | ANY_TEXT,
        content_type=ANY_TEXT,
        content_length=st.integers(0, 2**53),
        sha256=st.from_regex("[0-9a-f]{64}", fullmatch=True),
    ),
)
ENVELOPE = st.builds(
    Envelope,
    message_id=ANY_TEXT,
    event_type=NAME,
    event_version=st.integers(1, 2**31 - 1),
    tenant_id=NAME,
    idempotency_key=ANY_TEXT,
    correlation_id=st.none() | ANY_TEXT,
    occurred_at=MOMENT,
    published_at=MOMENT,
    domain_ref=st.dictionaries(ANY_TEXT, ANY_TEXT | st.integers(-(2**53), 2**53), max_size=4),
    payload=PAYLOAD,
)


@pytest.fixture(scope="module")
def validator() -> jsonschema.Draft202012Validator:
    jsonschema.Draft202012Validator.check_schema(SCHEMA)
    return jsonschema.Draft202012Validator(SCHEMA, format_checker=jsonschema.FormatChecker())


@given(ENVELOPE)
def test_an_encoded_envelope_round_trips_and_is_a_valid_sqs_body(envelope: Envelope) -> None:
    body = encode(envelope)
    assert decode(body) == envelope
    assert SQS_BODY.fullmatch(body)
    assert "\n" not in body


@given(ENVELOPE)
def test_every_encoded_envelope_matches_the_schema(envelope: Envelope) -> None:
    jsonschema.Draft202012Validator(SCHEMA).validate(json.loads(encode(envelope)))


@pytest.mark.parametrize("name", ["claim", "inline"])
def test_golden_envelopes_decode_and_encode_to_themselves(name: str) -> None:
    assert encode(decode(GOLDEN[name])) == GOLDEN[name]


@pytest.mark.parametrize("name", GOLDEN)
def test_golden_envelopes_match_the_schema(name: str, validator: jsonschema.Draft202012Validator) -> None:
    validator.validate(json.loads(GOLDEN[name]))


def test_the_wire_format_is_as_documented() -> None:
    claim = decode(GOLDEN["claim"])
    assert (claim.message_id, claim.idempotency_key) == ("m-1", "document-uploaded:doc-789:v3")
    assert claim.published_at == datetime(2026, 7, 6, 10, 15, 31, tzinfo=UTC)
    assert isinstance(claim.payload, Claim)
    assert (claim.payload.version_id, claim.payload.content_length) == ("v1", 1_849_382)
    inline = decode(GOLDEN["inline"])
    assert inline.payload == Inline(content_type="application/json", body='{"name":"ü","odd":"\uffff"}')


def test_a_foreign_envelope_without_version_and_with_unknown_fields_decodes() -> None:
    found = decode(GOLDEN["foreign_minimal"])
    assert (found.event_version, found.idempotency_key, found.domain_ref) == (1, "m-3", {})
    assert isinstance(found.payload, Inline | Claim)
    assert found.payload.sha256 == "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"


def changed(**changes: object) -> dict[str, Any]:
    document = json.loads(GOLDEN["claim"]) | changes
    return {name: value for name, value in document.items() if value is not ...}


@pytest.mark.parametrize(
    "document",
    [
        changed(messageId=...),
        changed(messageId=""),
        changed(messageId=7),
        changed(eventType="a/b"),
        changed(tenantId=".."),
        changed(eventVersion="1"),
        changed(eventVersion=1.5),
        changed(payloadRef=...),
        changed(inline={"contentType": "application/json", "body": "{}"}),
        changed(payloadRef={}),
        changed(payloadRef=changed()["payloadRef"] | {"contentLength": -1}),
        changed(payloadRef=changed()["payloadRef"] | {"sha256": "abc"}),
        changed(payloadRef=changed()["payloadRef"] | {"key": ""}),
    ],
)
def test_the_schema_and_the_decoder_reject_the_same_invalid_documents(
    document: dict[str, Any], validator: jsonschema.Draft202012Validator
) -> None:
    assert not validator.is_valid(document)
    with pytest.raises(InvalidEnvelope):
        decode(json.dumps(document))


@pytest.mark.parametrize("version", [0, 2])
def test_an_unknown_version_raises_unsupported_version(
    version: int, validator: jsonschema.Draft202012Validator
) -> None:
    document = changed(v=version)
    assert not validator.is_valid(document)
    with pytest.raises(UnsupportedVersion, match=str(version)):
        decode(json.dumps(document))


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=8,
)


# Regression test for aws-powertools/powertools-lambda-typescript#4411.
@given(st.text() | JSON.map(json.dumps) | st.dictionaries(st.sampled_from(list(changed())), JSON).map(json.dumps))
def test_decoding_any_body_succeeds_or_raises_an_envelope_error(body: str) -> None:
    try:
        decode(body)
    except (InvalidEnvelope, UnsupportedVersion) as error:
        str(error).encode()


# --- What the schema accepts, the decoder accepts; and the other way round --------------------------------------------

REFERENCE = SCHEMA["properties"]["payloadRef"]["properties"]
FIELDS = {name: one for name, one in SCHEMA["properties"].items() if name not in {"inline", "payloadRef"}} | REFERENCE
TEXT = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=5)
TIME = st.from_regex(
    r"[0-9]{4}-(0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])[Tt]([01][0-9]|2[0-3]):[0-5][0-9]:([0-5][0-9]|60)(\.[0-9]{1,12})?"
    r"([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])",
    fullmatch=True,
)
"""Timestamps of RFC 3339: what ``"format": "date-time"`` means."""


def with_field(name: str, value: object) -> dict[str, Any]:
    """An envelope with another value in one field, or in one of its claim's."""
    return (
        changed(payloadRef=changed()["payloadRef"] | {name: value}) if name in REFERENCE else changed(**{name: value})
    )


def accepted(schema: dict[str, Any]) -> st.SearchStrategy[Any]:
    """Values that the schema of a field accepts, the odd ones included."""
    match schema:
        case {"const": value}:
            return st.sampled_from([value, float(value)])
        case {"minimum": least, "maximum": most}:
            return st.integers(least, most) | st.integers(0, 2**53).map(float)
        case {"additionalProperties": _}:
            return st.dictionaries(TEXT, TEXT | st.integers(-(2**53), 2**53) | st.integers(0, 9).map(float))
        case {"pattern": pattern}:
            return st.from_regex(pattern.replace("$", r"\Z"))
        case {"format": _}:
            return TIME
    return TEXT | TEXT.map(lambda text: text[0] * schema["maxLength"])


@given(st.one_of([st.tuples(st.just(name), accepted(schema)) for name, schema in FIELDS.items()]))
def test_every_document_that_matches_the_schema_can_be_decoded(field: tuple[str, Any]) -> None:
    name, value = field
    document = with_field(name, value)
    jsonschema.Draft202012Validator(SCHEMA).validate(document)
    found = decode(json.dumps(document))
    assert name != "domainRef" or found.domain_ref == value
    encode(found)


@given(st.sampled_from(list(FIELDS)), JSON | st.text(min_size=100).map(lambda text: text * 9))
def test_every_document_that_can_be_decoded_matches_the_schema(name: str, value: object) -> None:
    document = with_field(name, value)
    try:
        decode(json.dumps(document))
    except InvalidEnvelope, UnsupportedVersion:
        return
    if name != "domainRef" and value is not None:  # there, the decoder is more lenient
        jsonschema.Draft202012Validator(SCHEMA).validate(document)


@pytest.mark.parametrize(
    "text, moment",
    [
        ("2026-07-06t10:15:30z", datetime(2026, 7, 6, 10, 15, 30, tzinfo=UTC)),
        ("2026-12-31T23:59:60Z", datetime(2026, 12, 31, 23, 59, 59, tzinfo=UTC)),
        ("2026-12-31T15:59:60.5-08:00", datetime(2026, 12, 31, 23, 59, 59, 500_000, tzinfo=UTC)),
        ("0001-01-01T00:00:00Z", None),
        ("0001-01-01T00:00:00+05:00", None),
        ("9999-12-31T23:59:59-05:00", None),
    ],
)
def test_timestamp_formats_from_other_languages_are_parsed(text: str, moment: datetime | None) -> None:
    found = decode(json.dumps(changed(occurredAt=text, publishedAt=text)))
    assert found.occurred_at == found.published_at == moment
    encode(found)


@given(st.sampled_from(list(changed())), JSON)
def test_decoding_with_any_one_field_replaced_succeeds_or_raises_an_envelope_error(name: str, value: object) -> None:
    try:
        decode(json.dumps(changed(**{name: value})))
    except (InvalidEnvelope, UnsupportedVersion) as error:
        str(error).encode()
