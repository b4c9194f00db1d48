"""Files to send, and a queue in memory that receives them."""

from collections.abc import Sequence

from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.sender import Published, Unpublished
from claim_check.testing.clock import ManualClock
from claim_check.testing.faults import Faults
from claim_check.testing.objects import InMemoryObjects
from claim_check.testing.queue import InMemoryQueues
from claim_check_ops.operations.send import File, Sent, send_files
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.producers import make_producer

STANDARD = "https://sqs/0/documents"
FIFO = "https://sqs/0/documents.fifo"
BUCKET = "bucket"


class SenderOnFakes:
    def __init__(self, queue_url: str = STANDARD) -> None:
        clock, self.faults = ManualClock(), Faults()
        self.objects, self.queue = InMemoryObjects(clock, self.faults), InMemoryQueues(clock, self.faults)
        store = PayloadWriter(
            self.objects, bucket=BUCKET, before_send_seconds=3600, runtime=clock.runtime(), parallel_parts=1
        )
        self.url = queue_url
        self.producer = make_producer(
            store,
            self.queue,
            queue_url=queue_url,
            runtime=clock.runtime(telemetry=RecordedTelemetry()),
            parallel=1,
        )
        self.sent: list[Sent] = []

    def send(self, files: Sequence[File]) -> list[Published | Unpublished]:
        for sent in send_files(self.producer, files):
            self.sent.append(sent)
        return [sent.result for sent in self.sent]
