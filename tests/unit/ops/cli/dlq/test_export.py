"""``claim-check dlq export`` on fakes, and `run_exported` on what it has written."""

import hashlib
import json
import os
import shutil
import stat
import subprocess
import traceback
import tracemalloc
from copy import deepcopy
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from claim_check import Condition, Router, Table
from claim_check.errors import AccessDenied, ChecksumMismatch, InvalidSetting, Unavailable, UnsupportedVersion
from claim_check.messages.envelope_codec import encode
from claim_check.spec.limits import MIB
from claim_check.spec.wire_format import ATTRIBUTE_PAYLOAD_SIZE
from claim_check.testing import run_exported
from claim_check_ops.cli.init import PROJECT
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld, broken
from tests.support.examples import load
from tests.support.foreign_world import FOREIGN, FOREIGN_BUCKET, pointer, size
from tests.support.harness import BUCKET, documents
from tests.support.programs import needs

CONTENT = '{"item": "café"}\r\n'.encode()
WITHOUT_PAYLOAD = [".gitignore", "envelope.json", "message.json"]


def dead(world, content=CONTENT, **options):
    sent = world.send(world.envelope(content, **options))
    world.die(sent)
    return sent


def files(folder="case"):
    return sorted(path.name for path in Path(folder).iterdir())


def change_settings(command, monkeypatch, **changed):
    dlq = command.world.dlq()
    monkeypatch.setattr(command.world, "dlq", lambda: replace(dlq, settings=replace(dlq.settings, **changed)))


def send_kind(world, kind):
    if kind in {"claim", "inline"}:
        return world.send(world.envelope(CONTENT, inline=kind == "inline")).sqs_message_id
    if kind == "plain body":
        return world.send_body(CONTENT.decode())
    world.objects._write(FOREIGN_BUCKET, "in/1", CONTENT, "binary/octet-stream", {})
    return world.send_body(pointer("in/1"), attributes={ATTRIBUTE_PAYLOAD_SIZE: size(len(CONTENT))})


@pytest.mark.parametrize("where", ["queue", "FIFO queue", "archive"])
@pytest.mark.parametrize(
    "kind, name",
    [
        ("claim", "payload"),
        ("inline", "payload"),
        ("pointer", "unverified-payload"),
        ("plain body", "unverified-payload"),
    ],
)
def test_run_exported_gives_the_handler_the_same_message_as_its_last_attempt(tmp_path, monkeypatch, where, kind, name):
    monkeypatch.chdir(tmp_path)
    world = DlqWorld(fifo=where == "FIFO queue")
    world.foreign = FOREIGN
    seen = []

    def handle(message, _tx):
        fields = {field: value for field, value in vars(message).items() if not field.startswith("_")}
        seen.append(fields | {"content": message.read(), "sha256": message.sha256})
        return message.json()["price"]

    identity = send_kind(world, kind)
    world.settle(lambda: world.consumer(handle, max_attempts=3, foreign=FOREIGN))
    if where == "archive":
        world.archive_all()
        world.queue._queue(world.dlq_url).messages.clear()
    before = world.dead_ids()
    command = Command(world, tmp_path, monkeypatch)

    assert "run_exported(handler, 'case')" in command.run("export", identity, "case")
    assert files() == [*WITHOUT_PAYLOAD, name]
    assert Path("case", name).read_bytes() == CONTENT
    assert {stat.S_IMODE(path.stat().st_mode) for path in Path("case").iterdir()} == {0o600}
    assert stat.S_IMODE(Path("case").stat().st_mode) == 0o700
    assert world.dead_ids() == before
    assert command.run("list", "--json")["seen"] == 1
    with pytest.raises(KeyError, match="price") as raised:
        run_exported(handle, "case")
    assert traceback.extract_tb(raised.tb)[-1].line == 'return message.json()["price"]'
    assert [fields["attempt"] for fields in seen] == [1, 2, 3, 3]
    assert seen[3] == seen[2]


def test_a_binary_payload_that_traveled_in_its_message_can_be_replayed(command):
    world = command.world
    world.foreign = replace(FOREIGN, event_type=None, buckets=(), allow_unverified=False)
    event = {"specversion": "1.0", "id": "1", "source": "erp", "type": FOREIGN.event_type, "data_base64": "iVBORw=="}
    identity = world.send_body(json.dumps(event))
    world.settle(lambda: world.consumer(broken, foreign=world.foreign))
    command.run("export", identity, "case")
    seen = []
    run_exported(lambda message, _: seen.append(message.read()), "case")
    assert seen == [b"\x89PNG"]


