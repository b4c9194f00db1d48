"""Following the advice for a partner's file that's gone before it's loaded writes each row once."""

from tests.support.drop_world import DROPS, LOCATIONS, notification
from tests.support.replacements import CORRECTED, ReplacementWorld, csv_file

KEY = "acme/orders.csv"


def test_a_file_that_the_partner_has_corrected_needs_no_restoring(tmp_path):
    world = ReplacementWorld(tmp_path, load_from=LOCATIONS)
    for content in (csv_file(row1=2), CORRECTED):
        world.send_body(notification(world.drop(KEY, content)))
    world.work()
    (message,) = world.dlq().sample().messages
    assert "If a newer upload corrects this file, don't restore it" in message.error
    world.assert_loaded()


def test_a_deleted_file_is_restored(tmp_path):
    world = ReplacementWorld(tmp_path, load_from=LOCATIONS)
    world.send_body(notification(world.drop(KEY, CORRECTED)))
    world.objects.delete(DROPS, KEY)
    world.work()
    (message,) = world.dlq().sample().messages
    assert "Otherwise, restore it with claim-check dlq replace" in message.error
    world.replace(CORRECTED)
    world.assert_loaded()
