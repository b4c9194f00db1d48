"""Backs up and restores a shop's database. As on AWS, a restore makes a new inbox and leaves the former one behind."""

import subprocess
import uuid
from contextlib import closing
from urllib.parse import urlsplit

from aws_cdk import aws_dynamodb as dynamodb

from claim_check import sql
from claim_check.sql import connecting as postgres
from claim_check_ops.local.postgres import programs_folder
from tests.support.simulation.shop import pipeline

_RESTORED = "restored-inbox"


class Backup:
    """One backup. ``cleanup`` is an ``ExitStack`` for the connections to the restored database."""

    def __init__(self, shop, cleanup):
        self._shop = shop
        self._cleanup = cleanup
        self._tables = shop.account.tables

    def take(self):
        if self._shop.database_url:
            self._dump = run_program("pg_dump", "--format=custom", self._shop.database_url)
        else:
            self._inbox = list(self._tables.items(self._shop.settings.inbox_table))
            self._effects = list(self._tables.items(self._shop._effects_table()))

    def restore(self, build=pipeline):
        """Restore both, and deploy ``build`` with them. Returns the former inbox."""
        former = self._shop.settings.inbox_table
        if self._shop.database_url:
            self._shop.deploy(build, database_url=self._restore_database())
        else:
            self._restore_tables(former)
            self._shop.deploy(_with_restored_inbox, inner=build)
        return former

    def _restore_database(self):
        name = f"restored_{uuid.uuid4().hex}"
        with sql.Connection.connect(self._shop.database_url, autocommit=True) as connection:
            connection.execute(f"CREATE DATABASE {name}")
        url = urlsplit(self._shop.database_url)._replace(path=f"/{name}").geturl()
        run_program("pg_restore", "--dbname", url, content=self._dump)
        self._cleanup.enter_context(closing(postgres.database(url)))
        return url

    def _restore_tables(self, former):
        client = self._shop.account.aws.dynamodb
        schema = ("KeySchema", "AttributeDefinitions", "GlobalSecondaryIndexes", "BillingMode")
        client.create_table(TableName=_RESTORED, **{name: self._tables.properties[former][name] for name in schema})
        for item in self._inbox:
            client.put_item(TableName=_RESTORED, Item=item)
        effects = self._shop._effects_table()
        for item in list(self._tables.items(effects)):
            if item not in self._effects:
                client.delete_item(TableName=effects, Key={"pk": item["pk"], "sk": item["sk"]})


def _with_restored_inbox(stack, *, inner):
    inner(stack, inbox=dynamodb.Table.from_table_name(stack, "Restored", _RESTORED))


def run_program(program, *arguments, content=None):
    """Run one of PostgreSQL's programs, and return its output."""
    return subprocess.run(
        [programs_folder() / program, *arguments], input=content, stdout=subprocess.PIPE, check=True
    ).stdout
