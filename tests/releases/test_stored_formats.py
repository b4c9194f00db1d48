"""Each format of stored data keeps exactly one sample."""

import base64
import hashlib
import json
import uuid
import zlib
from collections import defaultdict
from pathlib import Path

import pytest

from tests.releases.stored_formats import drop_known_formats, format_of, samples_in


def write_sample(release, *, time=1_800_000_000, states=("FAILED", "COMPLETED"), copied="body", hash_name="sha256"):
    """Write a sample whose rows have random IDs, and return its path."""
    rows = []
    for state in states:
        message_id = str(uuid.uuid4())
        copy = zlib.compress(json.dumps({copied: message_id, "sentAt": time}).encode())
        key = hashlib.new(hash_name, f"message-{message_id}".encode()).hexdigest()[:32]
        rows.append({"pk": key, "id": message_id, "state": state, "message": f"c1{base64.b64encode(copy).decode()}"})
    path = release / "stored" / "inbox.json"
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps({"savedAt": time, "items": {"inbox": rows}}), encoding="utf-8")
    return path


def test_no_two_recorded_samples_have_the_same_format():
    by_format = defaultdict(list)
    for path in samples_in(Path(__file__).parent):
        by_format[format_of(path)].append(path)
    assert by_format
    assert [paths for paths in by_format.values() if len(paths) > 1] == []


def test_a_sample_that_differs_only_in_ids_times_and_row_order_is_dropped(tmp_path):
    first = write_sample(tmp_path / "0.1")
    (tmp_path / "0.2").mkdir()
    write_sample(tmp_path / "0.10", time=1_900_000_000, states=("COMPLETED", "FAILED"))
    drop_known_formats(tmp_path / "0.10")
    assert samples_in(tmp_path) == [first]


@pytest.mark.parametrize(
    "change",
    [{"states": ("FAILED", "DONE")}, {"time": 1_800_000_000_000}, {"copied": "text"}, {"hash_name": "sha512"}],
    ids=["value", "unit of time", "compressed copy", "key"],
)
def test_a_sample_in_a_new_format_is_kept(tmp_path, change):
    samples = [write_sample(tmp_path / "0.1"), write_sample(tmp_path / "0.2", **change)]
    drop_known_formats(tmp_path / "0.2")
    assert samples_in(tmp_path) == samples


@pytest.mark.parametrize(
    "old, new",
    [
        ("2027-01-01T10:00:00Z", "2027-01-01T10:00:00.123Z"),
        ("1800000000000", "01800000000000"),
        ("orders#3", "orders#03"),
    ],
)
def test_another_precision_or_padding_is_a_new_format(tmp_path, old, new):
    before = write_sample(tmp_path / "0.1", states=[old])
    after = write_sample(tmp_path / "0.2", states=[new])
    assert format_of(before) != format_of(after)
