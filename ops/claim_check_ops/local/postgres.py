"""Runs a temporary PostgreSQL server as a child process, and deletes its files when it stops."""

import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final, Self
from urllib.parse import parse_qs, urlsplit

from claim_check_ops.local.embedded_aws import EmbeddedAws
from claim_check_ops.local.installation import EmbeddedAwsError
from claim_check_ops.local.postgres_programs import new_server_folder, programs_folder, server_user

SECRET: Final = "local-postgres"  # noqa: S105 - the name of a secret, not its value
"""The name of the secret that holds the database credentials."""

CONTEXT: Final = {"claim-check:database-secret": SECRET}
"""The CDK context that makes every `PostgresStore` use the local database."""

_LOOPBACK: Final = "127.0.0.1"

# The launcher stops the server when its stdin pipe closes, so the server stops even if the parent is killed.
_LAUNCHER: Final = r"""
import os, shutil, subprocess, sys
programs, folder, user, address, port = sys.argv[1:]
data = os.path.join(folder, "data")

def run(program, *arguments):
    command = [os.path.join(programs, program), "--pgdata", data, *arguments]
    subprocess.run(command, user=user or None, cwd=folder, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)

run("initdb", "--auth=trust", "--encoding=utf8", "--username=postgres", "--no-sync")
with open(os.path.join(data, "postgresql.conf"), "a") as settings:
    settings.write(f"listen_addresses = '{address}'\nport = {port}\nunix_socket_directories = '{folder}'\n")
    settings.write("timezone = 'UTC'\n")  # as on RDS, and in the emulator's functions
log = os.path.join(data, "log")
try:
    run("pg_ctl", "start", "--wait", "--log", log)
except subprocess.CalledProcessError:
    sys.exit(open(log, errors="replace").read())
try:
    os.write(sys.stdout.fileno(), b"started\n")
    sys.stdin.read()
finally:
    run("pg_ctl", "stop", "--wait", "--mode=immediate")
    shutil.rmtree(folder)
"""


def _free_port() -> int:
    with socket.create_server((_LOOPBACK, 0)) as listener:
        return int(listener.getsockname()[1])


class EmbeddedPostgres:
    """A temporary PostgreSQL server on a Unix socket. As a context manager, it stops the server on exit.

    Attributes:
        url: The connection URL.
        tcp_url: The URL for connecting over TCP, or None if the server has only its Unix socket.
    """

    def __init__(self, *, tcp: bool = False) -> None:
        """Start the server.

        Args:
            tcp: Whether to also listen on a free loopback port, where any local user can log in without a password.

        Raises:
            EmbeddedAwsError: PostgreSQL couldn't be installed or started.
        """
        programs = programs_folder()
        user = server_user()
        self._folder = new_server_folder()
        number = _free_port() if tcp else 5432
        arguments = [str(programs), str(self._folder), user or "", _LOOPBACK if tcp else "", str(number)]
        log = self._folder / "launcher.log"
        with log.open("wb") as errors:
            self._process = subprocess.Popen(  # noqa: S603 - trusted command
                [sys.executable, "-I", "-c", _LAUNCHER, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                start_new_session=True,
                text=True,
            )
        assert self._process.stdout is not None  # noqa: S101 - narrows the type
        port = "" if os.environ.get("PGPORT", "5432") == str(number) else f"port={number}&"  # part of the socket's name
        self.url: Final = f"postgresql://postgres:@/postgres?{port}host={self._folder}"
        self.tcp_url: Final = f"postgresql://postgres:@/postgres?port={number}&host={_LOOPBACK}" if tcp else None
        if not self._process.stdout.readline():
            text = log.read_text(encoding="utf-8", errors="replace")[-4000:]
            self.stop()
            raise EmbeddedAwsError(f"The local PostgreSQL did not start. End of its log:\n{text}")

    def stop(self) -> None:
        """Stop the server, and delete its files. It's safe to call this twice."""
        self._process.communicate()
        shutil.rmtree(self._folder, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


@contextmanager
def local_database(aws: EmbeddedAws) -> Iterator[str]:
    """Run a PostgreSQL server with the library's tables until the block ends. This also clears ``PGHOSTADDR``.

    Args:
        aws: The emulator whose Secrets Manager stores the credentials, in the format that RDS uses.

    Returns:
        The database's URL.

    Raises:
        EmbeddedAwsError: PostgreSQL couldn't be installed or started.
    """
    from claim_check.sql import connecting as postgres  # slow to import, and only needed with --postgres
    from claim_check.sql.migrations import migrate

    os.environ.pop("PGHOSTADDR", None)  # it would redirect connections to a tunnel
    with EmbeddedPostgres() as server:
        with closing(postgres.database(server.url)) as made:
            migrate(made)
        parts = urlsplit(server.url)
        credentials = {
            "engine": "postgres",
            "host": parse_qs(parts.query)["host"][0],
            "port": 5432,
            "dbname": parts.path.strip("/"),
            "username": parts.username,
            "password": "test",
        }
        aws.client("secretsmanager").create_secret(Name=SECRET, SecretString=json.dumps(credentials))
        yield server.url
