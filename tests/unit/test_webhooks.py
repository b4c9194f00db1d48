"""Webhooks: the schedule, the circuit breaker, signatures, and requests to endpoints that misbehave."""

from __future__ import annotations

import heapq
import itertools
import json
import math
import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Event
from typing import Any, get_args

import pytest

from claim_check.consume.batch import Consumer
from claim_check.envelope import Claim
from claim_check.errors import ErrorCode, InvalidSetting
from claim_check.event import DOMAIN_REF_MAX_BYTES
from claim_check.limits import WEBHOOK_DELAYS
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.producer import Producer
from claim_check.testing.faults import Crash, When
from claim_check.webhooks import Webhooks, https, signature, signing_secrets
from claim_check.webhooks.endpoints import OPEN_SECONDS, Endpoint
from claim_check.webhooks.https import Answer
from claim_check.wire_format import ENDPOINT, STORED
from demo.https_server import HttpsServer
from tests.fakes.webhooks import InMemoryEndpoints
from tests.harness import BUCKET, TENANT, World
from tests.https_server import https_server

ATTEMPTS = 1 + len(WEBHOOK_DELAYS)


class Deliveries:
    """A pipeline of webhooks, and a record of the requests by endpoint."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, endpoints: InMemoryEndpoints) -> None:
        """Answer all requests with 204, until `answers` says otherwise."""
        self.world, self.endpoints = World(), endpoints
        self.requests: list[tuple[float, str, dict[str, Any], dict[str, str]]] = []
        self.answers: Callable[[str], Answer] = lambda _: Answer("204", 204)
        runtime = self.world.clock.runtime(telemetry=self.world.telemetry)
        writer = PayloadWriter(self.world.objects, bucket=BUCKET, before_send_seconds=3600, runtime=runtime)
        producer = Producer(
            writer, self.world.queue, queue_url=self.world.queue_url, runtime=runtime, inline_limit=2**18
        )
        self.handler = Webhooks(
            endpoints=endpoints,
            producer=producer,
            bucket=BUCKET,
            secrets=lambda: "new old",
            link_to=lambda claim: f"https://s3/{claim.content_length}",
            runtime=runtime,
        )
        monkeypatch.setattr("claim_check.webhooks.handler.post", self._post)

    def _post(self, url: str, body: bytes, headers: dict[str, str], **_: object) -> Answer:
        self.requests.append((self.world.clock.now(), url, json.loads(body), headers))
        (endpoint,) = (one for one in self.endpoints.rows.values() if one.url == url)
        signed = headers["webhook-id"], int(headers["webhook-timestamp"]), body
        assert headers["webhook-signature"].split() == [
            signature(secret, *signed) for name in ("new", "old") for secret in signing_secrets(name, endpoint)
        ]
        return self.answers(url)

    def settle(self, *, rounds: int = 400) -> None:
        """Deliver until the queue is empty."""
        self.world.settle(self.consumer, rounds=rounds)

    def consumer(self) -> Consumer:
        """A new process."""
        return self.world.consumer(
            lambda message, _: self.handler.handle(message), max_attempts=ATTEMPTS, access="none"
        )


def test_an_event_reaches_each_endpoint_that_wants_it(monkeypatch: pytest.MonkeyPatch) -> None:
    endpoints = InMemoryEndpoints("https://a", "https://b", "https://c")
    endpoints.rows["e-2"] = replace(endpoints.rows["e-2"], event_types=("Other",))
    deliveries = Deliveries(monkeypatch, endpoints)
    deliveries.world.send(deliveries.world.envelope(b'{"total": 7}', inline=True))
    large = deliveries.world.send()
    deliveries.settle()
    assert sorted((url, body["type"]) for _, url, body, _ in deliveries.requests) == [
        ("https://a", "DocumentUploaded"),
        ("https://a", "DocumentUploaded"),
        ("https://b", "DocumentUploaded"),
        ("https://b", "DocumentUploaded"),
    ]
    assert len({headers["webhook-id"] for *_, headers in deliveries.requests}) == 4
    assert deliveries.world.telemetry.counts["SelfTriggered"] == 2, "the events, but not their deliveries"
    bodies = [body for _, _, body, _ in deliveries.requests]
    assert [body["data"] for body in bodies if "data" in body] == [{"total": 7}] * 2
    assert all(body["domainRef"] == {"documentId": "doc-789"} for body in bodies)
    claim = large.envelope.payload
    assert isinstance(claim, Claim)
    assert next(body["payload"] for body in bodies if "payload" in body) == {
        "url": f"https://s3/{claim.content_length}",
        "contentType": claim.content_type,
        "contentLength": claim.content_length,
        "sha256": claim.sha256,
    }


def test_attempts_follow_the_published_schedule_and_end_in_the_dlq_with_all_answers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://dead", breaks=False))
    deliveries.answers = lambda _: Answer("503" if len(deliveries.requests) % 2 else "timeout", 503)
    deliveries.world.send()
    deliveries.settle()
    times = [moment for moment, *_ in deliveries.requests]
    assert len(times) == ATTEMPTS == 51
    for gap, planned in zip([b - a for a, b in itertools.pairwise(times)], WEBHOOK_DELAYS, strict=True):
        assert planned <= gap <= planned + 1.5  # SQS counts whole seconds
    assert 37 * 60 < times[-1] - times[0] < 40 * 60
    ((_, code),) = deliveries.world.dead_lettered()
    assert code == ErrorCode.ENDPOINT_FAILED
    (row,) = [row for row in deliveries.world.table.rows.values() if row.state == "DEAD_LETTERED"]
    assert str(row.last_message).endswith("503, timeout, 503")


def test_a_breaker_that_opens_costs_time_but_no_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://dead"))
    deliveries.answers = lambda _: Answer("503", 503)
    deliveries.world.send()
    deliveries.settle()
    times = [moment for moment, *_ in deliveries.requests]
    gaps = [b - a for a, b in itertools.pairwise(times)]
    assert len(times) == ATTEMPTS
    assert all(max(planned, OPEN_SECONDS) <= gap for gap, planned in zip(gaps[4:], WEBHOOK_DELAYS[4:], strict=True))
    assert 42 * 60 < times[-1] - times[0] < 46 * 60


def test_endpoints_receive_a_link_if_their_message_has_no_room_for_the_payload(monkeypatch: pytest.MonkeyPatch) -> None:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints(*(f"https://e{number}" for number in range(12))))
    deliveries.world.send(deliveries.world.envelope(b'"' + b"x" * (2**18 - 700) + b'"', inline=True))
    deliveries.settle()
    assert len({url for _, url, *_ in deliveries.requests}) == len(deliveries.requests) == 12
    assert all("url" in body["payload"] for _, _, body, _ in deliveries.requests)


def test_an_event_with_the_largest_domain_references_is_delivered(monkeypatch: pytest.MonkeyPatch) -> None:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints())
    deliveries.endpoints.add(Endpoint(key=TENANT, endpoint_id="e" * 128, url="https://a"))
    largest = {"a": "x" * (DOMAIN_REF_MAX_BYTES - len('{"a":""}'))}
    deliveries.world.send(replace(deliveries.world.envelope(), domain_ref=largest))
    deliveries.settle()
    assert [body["domainRef"] for _, _, body, _ in deliveries.requests] == [largest]


def test_an_endpoint_that_was_removed_receives_nothing_that_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://gone"))
    deliveries.world.send()
    deliveries.world.deliver(deliveries.consumer())
    assert len(deliveries.world.queued()) == 1
    deliveries.endpoints.rows.clear()
    deliveries.settle()
    assert (deliveries.requests, deliveries.world.dead_lettered()) == ([], [])


@pytest.mark.parametrize("retry_after, gap", [(120.0, 120), (10**9, 1800)])
def test_an_endpoint_can_ask_for_more_time(monkeypatch: pytest.MonkeyPatch, retry_after: float, gap: int) -> None:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://busy"))
    deliveries.answers = lambda _: (
        Answer("429", 429, retry_after) if len(deliveries.requests) == 1 else Answer("2", 200)
    )
    deliveries.world.send()
    deliveries.settle()
    first, second = (moment for moment, *_ in deliveries.requests)
    assert gap <= second - first <= gap + 1.5


def test_what_an_endpoint_refuses_is_not_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://strict"))
    deliveries.answers = lambda _: Answer("410", 410)
    deliveries.world.send()
    deliveries.settle()
    assert len(deliveries.requests) == 1
    assert [code for _, code in deliveries.world.dead_lettered()] == [ErrorCode.ENDPOINT_REFUSED]


def test_the_signature_is_the_one_of_the_specification() -> None:
    """An example of standardwebhooks.com."""
    signed = signature(
        "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
        "msg_p5jXN8AQM9LWM0D4loKWxJek",
        1614265330,
        b'{"test": 2432232314}',
    )
    assert signed == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


def test_an_endpoint_cannot_sign_for_another() -> None:
    endpoints = [Endpoint(key=key, endpoint_id=name, url="https://a") for key in ("a", "b") for name in ("c", "d")]
    assert len({secret for one in endpoints for secret in signing_secrets("new old", one)}) == 8


def test_a_link_leads_to_payloads_of_the_tenant_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who may send to the queue may not have the payloads of others delivered."""
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://a"))
    claim = deliveries.world.envelope().payload
    assert isinstance(claim, Claim)
    forged = replace(claim, key=claim.key.replace(f"/{TENANT}/", "/another/"))
    envelope = deliveries.world.envelope(forged.to_json().encode(), inline=True)
    deliveries.world.send(replace(envelope, domain_ref={ENDPOINT: "e-0", STORED: 1}))
    deliveries.settle()
    assert deliveries.requests == []
    assert [code for _, code in deliveries.world.dead_lettered()] == [ErrorCode.UNTRUSTED_REFERENCE]


