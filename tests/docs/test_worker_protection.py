"""The example's task protection, against a stand-in for the ECS agent."""

import importlib
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from tests.support.pages import DOCS, EXAMPLES
from tests.support.waiting import wait_until

ON = {"ProtectionEnabled": True, "ExpiresInMinutes": 150}
OFF = {"ProtectionEnabled": False}
OK = b"HTTP/1.0 200 OK\r\n\r\n"


class Agent(BaseHTTPRequestHandler):
    def do_PUT(self):
        assert (self.path, self.headers["Content-Type"]) == ("/api/1/task-protection/v1/state", "application/json")
        state = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.before(state)
        self.server.states.append(state)
        self.wfile.write(self.server.response)


@pytest.fixture
def agent(monkeypatch):
    with ThreadingHTTPServer(("127.0.0.1", 0), Agent) as server:
        server.states = []
        server.response = OK + b'{"protection": {}}'
        server.before = lambda _: None
        monkeypatch.setenv("ECS_AGENT_URI", f"http://127.0.0.1:{server.server_port}/api/1")
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def protection(monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLES / "worker")
    return importlib.import_module("protection")


@pytest.fixture
def protected_at_once(protection, monkeypatch):
    monkeypatch.setattr(protection, "DELAY_SECONDS", 0)
    return protection.protected


def is_idle():
    return all(thread.name != "protection" for thread in threading.enumerate())


def wait_for_requests(agent, count):
    wait_until(lambda: len(agent.states) >= count, what=f"{count} requests")


def final_states(agent):
    wait_until(is_idle, what="the last request")
    return agent.states


@pytest.mark.usefixtures("protected_at_once")
def test_the_examples_handler_is_protected_until_it_ends_even_with_an_error(agent):
    def fail():
        wait_for_requests(agent, 1)
        assert agent.states == [ON]
        raise EOFError

    with pytest.raises(EOFError):
        importlib.import_module("scans").handle(SimpleNamespace(open=fail), None)
    assert final_states(agent) == [ON, OFF]


def test_a_short_job_makes_no_request(agent, protection):
    with protection.protected():
        pass
    assert final_states(agent) == []


def test_nothing_happens_outside_ecs(protected_at_once, monkeypatch):
    monkeypatch.delenv("ECS_AGENT_URI", raising=False)
    with protected_at_once():
        assert is_idle()


def test_requests_bypass_a_proxy(agent, protected_at_once, monkeypatch, caplog):
    monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{agent.server_port}")  # it rejects a proxy's absolute paths
    monkeypatch.setenv("no_proxy", "")
    with protected_at_once():
        wait_for_requests(agent, 1)
    assert (final_states(agent), caplog.messages) == ([ON, OFF], [])


@pytest.mark.parametrize(
    "response, reason",
    [
        (OK + b'{"failure": {"Reason": "DEPLOYMENT_BLOCKED"}}', "DEPLOYMENT_BLOCKED"),
        (b'HTTP/1.0 400 Bad Request\r\n\r\n{"error": {"Code": "AccessDeniedException"}}', "AccessDeniedException"),
        (b"HTTP/1.0 500 Internal Server Error\r\n\r\n", "500"),
        (OK + b"not JSON", "Expecting value"),
        (b"not HTTP", "not HTTP"),
        (b"", "closed connection"),
    ],
)
def test_a_refused_or_failed_request_is_only_logged(agent, protected_at_once, caplog, response, reason):
    agent.response = response
    with protected_at_once():
        wait_for_requests(agent, 1)
    assert final_states(agent) == [ON, OFF]
    assert [reason in message for message in caplog.messages] == [True, True]


def test_a_slow_release_does_not_cancel_the_next_jobs_protection(agent, protected_at_once):
    overtaken = threading.Event()
    with protected_at_once():
        wait_for_requests(agent, 1)
        agent.before = lambda state: overtaken.wait(1) if state == OFF else overtaken.set()
    with protected_at_once():
        wait_for_requests(agent, 3)
        assert agent.states == [ON, OFF, ON]
    assert final_states(agent) == [ON, OFF, ON, OFF]


def test_the_guide_has_the_examples_numbers(protection):
    guide = (DOCS / "guides" / "workers.md").read_text(encoding="utf-8")
    assert f" {protection.DELAY_SECONDS} seconds" in guide
    assert f" {protection.PROTECTED_MINUTES} minutes" in guide
