"""``load_from``, deployed: the guide's example and an imported bucket, real files, and the commands of an operator."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3

from claim_check.testing import run_exported
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.shell.aws import get_queue
from tests.support.deployed import deploy, run_command
from tests.support.pages import EXAMPLES, run_app
from tests.support.settling import settle
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

IMPORTED = "unversioned-drops"
NOT_UTF_8 = b"id\ncaf\xe9\n"


def orders(count):
    return "".join(f"{line}\n" for line in ["id", *range(count)]).encode()


@dataclass
class _Deployed:
    aws: EmbeddedAws
    bucket: str
    variables: dict[str, str]

    def drop(self, key, content, *, bucket=None, **options):
        self.aws.s3.put_object(Bucket=bucket or self.bucket, Key=key, Body=content, **options)

    def row(self, key):
        answer = self.aws.dynamodb.get_item(TableName=self.variables["FILES_TABLE"], Key={"key": {"S": key}})
        item = answer.get("Item")
        return item and (item["tenant"]["S"], int(item["orders"]["N"]))

    def forget(self, key):
        self.aws.dynamodb.delete_item(TableName=self.variables["FILES_TABLE"], Key={"key": {"S": key}})

    def wait_for(self, key, row):
        wait_until(lambda: self.row(key) == row, what=f"the row of {key[:40]}")

    def messages(self, queue):
        return get_queue(self.aws.sqs, self.variables[f"CLAIM_CHECK_{queue}_URL"]).total

    def settle(self):
        settle(self.aws, self.variables["CLAIM_CHECK_QUEUE_URL"])

    def command(self, *arguments, exit_code=0):
        done = run_command(self.aws, *arguments, "--json")
        assert done.returncode == exit_code, done.stdout + done.stderr
        return json.loads(done.stdout)

    def id_of(self, key):
        listed = run_command(self.aws, "catch-up", "--prefix", key, "--reveal").stderr
        (line,) = [line for line in listed.splitlines() if line.endswith(key)]
        return line.split()[1]


@pytest.fixture(scope="module")
def deployed(embedded_aws, tmp_path_factory):
    """The example, which also loads from a bucket without versions that had a file before the deployment."""
    embedded_aws.s3.create_bucket(Bucket=IMPORTED)
    embedded_aws.s3.put_object(Bucket=IMPORTED, Key="initech/before.csv", Body=orders(7))
    assembly = tmp_path_factory.mktemp("assembly")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cdk.App, "synth", lambda _: None)
        example = run_app(EXAMPLES / "dropped_files" / "app.py", assembly)
    imported = s3.Bucket.from_bucket_name(example["stack"], "Imported", IMPORTED)
    example["pipeline"].load_from(imported, prefix="initech/", tenant_id="initech", once_per="upload")
    example["app"].synth()
    stack = deploy(embedded_aws, assembly)["Partners"]
    functions = embedded_aws.lambda_.list_functions()["Functions"]
    (consumer,) = [function for function in functions if function["Handler"] == "claim_check.handlers.consumer"]
    return _Deployed(embedded_aws, stack.outputs["DropBucket"], consumer["Environment"]["Variables"])


def test_each_dropped_file_is_loaded_for_the_tenant_of_its_prefix(deployed):
    longest = f"acme/{'é' * 507}a.csv"
    expected = {"acme/a b+c%20é.csv": ("acme", 2), longest: ("acme", 3), "globex/1.csv": ("globex", 4)}
    deployed.drop("acme/notes.txt", orders(1))
    deployed.drop("initech/2026/", b"", bucket=IMPORTED)
    for key, (_, count) in expected.items():
        deployed.drop(key, orders(count))
    deployed.drop("acme/empty.csv", orders(0))
    deployed.drop("initech/latin", NOT_UTF_8, bucket=IMPORTED, ContentType="text/csv; charset=iso-8859-1")
    for key, row in (expected | {"acme/empty.csv": ("acme", 0), "initech/latin": ("initech", 1)}).items():
        deployed.wait_for(key, row)
    deployed.settle()
    assert (deployed.row("acme/notes.txt"), deployed.row("initech/2026/"), deployed.messages("DLQ")) == (None, None, 0)
    assert deployed.command("catch-up", "--prefix", "acme/")["missed"] == 0


def test_catch_up_loads_a_preexisting_file_once(deployed):
    catch_up = partial(deployed.command, "catch-up", "--prefix", "initech/before")
    assert (catch_up()["missed"], deployed.messages("QUEUE"), deployed.row("initech/before.csv")) == (1, 0, None)
    assert catch_up("--go")["missed"] == 1
    deployed.wait_for("initech/before.csv", ("initech", 7))
    again = catch_up("--go")
    assert (again["missed"], again["loaded"]) == (0, 1)


def test_a_loaded_file_can_be_looked_up_rerun_and_erased(deployed):
    key = "globex/rerun.csv"
    deployed.drop(key, orders(5))
    deployed.wait_for(key, ("globex", 5))
    deployed.settle()
    identity = deployed.id_of(key)
    shown = deployed.command("inbox", "show", identity, "--tenant", "globex")
    assert shown["rows"][0]["state"] == "COMPLETED"
    assert key not in str(shown)

    deployed.aws.s3.delete_object(Bucket=deployed.bucket, Key=key)  # its version stays
    deployed.forget(key)
    before = datetime.now(UTC).isoformat()
    deployed.command("inbox", "rerun", "--id", identity, "--tenant", "globex", "--before", before, "--go")
    deployed.wait_for(key, ("globex", 5))

    report = deployed.command("erase", "--tenant", "globex", "--id", identity, "--go", "--reveal", exit_code=1)
    assert report["sendersObjects"] == [f"s3://{deployed.bucket}/{key}"]
    assert len(deployed.aws.s3.list_object_versions(Bucket=deployed.bucket, Prefix=key)["Versions"]) == 1


def test_a_dead_lettered_file_can_be_shown_exported_and_redriven(deployed, tmp_path):
    key = "initech/bad.csv"
    deployed.drop(key, NOT_UTF_8, bucket=IMPORTED)
    wait_until(lambda: deployed.messages("DLQ") == 1, what="the dead-lettered file")
    deployed.settle()
    identity = deployed.id_of(key)
    listed = deployed.command("dlq", "list")
    shown = deployed.command("dlq", "show", identity)
    assert identity in str(listed)
    assert shown["messages"][0]["envelope"]["payload"]["bucket"] == IMPORTED
    assert key in str(deployed.command("dlq", "show", identity, "--reveal"))
    assert key not in f"{listed} {shown}"
    assert "InvalidPayload" in run_command(deployed.aws, "status", "--json").stdout
    assert deployed.command("catch-up", "--prefix", key, "--go")["unfinished"] == 1
    assert deployed.command("reconcile")["dead_pointers"] == 0

    def keep(message, _):
        seen.append((message.payload.key, message.read()))

    seen = []
    deployed.command("dlq", "export", identity, str(tmp_path / "export"))
    run_exported(keep, tmp_path / "export")
    assert seen == [(key, NOT_UTF_8)]

    deployed.drop(key, orders(1), bucket=IMPORTED)
    deployed.wait_for(key, ("initech", 1))
    assert "overwritten or deleted" in run_command(deployed.aws, "dlq", "redrive", "--json").stdout

    # The same bytes have the same entity tag. With their charset, they can be read.
    deployed.aws.s3.put_bucket_notification_configuration(Bucket=IMPORTED, NotificationConfiguration={})
    deployed.drop(key, NOT_UTF_8, bucket=IMPORTED, ContentType="text/csv; charset=iso-8859-1")
    deployed.forget(key)
    deployed.command("dlq", "redrive", "--go")
    deployed.wait_for(key, ("initech", 1))
    assert deployed.messages("DLQ") == 0


def test_reuploading_a_file_fixes_a_failed_load_but_cannot_change_a_completed_load(deployed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # for the copies of deleted messages
    key = "acme/again.csv"
    deployed.drop(key, NOT_UTF_8)
    wait_until(lambda: deployed.messages("DLQ") == 1, what="the dead-lettered file")
    deployed.settle()
    deployed.drop(key, orders(2))
    deployed.wait_for(key, ("acme", 2))
    deployed.forget(key)
    source = {"Bucket": deployed.bucket, "Key": key}
    deployed.aws.s3.copy_object(**source, CopySource=source, Metadata={"seen": "yes"}, MetadataDirective="REPLACE")
    deployed.drop(key, orders(3))
    wait_until(lambda: deployed.messages("DLQ") == 2, what="the other content")
    deployed.settle()
    deployed.settle()
    plan = deployed.command("dlq", "redrive", exit_code=1)["plan"]
    assert (sorted(step["why"] for step in plan), deployed.row(key)) == (["Conflict", "Superseded"], None)
    deployed.command("dlq", "delete", "--tenant", "acme", "--go")
    deployed.aws.s3.delete_object(**source)