@pytest.mark.parametrize(
    "url", ["http://a", "https://", "https://a:65536", "https://a:0", "https://a/b c", "https://u:p@a", "a"]
)
def test_an_endpoint_needs_an_https_address(url: str) -> None:
    with pytest.raises(InvalidSetting, match="https://"):
        Endpoint(key=TENANT, endpoint_id="e", url=url)


def test_a_dead_endpoint_is_left_alone_and_no_message_loses_attempts_by_waiting(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://dead", "https://alive"))
    down = deliveries.world.clock.now() + 1800
    deliveries.answers = lambda url: (
        Answer("503", 503) if url == "https://dead" and deliveries.world.clock.now() < down else Answer("204", 204)
    )
    for _ in range(10):
        deliveries.world.send()
    began = deliveries.world.clock.now()
    deliveries.settle(rounds=2000)
    tried = [moment for moment, url, *_ in deliveries.requests if url == "https://dead" and moment < down]
    assert len([moment for moment in tried if moment > began + 60]) <= 1800 / OPEN_SECONDS
    assert max(moment for moment, url, *_ in deliveries.requests if url == "https://alive") < began + 5
    assert deliveries.world.dead_lettered() == []
    assert len({headers["webhook-id"] for _, url, _, headers in deliveries.requests if url == "https://dead"}) == 10


class SimulatedLambda:
    """Ten functions that take up to ten messages each, and are free again when all of these have ended."""

    def __init__(self, *, hangs_at: float) -> None:
        """Send five events a second to two endpoints, of which one stops answering."""
        self.endpoints, self.hangs_at, self.free = InMemoryEndpoints("https://works", "https://hangs"), hangs_at, 10
        self.agenda: list[tuple[float, int, Callable[[], object]]] = []
        self.waiting: list[tuple[float, str]] = []
        self.latencies: list[float] = []
        self.now, self._order = 0.0, itertools.count()
        for number in range(300):
            for name in self.endpoints.rows:
                self.at(number / 5, partial(self.send, number / 5, name))

    def at(self, moment: float, action: Callable[[], object]) -> float:
        """Do something later; returns when."""
        heapq.heappush(self.agenda, (moment, next(self._order), action))
        return moment

    def send(self, sent: float, name: str) -> None:
        """Make a message visible."""
        self.waiting.append((sent, name))
        self.invoke()

    def invoke(self, *, freed: int = 0) -> None:
        """Start a function if one is free."""
        self.free += freed
        if self.free and self.waiting:
            self.free -= 1
            batch, self.waiting = self.waiting[:10], self.waiting[10:]
            self.at(max(self.deliver(*one) for one in batch), partial(self.invoke, freed=1))

    def deliver(self, sent: float, name: str) -> float:
        """Deliver as `Webhooks` does; returns when the message has ended."""
        endpoint, table = self.endpoints.rows[name], self.endpoints
        if pause := table.pause(endpoint, now=self.now):
            self.at(self.now + pause, partial(self.send, sent, name))
            return self.now
        hangs = endpoint.url == "https://hangs" and self.now >= self.hangs_at
        end = self.now + (https.TIMEOUT_SECONDS if hangs else 0.1)
        answer = Answer(https.TIMEOUT) if hangs else Answer("204", 204)
        self.at(end, partial(table.record, endpoint, answer, now=end))
        if hangs:
            self.at(self.now + https.SLOW_SECONDS, partial(table.mark_slow, endpoint))
            self.at(end, partial(self.send, sent, name))
        elif endpoint.url == "https://works":
            self.latencies.append(end - sent)
        return end

    def p99(self) -> float:
        """The 99th percentile of the time until the endpoint that works has an event."""
        while self.agenda and len(self.latencies) < 300:
            self.now, _, action = heapq.heappop(self.agenda)
            action()
        return sorted(self.latencies)[296]


@pytest.mark.parametrize("hangs_at", [0.0, 20.0])
def test_an_endpoint_that_never_answers_does_not_delay_another(hangs_at: float) -> None:
    assert SimulatedLambda(hangs_at=hangs_at).p99() <= 1.2 * SimulatedLambda(hangs_at=math.inf).p99()


@pytest.mark.parametrize("when", get_args(When))
def test_a_process_that_dies_at_any_call_leaves_no_endpoint_out(monkeypatch: pytest.MonkeyPatch, when: When) -> None:
    for index in itertools.count():
        deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://a", "https://b"))
        deliveries.world.send()
        deliveries.world.faults.crash_at(index, when)
        died = False
        try:
            deliveries.settle()
        except Crash:
            died = True
            deliveries.settle()
        received = {(url, headers["webhook-id"]) for _, url, _, headers in deliveries.requests}
        assert sorted(url for url, _ in received) == ["https://a", "https://b"], f"call {index}"
        assert deliveries.world.dead_lettered() == []
        if not died:
            break
    assert index == 7, "three gates and commits, and one call that sends the messages for both endpoints"


# --- Requests to a real server --------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[HttpsServer, Path]]:
    """The server, and the certificate that clients must trust."""
    with https_server(tmp_path_factory.mktemp("tls")) as found:
        yield found


def trust(monkeypatch: pytest.MonkeyPatch, certificate: Path) -> None:
    """Trust this certificate only."""
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    https._tls.cache_clear()


def post(
    url: str, body: bytes = b"{}", *, allow_private: bool = False, on_slow: Callable[[], object] = lambda: None
) -> Answer:
    """As `https.post`."""
    return https.post(url, body, {}, allow_private=allow_private, now=time.time(), on_slow=on_slow)


def request(
    server: HttpsServer,
    path: str,
    *,
    host: str = "localhost",
    body: bytes = b"{}",
    allow_private: bool = True,
    on_slow: Callable[[], object] = lambda: None,
) -> Answer:
    """One request."""
    url = f"https://{host}:{server.server_port}/{path}"
    return post(url, body, allow_private=allow_private, on_slow=on_slow)


@pytest.mark.parametrize(
    "path, answer, accepted, is_final",
    [
        ("204", Answer("204", 204, 2.0), True, False),
        ("503", Answer("503", 503, 2.0), False, False),
        ("429", Answer("429", 429, 2.0), False, False),
        ("302", Answer("302", 302, 2.0), False, True),
        ("404", Answer("404", 404, 2.0), False, True),
        ("reset", Answer("RemoteDisconnected"), False, False),
        ("slow", Answer("timeout"), False, False),
        ("drip", Answer("timeout"), False, False),
    ],
)
def test_each_answer_is_understood(
    server: tuple[HttpsServer, Path],
    monkeypatch: pytest.MonkeyPatch,
    path: str,
    answer: Answer,
    *,
    accepted: bool,
    is_final: bool,
) -> None:
    trust(monkeypatch, server[1])
    hangs, slow = path in {"slow", "drip"}, Event()
    if hangs:
        monkeypatch.setattr(https, "SLOW_SECONDS", 0.1)
        monkeypatch.setattr(https, "TIMEOUT_SECONDS", 0.5)
    found = request(server[0], path, on_slow=slow.set)
    assert (found, found.accepted, found.is_final) == (answer, accepted, is_final)
    assert slow.is_set() or not hangs


def test_an_endpoint_can_refuse_an_event_before_it_has_read_it(
    server: tuple[HttpsServer, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    trust(monkeypatch, server[1])
    assert request(server[0], "early", body=bytes(2**22)).status == 413


def test_a_name_server_that_does_not_answer_is_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    answered = Event()
    monkeypatch.setattr(https, "SLOW_SECONDS", 0.1)
    monkeypatch.setattr(https, "TIMEOUT_SECONDS", 0.2)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [] if answered.wait(60) else None)
    assert post("https://x").text == "timeout"
    answered.set()


@pytest.mark.parametrize(
    "header, seconds",
    [
        ("17", 17.0),
        ("9" * 99, 999_999_999.0),
        ("Wed, 21 Oct 2015 07:28:00 GMT", 0.0),
        (f"Wed, 21 Oct {'9' * 99} 07:28:00 GMT", None),
        ("soon", None),
    ],
)
def test_no_header_of_an_endpoint_is_an_error(header: str, seconds: float | None) -> None:
    assert https._seconds(header, time.time()) == seconds


def test_a_certificate_must_be_valid(server: tuple[HttpsServer, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    https._tls.cache_clear()
    assert request(server[0], "204").text.startswith("certificate: ")
    trust(monkeypatch, server[1])
    assert request(server[0], "204", host="127.0.0.1").text.startswith("certificate: ")


PRIVATE = [
    "127.0.0.1",
    "10.0.0.8",
    "169.254.169.254",
    "224.0.0.1",
    "::1",
    "fd00:ec2::254",
    "fec0::1",
    "::ffff:169.254.169.254",
]
PRIVATE += ["64:ff9b::a9fe:a9fe", "64:ff9b:1::a9fe:a9fe", "2002:a9fe:a9fe::1", "::a9fe:a9fe"]


@pytest.mark.parametrize("address", PRIVATE)
def test_private_addresses_are_refused_before_a_connection(monkeypatch: pytest.MonkeyPatch, address: str) -> None:
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [(0, 0, 0, "", (address, 443))])
    monkeypatch.setattr(socket, "create_connection", lambda *_: pytest.fail("it connects"))
    found = post("https://looks.public")
    assert (found.text, found.is_final) == ("address is not public", True)


def test_a_name_can_have_addresses_that_do_not_answer(
    server: tuple[HttpsServer, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    trust(monkeypatch, server[1])
    found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, 0)) for address in ("127.0.0.9", "127.0.0.1")]

    def connect(address, _):
        if address != server[0].server_address:
            raise ConnectionRefusedError
        connection = socket.socket()
        connection.connect(address)
        return connection

    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    monkeypatch.setattr(socket, "create_connection", connect)
    assert request(server[0], "204").accepted


def test_the_name_is_looked_up_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """DNS rebinding: the second answer would be a private address."""
    answers = iter(["203.0.113.7", "127.0.0.1"])
    connected: list[str] = []

    def connect(address: tuple[str, int], *_: object) -> None:
        connected.append(address[0])
        raise ConnectionRefusedError

    monkeypatch.setattr("claim_check.webhooks.https._is_public", lambda one: one != "127.0.0.1")
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [(0, 0, 0, "", (next(answers), 443))])
    monkeypatch.setattr(socket, "create_connection", connect)
    assert post("https://x").text == "ConnectionRefusedError"
    assert connected == ["203.0.113.7"]
