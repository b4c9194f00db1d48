"""What the library changes in botocore's clients, where botocore has no setting. `claim_check.aws.session` applies it.

Lambda can update botocore without a deployment, so each use of a private attribute allows for its absence.
"""

import json
import re
import threading
from functools import cache, partial
from http import HTTPStatus
from typing import Any, Final

from botocore import awsrequest
from botocore.exceptions import HTTPClientError
from botocore.parsers import ResponseParserFactory
from urllib3 import PoolManager

from claim_check.errors import InvalidSetting
from claim_check.per_process import PerProcess

# --- Responses that don't come from AWS ------------------------------------------------------------------------------

_WEB_PAGE: Final = re.compile(
    rb"(\xef\xbb\xbf)?\s*(<\?xml[^>]*>\s*)?(<!--.*?-->\s*)*+<(!doctype\s+html|html|head|body|title|h1|div|p)\b",
    re.IGNORECASE | re.DOTALL,
)


class UnreadableResponse(HTTPClientError):
    """The response couldn't be parsed, but the request may have taken effect. Its body may hold payloads."""

    fmt = "The response (HTTP {status}) is incomplete, or does not come from an AWS service"


class CheckedParsers(ResponseParserFactory):
    """Replaces a session's ``response_parser_factory``, so that a proxy's HTML page is an error that callers handle.

    botocore's own parser may raise any exception for it, such as `KeyError`, or report success with an empty result.
    """

    def create_parser(self, protocol_name: str) -> Any:
        return _CheckedParser(super().create_parser(protocol_name), is_json=protocol_name.endswith("json"))


def check_responses(client: Any) -> None:
    """Give `CheckedParsers` to a new client from a caller's session, without changing that session."""
    endpoint: Any = getattr(client, "_endpoint", None)
    if not hasattr(endpoint, "_response_parser_factory"):
        raise InvalidSetting(
            "boto3_session: the responses to its clients cannot be checked with this version of botocore. "
            "Fix: upgrade claim-check-sqs, or leave out the session and set AWS_PROFILE"
        )
    endpoint._response_parser_factory = CheckedParsers()  # noqa: SLF001 - only a session has a public setting for it


class _CheckedParser:
    def __init__(self, parser: Any, *, is_json: bool) -> None:
        self._parser = parser
        self._is_json = is_json

    def parse(self, response: dict[str, Any], shape: object) -> dict[str, Any]:
        status = response["status_code"]
        try:
            parsed: dict[str, Any] = self._parser.parse(response, shape)
            is_empty = parsed.keys() <= {"ResponseMetadata"}
        except Exception:  # noqa: BLE001 - the parsers have no common exception class
            raise UnreadableResponse(status=status) from None
        if status < HTTPStatus.MULTIPLE_CHOICES and self._is_foreign(response["body"], is_empty=is_empty):
            raise UnreadableResponse(status=status)
        return parsed

    def _is_foreign(self, body: object, *, is_empty: bool) -> bool:
        if not isinstance(body, bytes) or not body.strip():
            return False
        if not self._is_json:  # even if the result isn't empty, because a web page can have an ETag header too
            return _WEB_PAGE.match(body) is not None
        if not is_empty:
            return False
        try:
            json.loads(body)
        except ValueError:
            return True
        return False


# --- Uploads that stall ----------------------------------------------------------------------------------------------


def set_send_timeout(client: Any, seconds: float) -> None:
    """Let a new client's requests stall for up to ``seconds`` while sending, when urllib3 applies the connect timeout.

    Raising that timeout is no substitute, because it applies to each of a host's addresses in turn. If S3 couldn't be
    reached, the function would time out first, and the outage would use up the message's attempts.
    """
    http_session = getattr(getattr(client, "_endpoint", None), "http_session", None)
    pools = getattr(http_session, "_pool_classes_by_scheme", {})
    for scheme, name in (("http", "AWSHTTPConnectionPool"), ("https", "AWSHTTPSConnectionPool")):
        if hasattr(awsrequest, name):
            pools[scheme] = _patient(getattr(awsrequest, name), seconds)


@cache
def _patient(pool: Any, seconds: float) -> Any:
    if pool.ConnectionCls.__module__.startswith("vcr."):
        return pool  # vcrpy's class opens no socket, and a subclass of it would outlive its cassette

    class Connection(pool.ConnectionCls):  # type: ignore[misc]
        def request(self, *arguments: object, **options: object) -> None:
            if self.sock is None:
                self.connect()
            self.timeout = seconds  # the pool sets the connect timeout again before each request
            self.sock.settimeout(seconds)
            super().request(*arguments, **options)

    return type(pool.__name__, (pool,), {"ConnectionCls": Connection})


# --- Forked processes ------------------------------------------------------------------------------------------------


def connect_per_process(client: Any) -> None:
    """Make a new client open separate connections in each process that uses it. It keeps its event hooks.

    Two processes that share a connection read each other's responses, so a rejected message can look accepted.
    """
    set_aside = PerProcess(partial(_set_connections_aside, client))

    def before_send(**_: object) -> None:
        set_aside.get()

    client.meta.events.register("before-send", before_send)


def _set_connections_aside(client: Any) -> list[object]:
    """Give a client empty connection pools. Return the old ones unclosed, as closing could block on a parent's lock."""
    try:
        http_session = client._endpoint.http_session  # noqa: SLF001 - botocore has no public way to replace them
        managers = [http_session._manager, *http_session._proxy_managers.values()]  # noqa: SLF001 - no public API
        inherited = [manager.pools for manager in managers]
    except AttributeError:
        client.close()
        return []
    for manager in managers:
        manager.pools = PoolManager().pools
    return inherited


def refresh_per_process(credentials: object) -> None:
    """Let a forked process refresh credentials, even if a parent thread held the refresh lock during the fork.

    The first call for a set of credentials must happen before any other thread uses them.
    """
    lock_type = type(threading.Lock())  # the lock's name is private
    attributes = getattr(credentials, "__dict__", {})
    for name, value in list(attributes.items()):
        if isinstance(value, lock_type):
            attributes[name] = _RefreshLock()


class _RefreshLock:
    """Replaces botocore's lock for refreshing credentials, so that a child never waits for one that its parent held."""

    def __init__(self) -> None:
        self._lock = PerProcess(threading.Lock)

    def __getattr__(self, name: str) -> object:
        return getattr(self._lock.get(), name)

    def __enter__(self) -> None:
        self._lock.get().acquire()

    def __exit__(self, *_: object) -> None:
        self._lock.get().release()


# --- boto3's default session -----------------------------------------------------------------------------------------

_FOUND_CREDENTIALS: Final = frozenset(
    {"env", "shared-credentials-file", "config-file", "custom-process", "sso", "login"}
    | {"assume-role-with-web-identity", "container-role", "iam-role"}
)
"""The sources in which boto3 finds credentials by itself. ``assume-role`` is left out, because programs use it too."""


def only_mirrors_environment(session: Any) -> bool:
    """Return whether a session has nothing but the credentials that the environment once had.

    Any ``boto3.client()`` call creates such a default session. It isn't a choice, and the environment may have changed.
    """
    core = session._session  # noqa: SLF001 - boto3 doesn't say which values were passed to it
    method = getattr(core._credentials, "method", None)  # noqa: SLF001 - the public method would resolve them
    return method in _FOUND_CREDENTIALS and not core.instance_variables()
