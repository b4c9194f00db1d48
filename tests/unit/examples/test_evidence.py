"""The handlers of the evidence example, tested as users test theirs."""

from pathlib import Path

import pytest

from claim_check import Event
from claim_check.testing import run
from claim_check_examples import evidence
from claim_check_examples.evidence import TEST_VIRUS, extract_text, index, register, scan
from claim_check_examples.file_facts import CHUNK_BYTES
from demo.sample_files import write_pdf


@pytest.fixture(autouse=True)
def table(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(evidence.EVIDENCE_TABLE, "evidence")


def test_a_file_is_registered_without_reading_it() -> None:
    reference = {"caseId": "c-1", "pk": "tenant-2#event-1", "sk": "scan"}  # clients choose the names
    result = run(register, b"abc", payload_access="none", domain_ref=reference)
    (row,), (write,) = result.rows("evidence"), result.writes
    assert write.condition == "attribute_not_exists(pk)", "evidence is never overwritten"
    assert (row["pk"], row["sk"], row["size"], row["domainRef"]) == ("tenant-1#event-1", "file", 3, reference)


@pytest.mark.parametrize("before", [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, 2 * CHUNK_BYTES - len(TEST_VIRUS) + 1])
def test_a_virus_is_found_wherever_it_is(before: int) -> None:
    (row,) = run(scan, b"-" * before + TEST_VIRUS + b"-" * CHUNK_BYTES).rows("evidence")
    assert row["infected"]
    (row,) = run(scan, b"-" * before + TEST_VIRUS[1:] + b"-" * CHUNK_BYTES).rows("evidence")
    assert not row["infected"]


def test_the_text_of_a_pdf_becomes_an_event_whose_words_are_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    published: list[Event] = []

    class Recorder:
        def publish(self, event: Event) -> None:
            published.append(event)

    monkeypatch.setattr(evidence, "_publisher", Recorder)
    pdf = write_pdf(tmp_path / "pdf", text="Two people saw two cars").read_bytes()
    assert run(extract_text, pdf, content_type="application/pdf", payload_access="file").dead_lettered is None
    assert run(extract_text, pdf, content_type="image/png", payload_access="file").dead_lettered is None
    assert (
        run(extract_text, b"%PDF", content_type="application/pdf", payload_access="file").dead_lettered
        == "UnreadableFile"
    )
    (event,) = published
    assert isinstance(event.payload, bytes)
    (row,) = run(index, event.payload, payload_access="memory", message_id=event.message_id).rows("evidence")
    assert row["words"] == ["cars", "people", "saw", "two"]