@pytest.mark.parametrize("data", [{"data": "JOSÉ\u2019S"}, {"data_base64": "Sk9TyZJT"}], ids=["string", "bytes"])
def test_an_exported_payload_is_decoded_as_it_was_in_its_message(command, data):
    world = command.world
    world.foreign = replace(FOREIGN, event_type=None, buckets=(), allow_unverified=False)
    event = {"specversion": "1.0", "id": "1", "source": "erp", "type": FOREIGN.event_type, **data}
    identity = world.send_body(json.dumps(event | {"datacontenttype": "text/plain; charset=windows-1252"}))
    world.settle(lambda: world.consumer(broken, foreign=world.foreign))
    command.run("export", identity, "case")
    seen = []
    run_exported(lambda message, _: seen.append(message.text()), "case")
    assert seen == ["JOSÉ\u2019S"]


def test_the_documented_example_reproduces_a_handler_error_from_an_exported_message(command):
    example = load("debugging/reproduce.py")
    dead(command.world, identity="order-17")
    command.run("export", "order-17", "exports/order-17")
    with pytest.raises(KeyError, match="price"):
        example.test_the_order_that_failed()


def test_a_handler_can_store_a_derived_object_and_write_rows_for_an_exported_message(command):
    def handle(message, tx):
        assert message.derive(b"text").bucket == BUCKET
        documents(message, tx)

    command.run("export", dead(command.world).sqs_message_id, "case")
    (row,) = run_exported(handle, Path("case")).rows("documents")
    assert row["sha256"] == hashlib.sha256(CONTENT).hexdigest()


def test_replaying_an_exported_message_fails_on_a_missing_route_or_an_altered_payload(command):
    command.run("export", dead(command.world).sqs_message_id, "case")
    with pytest.raises(UnsupportedVersion, match="has no route"):
        run_exported(Router(), "case")
    Path("case/payload").write_bytes(CONTENT.upper())
    with pytest.raises(ChecksumMismatch):
        run_exported(documents, "case")


def test_a_large_payload_is_exported_and_replayed_without_being_held_in_memory(command):
    sent = dead(command.world, bytes(24 * MIB))
    tracemalloc.start()
    try:
        command.run("export", sent.sqs_message_id, "case")
        run_exported(lambda *_: None, "case")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert Path("case/payload").stat().st_size == 24 * MIB
    assert peak < 12 * MIB


@pytest.mark.parametrize(
    "content, code", [(None, "MissingPayload"), (CONTENT.upper(), "ChecksumMismatch"), (b"", "ChecksumMismatch")]
)
def test_a_missing_or_corrupt_payload_is_not_saved(command, content, code):
    sent = dead(command.world)
    if content is None:
        command.world.lose_payload(sent)
    else:
        command.world.objects.corrupt(BUCKET, sent.envelope.payload.key, content)
    assert command.run("export", sent.sqs_message_id, "case", "--json", code=1)["problem"].startswith(code)
    assert files() == WITHOUT_PAYLOAD
    with pytest.raises(InvalidSetting, match=code):
        run_exported(documents, "case")


def test_an_empty_payload_with_the_wrong_checksum_is_not_saved(command):
    sent = dead(command.world, b"", sha256="0" * 64)
    assert "ChecksumMismatch" in command.run("export", sent.sqs_message_id, "case", code=1)
    assert files() == WITHOUT_PAYLOAD


def test_an_invalid_envelope_is_exported_with_its_body_but_no_payload(command):
    assert "InvalidEnvelope" in command.run("export", command.world.put_dead("hello"), "case", code=1)
    assert files() == WITHOUT_PAYLOAD
    assert json.loads(Path("case/message.json").read_text())["body"] == "hello"


@pytest.mark.parametrize("refusal", ["none", "version", "age"])
def test_export_does_not_read_a_payload_from_an_untrusted_bucket(command, monkeypatch, refusal):
    world = command.world
    own = world.envelope(CONTENT, event_version=2)
    world.objects._write("private", own.payload.key, CONTENT, "application/json", {})
    forged = world.put_dead(encode(replace(own, payload=replace(own.payload, bucket="private"))))
    genuine = world.put_dead(encode(own))
    if refusal == "version":
        change_settings(command, monkeypatch, event_types={own.event_type: (1,)})
    if refusal == "age":
        change_settings(command, monkeypatch, inbox_ttl_seconds=1)
        world.clock.advance(2)
    assert "UntrustedReference" in command.run("export", forged, "forged", code=1)
    assert (files("forged"), world.objects.bodies) == (WITHOUT_PAYLOAD, [])
    command.run("export", genuine, "case")
    assert run_exported(documents, "case").rows("documents")


