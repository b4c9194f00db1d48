"""The local PostgreSQL starts even if its user, who isn't root, can't enter the temporary folder."""

import tempfile

import psycopg

from claim_check_ops.local.postgres import EmbeddedPostgres


def test_the_server_starts_with_a_private_temporary_folder(monkeypatch):
    with tempfile.TemporaryDirectory() as private:
        monkeypatch.setattr(tempfile, "tempdir", private)
        with EmbeddedPostgres() as server, psycopg.connect(server.url) as connection:
            assert connection.execute("SELECT 1").fetchone() == (1,)
