"""How a dropped file's inbox row is recognized, including one from before ``once_per`` was set."""

from dataclasses import replace

import pytest

from claim_check.drops.file_rows import (
    History,
    KnownFile,
    adopt,
    as_upload,
    event_to_adopt,
    history_of,
    needs_adoption,
    read_files,
    row_key,
    with_id,
)
from claim_check.inbox.rows import NEVER, REPLACING, replaced_key
from claim_check.messages.dropped_files import claim_of, event_of
from claim_check.messages.envelope import PINNED_FINGERPRINT
from tests.support.drop_world import DROPS, locations
from tests.support.harness import CONSUMER, Fakes
from tests.support.inbox_rows import row_of


def notified(version="v2", etag="e2"):
    claim = claim_of(bucket=DROPS, key="acme/a.csv", version_id=version, etag=etag, size=9)
    return event_of(claim, locations("name"), dropped_at=None, published_at=None)


NAME = notified()
UPLOAD = as_upload(NAME)
LINKED = with_id(NAME, UPLOAD.message_id)
LINKED_TO_OLDER = with_id(NAME, as_upload(notified("v1", "e1")).message_id)


def row_for(event, state="COMPLETED", **changes):
    return row_of(state, **{"key": row_key(CONSUMER, event), "fingerprint": event.fingerprint, "ttl": NEVER} | changes)


def known(event, state="COMPLETED", **changes):
    return KnownFile(event, row_for(event, state, **changes))


@pytest.mark.parametrize(
    "file, has_committed",
    [
        (KnownFile(NAME, None), False),
        (known(NAME), True),
        (known(NAME, payload_bytes=0), False),
        (known(NAME, "FAILED"), False),
        (known(NAME, "FAILED", fingerprint="f@1/5"), True),
    ],
    ids=["no row", "completed", "placeholder", "failed", "partial"],
)
def test_a_file_has_committed_data_only_after_a_full_or_partial_load(file, has_committed):
    assert file.has_committed == has_committed


def test_dlq_replace_markers_are_looked_up_only_when_a_file_differs_from_its_inbox_row():
    assert not KnownFile(NAME, None).has_other_content
    assert KnownFile(NAME, None).replacement_records() == known(NAME).replacement_records() == []
    by_name, by_upload = known(NAME, fingerprint="other"), known(LINKED, fingerprint="other")
    assert by_name.replacement_records() == [replaced_key(by_name.row.key, NAME.fingerprint)]
    assert by_upload.replacement_records() == [
        replaced_key(by_upload.row.key, fingerprint) for fingerprint in (NAME.fingerprint, PINNED_FINGERPRINT)
    ]


LINK = row_for(NAME, owner=REPLACING, message_id=LINKED_TO_OLDER.message_id)
REPLACED_UPLOAD = row_for(UPLOAD, fingerprint="of the replacement")


@pytest.mark.parametrize(
    "stored, event, index",
    [
        ([], NAME, None),
        ([row_for(NAME)], NAME, 0),
        ([LINK, row_for(LINKED_TO_OLDER)], LINKED_TO_OLDER, 1),
        ([row_for(NAME), row_for(UPLOAD)], UPLOAD, 1),
        ([REPLACED_UPLOAD], LINKED, 0),
        ([row_for(NAME), REPLACED_UPLOAD], NAME, 0),
    ],
    ids=["none", "name", "link", "upload", "replaced upload", "name before replaced upload"],
)
def test_finding_the_inbox_row_of_an_uploaded_file_takes_at_most_two_reads(stored, event, index):
    reads = []

    def read(keys):
        reads.append(keys)
        return {row.key: row for row in stored if row.key in keys}

    assert read_files(CONSUMER, [NAME], read) == [(event, None if index is None else stored[index])]
    assert len(reads) == (2 if LINK in stored else 1)


@pytest.mark.parametrize(
    "file, history",
    [
        (KnownFile(NAME, None), History.UNKNOWN),
        (known(NAME), History.SETTLED),
        (known(NAME, payload_bytes=0), History.SETTLED),
        (known(NAME, "FAILED", fingerprint="f@1/5"), History.SETTLED),
        (known(NAME, "FAILED"), History.NOTHING_COMMITTED),
        (known(NAME, ttl=1), History.SAME_ID),
        (known(LINKED, "FAILED"), History.SETTLED),
        (KnownFile(LINKED, None), History.SETTLED),
        (known(LINKED, ttl=1), History.HALF_ADOPTED),
        (known(LINKED, fingerprint=PINNED_FINGERPRINT), History.HALF_ADOPTED),
        (known(LINKED_TO_OLDER, fingerprint=PINNED_FINGERPRINT), History.SETTLED),
    ],
)
def test_the_inbox_row_of_a_file_determines_its_adoption_state(file, history):
    assert history_of(file, NAME) is history


FILE = known(LINKED, ttl=1)
SAME = known(UPLOAD, ttl=1)
ANOTHER = known(LINKED_TO_OLDER, ttl=1)
FAILED = known(LINKED_TO_OLDER, "FAILED")


@pytest.mark.parametrize(
    "history, found, adopted",
    [
        (History.SETTLED, ANOTHER, None),
        (History.UNKNOWN, None, None),
        (History.UNKNOWN, FAILED, FAILED),
        (History.NOTHING_COMMITTED, None, None),
        (History.NOTHING_COMMITTED, FAILED, None),
        (History.NOTHING_COMMITTED, ANOTHER, ANOTHER),
        (History.SAME_ID, None, FILE),
        (History.HALF_ADOPTED, None, FILE),
        (History.HALF_ADOPTED, SAME, SAME),
        (History.HALF_ADOPTED, ANOTHER, FILE),
    ],
)
def test_the_upload_history_of_a_file_determines_whether_an_earlier_event_is_reused(history, found, adopted):
    assert event_to_adopt(history, FILE, found) == adopted


@pytest.mark.parametrize(
    "event, before, after",
    [
        (LINKED, PINNED_FINGERPRINT, NAME.fingerprint),
        (LINKED, "of the replacement", "of the replacement"),
        (LINKED_TO_OLDER, PINNED_FINGERPRINT, PINNED_FINGERPRINT),
    ],
    ids=["this upload", "replaced", "content unknown"],
)
def test_adopt_adds_the_etag_to_an_older_inbox_row_only_if_the_row_is_for_the_same_upload(event, before, after):
    world = Fakes()
    earlier = known(event, fingerprint=before, ttl=1)
    world.table.rows[earlier.row.key] = earlier.row
    adopt(world.inbox(), CONSUMER, earlier, event=NAME)
    adopted = world.table.rows[earlier.row.key]
    assert adopted == replace(earlier.row, fingerprint=after, ttl=NEVER)
    assert not needs_adoption(KnownFile(event, adopted))
