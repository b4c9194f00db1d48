"""Parses PostgreSQL URLs. A URL can contain a password, so error messages never quote it."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from psycopg.conninfo import conninfo_to_dict

from claim_check.errors import InvalidSetting
from claim_check.sql import Connection

_OUR_SCHEME: Final = re.compile(r"^postgres(?:ql)?(?:\+\w+)?://", re.IGNORECASE)
"""Matches a PostgreSQL scheme, including SQLAlchemy's form with a driver name."""

_ANY_SCHEME: Final = re.compile(r"(?:jdbc:)?[\w+.-]+://")
_KEYWORDS: Final = re.compile(r"\w+\s*=")
"""Matches the start of a libpq keyword/value string, such as ``host=... dbname=...``."""

_UNKNOWN_OPTION: Final = re.compile(r'invalid URI query parameter: "(\w+)"')
_EXAMPLE_FIX: Final = "Fix: write postgresql://user@host:5432/name"
_MALFORMED: Final = "database: the URL is malformed. Fix: write % as %25, [ as %5B, a space as %20, and so on"


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseUrl:
    """A parsed URL: libpq's options, and our own two, which `claim_check.sql.connecting.database` describes."""

    options: dict[str, Any]
    auth: str | None
    default_dbname: str | None


def parse_url(url: str) -> DatabaseUrl:
    address = _with_libpq_scheme(url.strip())
    address, auth = _take_option(address, "auth")
    address, default_dbname = _take_option(address, "default_dbname")
    if auth not in {None, "iam", "dsql"} and not str(auth).startswith("arn:"):
        raise InvalidSetting(f"database: auth={auth}: must be iam, dsql, or the ARN of a secret")
    options = _libpq_options(address)
    if auth in {"iam", "dsql"} and not {"user", "host"} <= options.keys():
        raise InvalidSetting(f"database: auth={auth}: needs a user and a host. {_EXAMPLE_FIX}")
    return DatabaseUrl(options=options, auth=auth, default_dbname=default_dbname)


def _with_libpq_scheme(url: str) -> str:
    if _OUR_SCHEME.match(url) or _KEYWORDS.match(url):
        return _OUR_SCHEME.sub("postgresql://", url)
    if scheme := _ANY_SCHEME.match(url):
        raise InvalidSetting(f"database: {scheme[0]}: the scheme must be postgresql://. {_EXAMPLE_FIX}")
    raise InvalidSetting(f"database: the URL must begin with postgresql://. {_EXAMPLE_FIX}")


def _take_option(url: str, name: str) -> tuple[str, str | None]:
    """Remove an option that libpq doesn't recognize from a URL. Return the new URL and the option's value."""
    option = re.compile(rf"(?<=[?&]){name}=([^&]*)&?")
    match = option.search(url)
    return option.sub("", url), unquote(match[1]) if match else None


def _libpq_options(url: str) -> dict[str, Any]:
    try:
        authority = urlsplit(url).netloc
    except ValueError:
        raise InvalidSetting(_MALFORMED) from None
    has_stray_at = not url.count("@") == authority.count("@") <= 1
    if has_stray_at and "://" in url:  # part of the password would be parsed as the host
        raise InvalidSetting("database: the URL has a special character. Fix: write @ as %40, / as %2F, and so on")
    try:
        return conninfo_to_dict(url)
    except UnicodeError:  # such as %ef, which is valid for libpq, but isn't UTF-8
        raise InvalidSetting(_MALFORMED) from None
    except Connection.ProgrammingError as error:
        if unknown := _UNKNOWN_OPTION.search(str(error)):
            text = f"database: {unknown[1]}: is not a libpq option. Fix: correct it, or remove it from the URL"
            raise InvalidSetting(text) from None
        raise InvalidSetting(_MALFORMED) from None
