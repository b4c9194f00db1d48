"""Turns a response that didn't come from AWS, such as a proxy's HTML page, into an error that callers handle.

Without this check, botocore mishandles such a response in two ways. Its parser may raise an arbitrary exception, such
as `KeyError`. Or, if the HTTP status is 200, botocore may report success with an empty result.
"""

from __future__ import annotations

import json
import re
from http import HTTPStatus
from typing import Any, Final

from botocore.exceptions import HTTPClientError
from botocore.parsers import ResponseParserFactory

from claim_check.errors import InvalidSetting

_WEB_PAGE: Final = re.compile(
    rb"(\xef\xbb\xbf)?\s*(<\?xml[^>]*>\s*)?(<!--.*?-->\s*)*+<(!doctype\s+html|html|head|body|title|h1|div|p)\b",
    re.IGNORECASE | re.DOTALL,
)


class UnreadableResponse(HTTPClientError):
    """The response couldn't be parsed, but the request may have taken effect.

    The error doesn't quote the response body, which can contain payloads.
    """

    fmt = "The response (HTTP {status}) is incomplete, or does not come from an AWS service"


class CheckedParsers(ResponseParserFactory):
    """A replacement for a botocore session's ``response_parser_factory`` component."""

    def create_parser(self, protocol_name: str) -> Any:
        """Return a parser that raises `UnreadableResponse` for truncated or non-AWS responses."""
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
