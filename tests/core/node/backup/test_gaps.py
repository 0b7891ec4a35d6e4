"""A tiered object that is lost or damaged costs the backup only its own records, and the gap is reported."""

import pytest

from rafka.core.backup.gaps import read_gaps
from rafka.core.backup.points import read_state
from rafka.core.config.resource_types import BROKER
from rafka.core.record.batch import split
from rafka.core.record.builder import records_of
from tests.core.node.backup.backups import Restored, catalogue_of, enable, live, perform, status
from tests.core.node.tiering.tiered import VALUES, Tiered, restart_with_empty_store
from tests.core.node.topic_steps import alter


def object_name(world, index):
    return world.log.remote.extents.at(index).object_id.name


def offsets_in(world):
    """Return the offsets of all records that a consumer gets."""
    offsets, position = [], 0
    while position < len(VALUES):
        batches = split(memoryview(world.fetch(position).records))
        offsets += (record.offset for view, _ in batches for record in records_of(view))
        position = batches[-1][1].last_offset + 1
    return offsets


def back_up(world):
    enable(world)
    live(world, 1000)


@pytest.mark.parametrize("borrower", [b"", b"1"])
@pytest.mark.parametrize(("lost", "gap"), [([0], range(4)), ([1], range(4, 8)), ([0, 1], range(8))])
def test_the_other_records_are_backed_up_and_restored(lost, gap, borrower):
    origin = Tiered().fill()
    for index in lost:
        origin.store.lose(object_name(origin, index))
    back_up(origin)
    assert (status(origin).gaps, status(origin).problem) == ([f"offsets {gap[0]} to {gap[-1]} of jobs-0"], "")
    assert origin.notes.count(("error", "backup lacks records")) == 1
    point = catalogue_of(origin).points[-1]
    (stored_gap,) = perform(origin.store, read_gaps(point, perform(origin.store, read_state(point)).cuts))
    assert range(stored_gap.start_offset, stored_gap.end_offset) == gap
    assert offsets_in(Restored(origin, borrower=borrower)) == [n for n in range(12) if n not in gap]


@pytest.mark.parametrize("borrower", [b"", b"1"])
def test_only_the_damaged_chunk_of_an_object_is_left_out(borrower):
    origin = Tiered().fill()
    name = object_name(origin, 0)
    origin.store.plant(name, b"!" + origin.store.objects[name][1:])
    back_up(origin)
    assert status(origin).gaps == ["offsets 0 to 3 of jobs-0"]
    assert offsets_in(Restored(origin, borrower=borrower)) == list(range(2, 12))


def test_records_that_are_still_on_the_disk_leave_no_gap():
    origin = Tiered({"local_retention_bytes": "-1"}).fill()
    origin.store.lose(object_name(origin, 0))
    back_up(origin)
    assert not status(origin).gaps
    assert Restored(origin).read() == VALUES


def test_a_gap_is_reported_after_a_restart_and_until_its_offsets_are_deleted():
    origin = Tiered().fill()
    origin.store.lose(object_name(origin, 0))
    back_up(origin)
    origin.boot()
    live(origin, 500)
    assert status(origin).gap_count == 1
    origin.delete_before(4)
    live(origin, 500)
    assert status(origin).gap_count == 0


def test_an_object_that_is_put_back_closes_the_gap_in_the_next_full_copy():
    origin = Tiered().fill()
    name = object_name(origin, 0)
    data = origin.store.objects[name]
    origin.store.lose(name)
    alter(origin.connect(), "", BROKER, backup_full_interval_ms="2000")
    back_up(origin)
    assert status(origin).gaps
    origin.store.plant(name, data)
    live(origin, 2000)
    assert not status(origin).gaps
    assert Restored(origin).read() == VALUES


def test_objects_that_are_only_missing_from_a_wrong_store_make_no_gap():
    origin = Tiered().fill()
    restart_with_empty_store(origin)
    back_up(origin)
    assert not catalogue_of(origin).points
    assert "of jobs-0 cannot be read" in status(origin).problem
