"""Faults for tests with real processes: kills, dropped connections, and database crashes."""

import os
import selectors
import signal
import socket
import socketserver
import struct
import threading
import time
from contextlib import suppress
from multiprocessing import get_context
from random import Random
from urllib.parse import urlsplit

import psycopg

from claim_check.errors import Unavailable
from tests.support.waiting import wait_until

PATIENCE_SECONDS = 1800.0
OTHERS = b"FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"

_CHUNK_BYTES = 256 * 1024
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


def start_process(function, *arguments):
    """Call a function in a new process. The modules that take long to import are imported once for all of them."""
    context = get_context("forkserver")
    context.set_forkserver_preload(["tests.support.fork_server", function.__module__])
    process = context.Process(target=function, args=arguments, daemon=True)
    process.start()
    return process


class Processes:
    """Processes that run until they are killed; each is then replaced."""

    def __init__(self, starts, *, seed):
        """Call each of the functions, which start a process."""
        self._starts = list(starts)
        self._running = [start() for start in self._starts]
        self._random = Random(seed)

    def kill_one(self):
        self.check_running()
        index = self._random.randrange(len(self._running))
        self._running[index].kill()
        self._running[index].join()
        self._running[index] = self._starts[index]()

    def check_running(self):
        """Check that no fault has made a process exit."""
        assert [process.exitcode for process in self._running] == [None] * len(self._running)

    def close(self):
        for process in self._running:
            process.kill()
            process.join()


class DatabaseFaults:
    """Injects faults into a database server."""

    def __init__(self, database):
        self._database = database

    def execute(self, statement):
        """Run a statement as soon as the server responds again, and return its rows."""

        def attempt():
            with suppress(Unavailable, psycopg.OperationalError):
                return [self._database.execute(statement)]
            return None

        return wait_until(attempt, what="the database", timeout=PATIENCE_SECONDS, interval=0.05)[0]

    def cut_a_connection(self):
        self.execute(b"SELECT pg_terminate_backend(pid) " + OTHERS + b" ORDER BY random() LIMIT 1")

    def crash(self):
        """PostgreSQL restarts when one of its processes is killed, and recovers what was committed."""
        for (pid,) in self.execute(b"SELECT pid " + OTHERS + b" LIMIT 1"):
            with suppress(ProcessLookupError):  # its client has just been killed
                os.kill(pid, signal.SIGKILL)

    def fail_over(self):
        """Make new connections read-only for a moment."""
        ((name,),) = self.execute(b"SELECT current_database()")
        for state in ("on", "off"):
            change = f"ALTER DATABASE {name} SET default_transaction_read_only = {state}"
            self.execute(f"BEGIN READ WRITE; {change}; COMMIT".encode())
            self.execute(b"SELECT pg_terminate_backend(pid) " + OTHERS)
            time.sleep(0.1)


class UnreliableNetwork(socketserver.ThreadingTCPServer):
    """A proxy on loopback that resets connections to the emulator: in a request, or after it has taken effect.

    Attributes:
        cuts: Number of connections that were cut.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, endpoint_url, *, cuts_one_in, seed):
        """Serve until closed, and drop connections at the given rate per chunk of data."""
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.cuts = 0
        self._endpoint = urlsplit(endpoint_url)
        self._cuts_one_in = cuts_one_in
        self._random = Random(seed)
        self._outage_ends = 0.0
        self._lock = threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def lose_answers(self):
        """Drop all responses for long enough that the SDK often runs out of retries."""
        self._outage_ends = time.monotonic() + 1.5

    def close(self):
        self.shutdown()
        self.server_close()

    def finish_request(self, request, _client_address):
        """Forward one connection until either side closes it, or it is cut."""
        address = self._endpoint.hostname, self._endpoint.port
        with suppress(OSError), socket.create_connection(address) as server, selectors.DefaultSelector() as selector:
            for source, target, kind in ((request, server, "request"), (server, request, "answer")):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                selector.register(source, selectors.EVENT_READ, (target, kind))
            while all(self._forward(ready.fileobj, *ready.data) for ready, _ in selector.select()):
                pass

    def shutdown_request(self, request):
        """Close at once: an orderly shutdown would precede the reset."""
        request.close()

    def _forward(self, source, target, kind):
        """Returns whether the connection continues."""
        data = source.recv(_CHUNK_BYTES)
        if not data:
            return False
        with self._lock:
            if kind == "answer" and time.monotonic() < self._outage_ends:
                passed = 0
            elif self._random.randrange(self._cuts_one_in) == 0:
                passed = self._random.randrange(len(data))
            else:
                passed = len(data)
            if passed < len(data):
                self.cuts += 1
        target.sendall(data[:passed])
        if passed < len(data):
            target.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        return passed == len(data)
