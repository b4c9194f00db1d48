"""Sends one HTTPS request to an untrusted URL, using only the public IP addresses of its host.

The request is made with urllib3 1.26 or 2, whichever is installed with boto3. This module adds an IP address check, a
deadline for the whole request, and support for interim (1xx) responses.
"""

import errno
import http.client
import ipaddress
import socket
import ssl
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import cache
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlsplit

from urllib3 import HTTPSConnectionPool, exceptions
from urllib3.connection import HTTPSConnection
from urllib3.util.ssl_ import is_ipaddress
from urllib3.util.ssl_match_hostname import CertificateError

from claim_check.errors import Unavailable, retry_after_seconds

TIMEOUT_SECONDS: Final = 10.0
"""The time limit for the whole request, from the DNS lookup to the end of the response headers."""

SLOW_SECONDS: Final = 1.0
"""After this long without a response, the endpoint is marked as timing out until the response arrives."""

TIMEOUT: Final = "timeout"
NOT_PUBLIC: Final = "address is not public"

_NO_RESOURCES: Final = frozenset({errno.EBUSY, errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
"""The error numbers that mean this process is out of resources, which isn't the endpoint's fault."""

_INVALID_SOCKET_OPTIONS: Final[list[tuple[int, int, int | bytes]]] = [(socket.SOL_SOCKET, -1, 0)]
"""urllib3 applies these only to a socket that it creates itself, which then fails before it connects anywhere."""

_GLOBAL_UNICAST: Final = ipaddress.IPv6Network("2000::/3")
"""The IPv6 global unicast range. Many addresses outside it translate to IPv4 addresses, including private ones."""

_NO_ROUTE: Final = frozenset({errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.ENETUNREACH})
"""What an IPv6 address raises in a function without IPv6. It mustn't hide another address's timeout or refusal."""


@dataclass(frozen=True, slots=True)
class Answer:
    """An endpoint's response. ``text`` is its status, or why there was none. ``retry_after`` is in seconds."""

    text: str
    status: int | None = None
    retry_after: float | None = None

    @property
    def accepted(self) -> bool:
        return self.status is not None and self.status // 100 == 2  # noqa: PLR2004 - 2xx

    @property
    def is_final(self) -> bool:
        """Whether a retry is pointless: after a redirect, a 4xx status other than 429, or a non-public address."""
        if self.status is None:
            return self.text == NOT_PUBLIC
        return self.status // 100 in {3, 4} and self.status != HTTPStatus.TOO_MANY_REQUESTS


def post(
    url: str, body: bytes, headers: Mapping[str, str], *, allow_private: bool, now: float, on_slow: Callable[[], object]
) -> Answer:
    """POST a body, and call ``on_slow`` after `SLOW_SECONDS`. Only a fault of this process raises `Unavailable`."""
    request = _Request(url, allow_private=allow_private)
    # Only a thread can enforce the deadline: a DNS lookup can't be interrupted, and socket timeouts reset on each byte.
    thread = ThreadPoolExecutor(1, "request")
    try:
        answer = thread.submit(request.send, body, headers, now)
    except RuntimeError as error:
        raise Unavailable("the function cannot start a thread for the request") from error
    thread.shutdown(wait=False)
    try:
        if not wait([answer], SLOW_SECONDS).done:
            on_slow()
        return answer.result(TIMEOUT_SECONDS - SLOW_SECONDS)
    except TimeoutError:
        return Answer(TIMEOUT)
    finally:
        request.abort()


class _Request:
    """A request that another thread can abort."""

    def __init__(self, url: str, *, allow_private: bool) -> None:
        parts = urlsplit(url)
        self.target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        self._host = parts.hostname or ""
        self._port = parts.port or 443
        self._allow_private = allow_private
        self._lock = threading.Lock()
        self._aborted = False
        self._socket: socket.socket | None = None

    def send(self, body: bytes, headers: Mapping[str, str], now: float) -> Answer:
        headers = {"Content-Type": "application/json", "User-Agent": "claim-check", **headers}
        try:
            host = self._host.encode("idna").decode()
            tls = _tls(for_address=is_ipaddress(host))
            with _Pool(host, self._port, timeout=TIMEOUT_SECONDS, ssl_context=tls, owner=self) as pool:
                response = pool.urlopen(
                    "POST", "/", body=body, headers=headers, retries=False, redirect=False, preload_content=False
                )
                with closing(response):
                    retry_after = retry_after_seconds(response.headers.get("Retry-After"), now)
                    return Answer(str(response.status), response.status, retry_after)
        except ForbiddenAddress:
            return Answer(NOT_PUBLIC)
        except (exceptions.HTTPError, UnicodeError) as error:
            return _no_answer(error)

    def connect(self) -> socket.socket:
        opened = connect(self._host, self._port, allow_private=self._allow_private, timeout=TIMEOUT_SECONDS)
        opened.settimeout(TIMEOUT_SECONDS)
        with self._lock:
            self._socket = opened
            if self._aborted:
                opened.close()
                raise TimeoutError
            return opened.dup()  # TLS detaches the socket that it wraps, and abort() needs one

    def abort(self) -> None:
        with self._lock:
            self._aborted = True
            if self._socket is not None:
                with closing(self._socket), suppress(OSError):
                    self._socket.shutdown(socket.SHUT_RDWR)  # unlike close(), this interrupts a blocked read


class _FinalResponse(http.client.HTTPResponse):
    """Skips all interim responses, such as 103 Early Hints. Python skips only 100 Continue."""

    def begin(self) -> None:
        super().begin()
        while HTTPStatus.SWITCHING_PROTOCOLS < self.status < HTTPStatus.OK:
            self.headers = None  # type: ignore[assignment]  # otherwise begin() does nothing
            super().begin()
        del self.headers["Content-Length"]  # the body is not read, so an invalid length must not hide the status


class _Connection(HTTPSConnection):
    """A connection that gets its socket and its request target from a `_Request`."""

    response_class = _FinalResponse

    def __init__(self, *, owner: _Request, **options: Any) -> None:
        super().__init__(**options)
        self._owner = owner
        self._is_checked = False
        self.socket_options = _INVALID_SOCKET_OPTIONS

    def _new_conn(self) -> socket.socket:
        self._is_checked = True
        return self._owner.connect()

    def connect(self) -> None:
        """Connect, and fail if urllib3 bypassed the address check, which relies on its private `_new_conn`."""
        try:
            super().connect()
        finally:
            if not self._is_checked:
                raise Unavailable(
                    "this version of urllib3 bypassed the check for a public address, so the request was not sent. "
                    "Fix: upgrade claim-check-sqs, or pin an earlier urllib3 in the function's requirements"
                )

    def putrequest(self, method: str, url: str, *arguments: Any, **options: Any) -> None:  # noqa: ARG002 - urllib3 defines the signature
        """Send the request line with the real path and query in place of ``url``.

        The path and query can contain a token, so they're hidden from urllib3's pool, which would log and re-encode
        them.
        """
        super().putrequest(method, self._owner.target, *arguments, **options)

    def request(self, *arguments: Any, **options: Any) -> None:
        """Send the request, allowing for an endpoint that responds and disconnects before it has read the body."""
        with suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            super().request(*arguments, **options)


class _Pool(HTTPSConnectionPool):
    ConnectionCls = _Connection


@cache
def _tls(*, for_address: bool) -> ssl.SSLContext:
    """Trust the system's certificates, or those in ``SSL_CERT_FILE``. This is cached, because they load slowly."""
    context = ssl.create_default_context()
    context.check_hostname = not for_address  # urllib3 checks IP addresses itself; 1.26 doesn't pass them to TLS
    return context


def _no_answer(error: Exception) -> Answer:
    """Describe a failed request. Raise `Unavailable` if it's this process that ran out of a resource."""
    cause = next((argument for argument in error.args if isinstance(argument, Exception)), error)
    if isinstance(cause, ssl.SSLCertVerificationError):
        return Answer(f"certificate: {cause.verify_message}")
    if isinstance(cause, CertificateError):
        return Answer("certificate: not valid for this address")
    if isinstance(cause, TimeoutError | exceptions.TimeoutError):
        return Answer(TIMEOUT)
    local_errors = {socket.EAI_MEMORY} if isinstance(cause, socket.gaierror) else _NO_RESOURCES
    if isinstance(cause, OSError) and cause.errno in local_errors:
        raise Unavailable(f"the function has no resources for the request: {cause.strerror}") from cause
    return Answer(type(cause).__name__)


class ForbiddenAddress(Exception):
    """The host name has no public IP address."""


def connect(host: str, port: int, *, allow_private: bool, timeout: float) -> socket.socket:
    """Connect to an allowed address, or raise `ForbiddenAddress`. Resolving only once prevents DNS rebinding."""
    addresses = [str(address[0]) for *_, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
    allowed = [address for address in addresses if allow_private or is_public(address)]
    failure: OSError | None = None
    for address in allowed:
        try:
            return socket.create_connection((address, port), timeout / len(allowed))
        except OSError as error:
            if failure is None or error.errno not in _NO_ROUTE:
                failure = error
    raise failure or ForbiddenAddress()


def is_public(address: str) -> bool:
    parsed = ipaddress.ip_address(address.partition("%")[0])
    parsed = getattr(parsed, "ipv4_mapped", None) or parsed
    if isinstance(parsed, ipaddress.IPv6Address):
        return parsed.is_global and parsed in _GLOBAL_UNICAST and parsed.sixtofour is None
    return parsed.is_global and not parsed.is_multicast
