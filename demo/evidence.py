"""The fan-out scenario, which sends each of several sample files to four pipelines and an HTTPS endpoint."""

import json
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, ClassVar, Final

from claim_check import Event
from claim_check.aws.session import Clients
from claim_check.aws.wiring import producer
from claim_check.dynamodb.client import from_dynamodb
from claim_check.errors import PublishError
from claim_check.runtime import Runtime
from claim_check.settings import ProducerSettings, WebhookSettings
from claim_check.spec.limits import MIB
from claim_check.webhooks.endpoints import Endpoint
from claim_check.webhooks.table import DynamoDbEndpoints
from claim_check_examples.evidence import EVIDENCE_FILED, TEST_VIRUS, evidence_key
from claim_check_ops.local import EmbeddedAws
from demo import sample_files
from demo.deployment import outputs_with, variables_of
from demo.direct_uploads import OUTPUT, DirectUploads, declaration
from demo.https_server import HttpsServer, https_server
from demo.scenario import TENANT, Row, Scenario, Step

EVIDENCE_TABLE: Final = "EvidenceTableName"
"""The stack output that names the evidence table. It also identifies the stack."""


@dataclass(frozen=True, slots=True)
class File:
    """A sample file, and the expected results of scanning it for viruses and extracting its words."""

    path: Path
    content_type: str
    infected: bool = False
    words: tuple[str, ...] | None = None


class Evidence(Scenario):
    """Sends three sample files to the ``Evidence`` example stack, and checks each subscriber's results."""

    title: ClassVar[str] = "Evidence"
    about: ClassVar[str] = "A file is stored once, and reaches four pipelines and an HTTPS endpoint through a topic."
    columns: ClassVar[tuple[str, ...]] = ("file", "sent by", "type", "infected", "words of its text", ">webhooks")

    def __init__(self, aws: EmbeddedAws, outputs: Iterable[Mapping[str, str]]) -> None:
        super().__init__()
        self._aws, self._outputs = aws, outputs_with(outputs, EVIDENCE_TABLE)
        self._uploads = DirectUploads(aws, self._outputs[OUTPUT])
        self._sent: dict[str, tuple[str, File]] = {}
        self._received: list[tuple[str, dict[str, str], bytes]] = []

    def phases(self) -> Iterator[Sequence[Step]]:
        """Publish a PDF with the library, and upload an infected file and a large one directly to S3."""
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            pdf = sample_files.write_pdf(folder / "pdf", text="Seen by two witnesses")
            infected, video = folder / "infected", sample_files.write_binary(folder / "video", size=20 * MIB)
            infected.write_bytes(b"A" * MIB + TEST_VIRUS)
            with https_server(folder) as (server, certificate):
                self._received = server.requests
                self._add_endpoint(server, certificate)
                yield [
                    (
                        "statement",
                        partial(self._publish, File(pdf, "application/pdf", words=("seen", "two", "witnesses"))),
                    ),
                    ("letter", partial(self._upload, "letter", File(infected, "text/plain", infected=True))),
                    ("video", partial(self._upload, "video", File(video, "video/mp4"))),
                ]

    def _add_endpoint(self, server: HttpsServer, certificate: Path) -> None:
        """Register the server as a webhook endpoint. Let the function trust its certificate and connect to loopback."""
        function = self._outputs["WebhookFunctionName"]
        variables = variables_of(self._aws, function)
        table = WebhookSettings.from_environment(variables).table
        DynamoDbEndpoints(self._aws.dynamodb, table).add(
            Endpoint(key=TENANT, endpoint_id=self.run_id, url=server.url("evidence"), event_types=())
        )
        variables |= {"SSL_CERT_FILE": str(certificate), WebhookSettings.variable("allow_private"): "true"}
        self._aws.lambda_.update_function_configuration(FunctionName=function, Environment={"Variables": variables})

    def _publish(self, file: File) -> None:
        settings = ProducerSettings.from_environment(json.loads(self._outputs["EvidencePublisher"]))
        event = Event(
            EVIDENCE_FILED,
            tenant_id=TENANT,
            message_id=self._id("statement"),
            payload=file.path,
            content_type=file.content_type,
            domain_ref={"caseId": self.run_id},
        )
        producer(settings, clients=Clients(self._aws.session), runtime=Runtime()).publish(event)
        self._sent["statement"] = "back end", file

    def _upload(self, name: str, file: File) -> None:
        content = file.path.read_bytes()
        declared = declaration(
            content,
            tenant_id=TENANT,
            event_type=EVIDENCE_FILED,
            message_id=self._id(name),
            content_type=file.content_type,
        )
        declared["domainRef"] = {"caseId": self.run_id}
        status, granted = self._uploads.call("/uploads", declared)
        if status == HTTPStatus.CREATED:
            self._uploads.put(granted["upload"], content)
            status, granted = self._uploads.call("/events", declared)
        if status != HTTPStatus.OK:
            raise PublishError(f"{name}: not accepted: {granted.get('detail')}")
        self._sent[name] = "direct upload", file

    def look(self) -> list[Row]:
        """Return one result row for each sample file that was sent.

        The results come from the DynamoDB items that the pipelines wrote, and from the requests that the demo's webhook
        server received.
        """
        return [self._outcome(name, way, file) for name, (way, file) in self._sent.items()]

    def _outcome(self, name: str, way: str, file: File) -> Row:
        found = self._aws.dynamodb.query(
            TableName=self._outputs[EVIDENCE_TABLE],
            KeyConditionExpression="pk = :pk",
            ExpressionAttributeValues={":pk": {"S": evidence_key(TENANT, self._id(name))}},
        )
        rows: dict[str, Any] = {row["sk"]: row for row in map(from_dynamodb, found["Items"])}
        sha256 = rows.get("file", {}).get("sha256")
        webhooks = {headers["webhook-id"] for _, headers, body in self._received if str(sha256).encode() in body}
        words = rows["words"]["words"] if "words" in rows else None
        values = (
            way,
            rows.get("file", {}).get("contentType"),
            rows.get("scan", {}).get("infected"),
            words,
            len(webhooks),
        )
        expected = (way, file.content_type, file.infected, file.words and list(file.words), 1)
        problems = () if values == expected else (f"expected: {expected}",)
        return Row(name, (*values[:3], ", ".join(words or ()), values[4]), problems, settled=not problems)

    def _id(self, name: str) -> str:
        return f"{self.run_id}-{name}"
