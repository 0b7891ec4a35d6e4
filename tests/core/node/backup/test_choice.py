"""A backup can leave out the records of some topics."""

import pytest

from rafka.core.backup.choice import topics_left_out
from rafka.core.backup.metadata import switched_off
from rafka.core.config.resource_types import BROKER
from tests.core.node.backup.backups import Restored, backed_up, in_folder, live
from tests.core.node.tiering.tiered import VALUES, Tiered
from tests.core.node.topic_steps import alter


def choose(world, **patterns):
    changes = {f"backup_topics_{name}": text for name, text in patterns.items()}
    return alter(world.connect(), "", BROKER, **changes)


@pytest.mark.parametrize(
    ("patterns", "left_out"),
    [
        ({}, set()),
        ({"include": "orders.*"}, {"jobs"}),
        ({"include": "jobs,orders"}, {"orders-old"}),
        ({"include": "orders.*", "exclude": ".*-old"}, {"jobs", "orders-old"}),
        ({"exclude": ".*"}, {"jobs", "orders", "orders-old"}),
    ],
)
def test_patterns_choose_among_the_topics_that_are_neither_internal_nor_schemas(patterns, left_out):
    world = Tiered()
    for name in ("orders", "orders-old", "_schemas"):
        world.create(name)
    assert choose(world, **patterns) is None
    assert topics_left_out(world.node.image) == left_out


def test_a_topic_that_is_left_out_is_restored_empty_at_its_end_offset_until_it_is_chosen_again():
    origin = backed_up(backup_topics_exclude="jobs")
    assert not in_folder(origin, "segments") | in_folder(origin, "data")
    assert "so they are empty: jobs" in switched_off(origin.node.image)[0]
    log = Restored(origin).log
    assert (log.earliest_offset, log.log_end_offset) == (12, 12)
    choose(origin, exclude="")
    live(origin, 300)
    assert Restored(origin).read() == VALUES
    choose(origin, include="others")
    live(origin, 300)
    assert Restored(origin).log.earliest_offset == 12


def test_a_choice_needs_valid_patterns():
    assert "is no regular expression" in choose(Tiered(), include="*")