def test_export_skips_the_payload_if_payload_access_is_none(command, monkeypatch):
    identity = command.world.put_dead(encode(command.world.envelope(CONTENT)))
    change_settings(command, monkeypatch, payload_access="none")
    command.run("export", identity, "case")
    assert (files(), command.world.objects.bodies) == (WITHOUT_PAYLOAD, [])
    with pytest.raises(RuntimeError):
        run_exported(broken, "case")


@pytest.mark.parametrize(
    "call, error, code",
    [("open", AccessDenied("no"), 1), ("read", Unavailable("no"), 1), ("read", KeyboardInterrupt(), 130)],
)
def test_a_failed_export_removes_its_folder_so_that_it_can_be_retried(command, call, error, code):
    sent = dead(command.world)
    command.world.faults.fail(call, error)
    command.run("export", sent.sqs_message_id, "case", code=code)
    assert not Path("case").exists()
    command.run("export", sent.sqs_message_id, "case")


@pytest.mark.parametrize("create", [Path.mkdir, Path.touch, lambda path: path.symlink_to("nowhere")])
def test_export_does_not_overwrite_an_existing_path(command, create):
    create(Path("case"))
    assert "already exists" in command.run("export", dead(command.world).sqs_message_id, "case", code=2)
    assert files(".") == ["case"]


def test_a_folder_that_cannot_be_created_is_reported_with_a_fix(command):
    Path("file").touch()
    assert "Fix: name a new folder" in command.run("export", dead(command.world).sqs_message_id, "file/case", code=1)


def test_an_event_id_with_dots_cannot_write_outside_the_folder(command):
    dead(command.world, identity="../escape")
    command.run("export", "../escape", "in/case")
    assert (files("."), files("in"), files("in/case")) == (["in"], ["case"], [*WITHOUT_PAYLOAD, "payload"])


def test_an_ambiguous_id_is_rejected_with_the_sqs_ids_to_choose_from(command):
    envelope = command.world.envelope(CONTENT, identity="same", inline=True)
    ids = [command.world.put_dead(encode(replace(envelope, tenant_id=tenant))) for tenant in ("t-1", "t-2")]
    assert f"{ids[1]} (tenant t-2" in command.run("export", "same", "case", code=2)
    assert "claim-check dlq list --messages" in command.run("export", "nobody", "case", code=1)
    assert files(".") == []
    command.run("export", ids[1], "case")
    assert json.loads(Path("case/envelope.json").read_text())["envelope"]["tenantId"] == "t-2"


@pytest.mark.parametrize("lost", ["envelope.json", "message.json", "payload"])
def test_run_exported_rejects_an_incomplete_folder(command, lost):
    command.run("export", dead(command.world).sqs_message_id, "case")
    Path("case", lost).unlink()
    with pytest.raises(InvalidSetting, match=rf"not a complete export .*{lost}.* Fix: "):
        run_exported(documents, "case")


@pytest.mark.slow
def test_an_exported_message_can_be_replayed_twice_with_dynamodb_or_postgresql(command, store_url):
    def handle(_message, tx):
        is_sql.append(hasattr(tx, "connection"))

    is_sql = []
    command.run("export", dead(command.world).sqs_message_id, "case")
    for _ in range(2):
        run_exported(handle, "case", database=store_url)
    assert is_sql == [store_url is not None] * 2


@needs("git")
def test_git_ignores_an_export_and_a_backup_in_a_new_project(command):
    shutil.copy(PROJECT / ".gitignore", command.folder)
    identity = dead(command.world).sqs_message_id
    command.run("export", identity, "exports/case")
    assert Path(command.run("delete", "--id", identity, "--go", "--json")["copies"]).is_file()
    git = ["git", "-c", f"core.excludesFile={os.devnull}"]
    environment = {"PATH": os.environ["PATH"]}
    subprocess.run([*git, "init", "--quiet"], env=environment, check=True)
    added = subprocess.check_output([*git, "add", "--all", "--dry-run"], env=environment, text=True)
    assert added.splitlines() == ["add '.gitignore'"]


def test_the_result_for_an_exported_message_can_be_copied(command):
    command.run("export", dead(command.world).sqs_message_id, "case")
    result = run_exported(lambda message, _tx: message.derive(b"text"), "case")
    assert deepcopy(result) == result
    assert asdict(result)["attempts"] == 1


def test_run_exported_warns_that_it_cannot_reproduce_a_failed_condition(command):
    def handle(_message, tx):
        exists = Condition(expression="attribute_exists(pk)")
        tx.put(Table("orders", partition_key="pk"), {"pk": "order-1"}, condition=exists)

    command.run("export", dead(command.world).sqs_message_id, "case")
    with pytest.warns(UserWarning, match="orders were not evaluated"):
        run_exported(handle, "case")
