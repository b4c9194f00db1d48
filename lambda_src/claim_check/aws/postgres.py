"""Connections to PostgreSQL databases of AWS: the credentials of each come from Secrets Manager or from IAM."""

from __future__ import annotations

import json
import re
from functools import lru_cache, partial
from typing import Any, Final
from urllib.parse import unquote, urlsplit

import boto3
from botocore.exceptions import BotoCoreError, ClientError
from botocore.httpsession import get_cert_path

from claim_check.aws.failures import code_of
from claim_check.aws.session import make_client
from claim_check.errors import InvalidSetting
from claim_check.sql import Connection, Database

_OPTIONS: Final[dict[str, Any]] = {
    "autocommit": True,
    "application_name": "claim-check",
    "connect_timeout": 5,
    "keepalives_idle": 30,
    "tcp_user_timeout": 10_000,  # milliseconds: the host of before a failover does not even refuse
}
_FIX: Final = (
    "Fix: check address, security groups, and credentials. Outside the VPC of the database, open a tunnel to its port, "
    "and set PGHOSTADDR=127.0.0.1"
)
_FIXES: Final = {
    "password authentication failed": "Fix: write the current password to the secret of the database",
    "too many c": "Fix: end connections that are not used, or decrease max_concurrency",
    "remaining connection slots": "Fix: end connections that are not used, or decrease max_concurrency",
}
"""By a part of the server's answer."""

_AUTH: Final = re.compile(r"(?<=[?&])auth=([^&]*)&?")
_FROM_SECRET: Final = {"user": "username", "password": "password", "host": "host", "port": "port", "dbname": "dbname"}


@lru_cache
def database(url: str) -> Database:
    """The database of a URL, whose connections the process shares.

    Args:
        url: ``postgresql://user@host:5432/name?sslmode=require``. Without a password in it, ``auth`` says where the
            credentials come from: the ARN of a secret of RDS, ``iam`` for a token of RDS or RDS Proxy, or ``dsql`` for
            one of Aurora DSQL.

    Raises:
        InvalidSetting: ``auth`` is something else, or the URL is malformed.
    """
    from psycopg.conninfo import conninfo_to_dict  # noqa: PLC0415 - `claim_check.sql` reports that it is not installed

    found, address = _AUTH.search(url), _AUTH.sub("", url)
    auth = unquote(found[1]) if found else None
    if auth not in {None, "iam", "dsql"} and not str(auth).startswith("arn:"):
        raise InvalidSetting(f"database: auth={auth}: must be iam, dsql, or the ARN of a secret")
    if not address.count("@") == urlsplit(address).netloc.count("@") <= 1:  # a part of a password would be the host
        raise InvalidSetting("database: the URL has a special character. Fix: write @ as %40, / as %2F, and so on")
    try:
        given = conninfo_to_dict(address)
    except Connection.ProgrammingError:  # its text can contain the password
        raise InvalidSetting("database: the URL is malformed. Fix: write % as %25, and use options of libpq") from None
    if auth in {"iam", "dsql"} and not {"user", "host"} <= given.keys():
        raise InvalidSetting(f"database: auth={auth}: needs a user and a host. Fix: postgresql://user@host/...")
    return Database(partial(_connect, given, auth), dsql=auth == "dsql")


def _connect(given: dict[str, Any], auth: str | None) -> Connection:
    """Open a connection; credentials are read anew each time, so that a rotation needs no restart."""
    try:
        return Connection.connect(**{**_OPTIONS, **given, **_credentials(given, auth)})
    except Connection.OperationalError as error:
        reason = str(error).partition("\n")[0]
    except (ClientError, BotoCoreError) as error:
        reason = f"no credentials: {code_of(error)}"
    except (KeyError, ValueError):  # a text without names, or bytes
        reason = "the secret is not JSON as RDS writes it, with username and password"
    fix = next((fix for part, fix in _FIXES.items() if part in reason), _FIX)
    raise Connection.OperationalError(f"{reason}. {fix}")


def _credentials(given: dict[str, Any], auth: str | None) -> dict[str, Any]:
    if auth is None:
        return {}
    session = boto3.Session()
    if auth == "iam":
        client = make_client(session, "rds")
        return {"password": client.generate_db_auth_token(given["host"], given.get("port", 5432), given["user"])}
    if auth == "dsql":
        client = make_client(session, "dsql")
        admin = given["user"] == "admin"
        generate = client.generate_db_connect_admin_auth_token if admin else client.generate_db_connect_auth_token
        # Its address is public, so the token must not reach anyone else. Amazon's certificates are among boto3's.
        verified = {"sslmode": "verify-full", "sslrootcert": get_cert_path(verify=True)}
        return {"password": generate(given["host"], session.region_name), **verified}
    secret = json.loads(make_client(session, "secretsmanager").get_secret_value(SecretId=auth)["SecretString"])
    return {name: secret[key] for name, key in _FROM_SECRET.items() if key in secret and name not in given}
