"""Test your code without AWS, on in-memory pipelines that run the real producer, consumer, and inbox logic.

::

    from claim_check.testing import run

    result = run(handle, b"%PDF-1.7", tenant_id="acme")
    assert result.rows("documents") == [{"pk": "acme#event-1", "pages": 1}]
    assert run(handle, b"").dead_lettered == "EmptyDocument"

Use `run_batch` for several events, `run_uploads` for the files of ``load_from``, `run_ingest` for the changes of an
``S3Ingest``, `run_exported` for a message exported from a dead-letter queue, and `InMemoryOutbox` for code that stages
events, and to deliver those to several handlers. They're built on the same fakes as the library's own tests
(`claim_check.testing.queue` and its siblings).
"""

from claim_check.testing.exports import run_exported
from claim_check.testing.objects import InMemoryObjects
from claim_check.testing.outbox import InMemoryOutbox
from claim_check.testing.results import Result
from claim_check.testing.runs import run, run_batch, run_ingest
from claim_check.testing.uploads import run_uploads

__all__ = [
    "InMemoryObjects",
    "InMemoryOutbox",
    "Result",
    "run",
    "run_batch",
    "run_exported",
    "run_ingest",
    "run_uploads",
]
