"""The handlers of the evidence example, tested as users test theirs."""

import io
import tracemalloc
from pathlib import Path
from types import SimpleNamespace

import pytest
from pypdf import PdfWriter

from claim_check.spec.limits import MIB
from claim_check.testing import run
from claim_check_examples import evidence
from claim_check_examples.evidence import CHUNK_BYTES, TEST_VIRUS, extract_text, index, register, scan
from claim_check_examples.words import CHUNK_CHARACTERS, MAX_CHARACTERS
from tests.support.demo_code import write_pdf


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
def test_scan_finds_the_virus_signature_at_any_offset(before: int) -> None:
    (row,) = run(scan, b"-" * before + TEST_VIRUS + b"-" * CHUNK_BYTES).rows("evidence")
    assert row["infected"]
    (row,) = run(scan, b"-" * before + TEST_VIRUS[1:] + b"-" * CHUNK_BYTES).rows("evidence")
    assert not row["infected"]


@pytest.fixture
def published(monkeypatch):
    events = []
    monkeypatch.setattr(evidence, "_publisher", lambda: SimpleNamespace(publish=events.append))
    return events


@pytest.fixture
def pdf(tmp_path):
    return write_pdf(tmp_path / "pdf", text="Two people saw two cars")


def encrypted(pdf, password):
    writer = PdfWriter(clone_from=pdf)
    writer.encrypt(password, owner_password="owner", algorithm="AES-128")
    content = io.BytesIO()
    writer.write(content)
    return content.getvalue()


def indexed(text):
    result = run(index, text.encode())
    assert result.error is None
    return [word for row in result.rows("evidence") for word in row["words"]]


@pytest.mark.parametrize("content_type", ["application/pdf", "Application/PDF; charset=binary"])
def test_pdf_text_is_published_as_an_event_and_indexed(published, pdf, content_type):
    assert run(extract_text, pdf, content_type=content_type).dead_lettered is None
    (event,) = published
    (row,) = run(index, event.payload, message_id=event.message_id).rows("evidence")
    assert (row["sk"], row["words"]) == ("words", ["cars", "people", "saw", "two"])


def test_extracted_text_has_its_documents_idempotency_key(published, pdf):
    run(extract_text, pdf, content_type="application/pdf", message_id="doc-1", idempotency_key="case-7/scan")
    assert [(event.message_id, event.idempotency_key) for event in published] == [("doc-1", "case-7/scan")]


def test_no_text_is_published_for_a_file_that_is_not_a_pdf(published, pdf):
    assert run(extract_text, pdf, content_type="image/png").dead_lettered is None
    assert published == []


def test_an_encrypted_pdf_that_opens_without_a_password_is_read(published, pdf):
    run(extract_text, encrypted(pdf, ""), content_type="application/pdf")
    assert [event.payload for event in published] == [b"Two people saw two cars"]
    lock = Path(evidence.__file__).with_name("requirements.lock").read_text(encoding="utf-8")
    assert "\ncryptography==" in lock, "pypdf needs it for AES, also in the function"


def test_a_pdf_that_cannot_be_read_is_dead_lettered_with_the_cause(pdf):
    for content, cause in [(b"%PDF", "damaged"), (encrypted(pdf, "secret"), "needs a password")]:
        result = run(extract_text, content, content_type="application/pdf")
        assert (result.attempts, result.dead_lettered) == (1, "UnreadableFile")
        assert cause in str(result.error)


@pytest.mark.parametrize(
    "text, words",
    [
        ("o\ufb03ce \ufb01le", ["file", "office"]),
        ("Cafe\u0301 CAFÉ", ["café"]),
        ("हिन्दी भाषा", ["भाषा", "हिन्दी"]),
        ("is it a", []),
    ],
    ids=["ligatures", "accents", "vowel signs", "short words"],
)
def test_words_are_normalized_before_they_are_indexed(text, words):
    assert indexed(text) == words


@pytest.mark.parametrize("before", range(CHUNK_CHARACTERS - 7, CHUNK_CHARACTERS + 1))
def test_a_word_that_spans_two_chunks_is_indexed_whole(before):
    assert indexed(" " * before + "cafe\u0301s tea") == ["cafés", "tea"]


def test_indexing_an_empty_text_writes_one_row_with_an_empty_word_list():
    assert [row["words"] for row in run(index, b"").rows("evidence")] == [[]]


@pytest.mark.slow
@pytest.mark.parametrize("start", ["w", "\U00020000" * 200], ids=["short", "four bytes for each letter"])
def test_every_word_is_indexed_when_a_document_is_near_the_character_limit(start):
    words = [f"{start}{number:06d}" for number in range(MAX_CHARACTERS // (len(start) + 7))]
    assert indexed(" ".join(words)) == words


@pytest.mark.parametrize("separator", [" ", ""], ids=["many words", "one word"])
def test_a_text_with_too_many_words_is_dead_lettered(separator):
    result = run(index, separator.join(f"w{number:06d}" for number in range(150_000)).encode())
    assert (result.attempts, result.dead_lettered, result.writes) == (1, "TooManyWords", [])


@pytest.mark.slow
def test_a_long_text_is_not_held_in_memory():
    peaks = []

    def measured(message, tx):
        tracemalloc.start()
        try:
            index(message, tx)
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()

    (row,) = run(measured, b"responsibilities,acknowledgements," * 250_000).rows("evidence")  # 8 MiB in one line
    assert row["words"] == ["acknowledgements", "responsibilities"]
    assert peaks[0] < 4 * MIB
