"""The advice for sending a partly loaded event again. `tests/histories/test_republishing.py` follows the rest."""

from dataclasses import replace

import pytest

from claim_check.consume.inbox.rows import DELETED, Position
from claim_check_ops.events.republishing import NEW_IDENTITY, how_to_finish, how_to_republish
from tests.support.harness import Fakes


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
