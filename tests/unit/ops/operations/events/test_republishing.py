"""The advice for sending a partly loaded event again. `histories/test_republishing.py` follows the rest."""

from dataclasses import replace

import pytest

from claim_check.inbox.rows import DELETED, Position
from claim_check_ops.operations.events.advice import NEW_IDENTITY, how_to_finish, how_to_republish
from claim_check_ops.operations.inbox.rerun import KeptMessages, RerunPlanner
from tests.support.harness import Fakes
from tests.support.partner_world import PartnerWorld
from tests.support.replacements import BROKEN, CORRECTED


def partly_loaded(state, *, loads=1, **fields):
    world = Fakes()
    row = world.seed_row(world.send(), state, **fields)
    return replace(row, fingerprint=row.fingerprint_at(Position(loads, 130)))


@pytest.mark.parametrize("code", [DELETED, "HandlerError"])
def test_only_a_deleted_load_may_need_a_new_identity(code):
    assert (NEW_IDENTITY in how_to_finish(partly_loaded("DEAD_LETTERED", last_code=code))) is (code == DELETED)


@pytest.mark.parametrize("loads", [1, 2])
def test_the_advice_says_if_the_committed_items_belong_to_several_loads(loads):
    assert ("all of its loads" in how_to_republish(partly_loaded("COMPLETED", loads=loads))) is (loads > 1)


def plan_of_skipped_file(world, afterward):
    world.upload(BROKEN)
    ((key, row),) = world.table.rows.items()
    world.inbox().skip(row, note="")
    afterward()
    events = KeptMessages(**vars(world.dlq()), rows=[world.table.rows[key]])
    (step,) = RerunPlanner(events).plan(events.sample().messages)
    return step


def test_a_skipped_file_that_is_gone_has_no_dead_letter_to_replace(tmp_path):
    world = PartnerWorld(tmp_path, None)
    step = plan_of_skipped_file(world, world.delete_newest_version)
    assert (step.code, "dlq replace" in step.text, "another name" in step.text) == ("MissingPayload", False, True)


@pytest.mark.parametrize("once_per, code", [(None, "NewerUpload"), ("upload", "")])
def test_the_rerun_of_a_skipped_file_warns_of_an_upload_that_may_have_corrected_it(tmp_path, once_per, code):
    world = PartnerWorld(tmp_path, once_per, versioned=True)
    step = plan_of_skipped_file(world, lambda: world.upload(CORRECTED))
    assert (step.action, step.code) == ("send", code)


def test_the_advice_for_an_overwritten_skipped_file_allows_for_a_loaded_correction(tmp_path):
    world = PartnerWorld(tmp_path, None)
    step = plan_of_skipped_file(world, lambda: world.upload(CORRECTED))
    assert "newer upload" in step.text.partition("otherwise, upload")[0]
    assert "dlq replace" not in step.text
