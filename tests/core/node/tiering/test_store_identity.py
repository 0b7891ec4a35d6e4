"""A broker recognises its cluster's store by a mark, and uploads nothing to any other store."""

import pytest

from rafka.core.api.incremental_alter_configs_request import IncrementalAlterConfigsRequest
from rafka.core.errors import ErrorCode
from rafka.core.metadata.configs.store_marks import mark_nonce, mark_proposal
from rafka.core.store.extents import folder_of
from rafka.core.store.failures import StoreFailure
from rafka.core.store.owners import owner_in
from tests.core.node.erasure.erasing import erase
from tests.core.node.tiering.diskless import Diskless, batch
from tests.core.node.tiering.tiered import (
    VALUES,
    Tiered,
    Upgraded,
    empty_store,
    report,
    restart_with_empty_store,
)


def copy_objects(old_store, world):
    for old, new in zip(old_store, (world.store, world.marks), strict=True):
        for name, data in old.objects.items():
            new.plant(name, data)


def folder(world):
    return folder_of(world.service.collector.shard.home)


def propose(world, folder_name, nonce):
    request = IncrementalAlterConfigsRequest(resources=[mark_proposal(folder_name, nonce)])
    return world.connect().ask(request).responses[0].error_code


def test_the_mark_names_the_cluster_and_is_stored_once():
    world = Tiered().fill()
    world.boot()
    world.wait(61_000)
    ((name, data),) = world.marks.objects.items()
    assert name.endswith(mark_nonce(world.node.image, folder(world)))
    assert owner_in(data).cluster_id == "cluster"
    assert not report(world).problems()


def test_an_empty_store_is_reported_and_gets_no_segment_until_the_objects_are_copied():
    world = Tiered().fill()
    old_store = restart_with_empty_store(world)
    assert world.notes.count(("error", "wrong object store")) == 1
    assert "broker 1: remote.storage.url names another store" in report(world).problems()[0]
    world.write(12)
    world.wait(1000)
    assert (world.store.names, world.marks.names) == ([], [])
    copy_objects(old_store, world)
    world.wait(20_000)
    assert len(world.store.names) == 3
    assert world.read() == [*VALUES, b"12"]
    assert not report(world).problems()


def test_a_store_that_is_replaced_under_a_running_broker_is_noticed():
    world = Tiered().fill()
    world.marks = empty_store()
    world.wait(61_000)
    assert "names another store" in report(world).problems()[0]


def test_a_store_that_fails_to_answer_is_not_taken_for_another():
    world = Tiered().fill()
    world.marks.failing = StoreFailure.UNAVAILABLE
    world.wait(61_000)
    world.write(12)
    world.wait(300)
    assert (len(world.store.names), report(world).problems()) == (3, [])


def test_a_diskless_write_is_not_acknowledged_from_another_store():
    world = Diskless()
    old_store = restart_with_empty_store(world)
    world.send(batch(0))
    world.wait(1000)
    assert (world.bundles, world.node.partitions.find("jobs", 0).high_watermark) == ([], 0)
    copy_objects(old_store, world)
    world.wait(5000)
    assert world.read() == [b"0"]


def test_an_erasure_is_not_complete_because_another_store_has_no_objects():
    world = Tiered().fill()
    old_store = restart_with_empty_store(world)
    world.delete_before(8)
    assert not erase(world, b"key", topic="jobs").error_code
    world.wait(5000)
    assert not world.log.config.erasures.is_stored(0)
    copy_objects(old_store, world)
    world.wait(60_000)
    assert world.log.config.erasures.is_stored(0)


def test_an_upgraded_cluster_uploads_as_before_and_marks_its_store_once_its_level_is_raised():
    world = Upgraded().fill()
    assert (len(world.store.names), world.marks.names) == (2, [])
    world.raise_level()
    assert mark_nonce(world.node.image, folder(world))


def test_a_broker_that_sees_none_of_an_upgraded_clusters_objects_lets_another_mark_the_store():
    world = Upgraded().fill()
    world.store = empty_store()
    world.raise_level()
    world.wait(1000)
    assert propose(world, folder(world), "0" * 16) == ErrorCode.NONE
    world.wait(5000)
    assert (world.marks.names, world.notes.count(("error", "wrong object store"))) == ([], 1)


def test_the_first_mark_stays():
    world = Tiered()
    first = mark_nonce(world.node.image, folder(world))
    assert propose(world, folder(world), "0" * 16) == ErrorCode.NONE
    assert mark_nonce(world.node.image, folder(world)) == first != "0" * 16


@pytest.mark.parametrize(("folder_name", "nonce"), [("", "0" * 16), (f"backups/{'0' * 16}", "../x")])
def test_a_malformed_mark_is_refused(folder_name, nonce):
    assert propose(Tiered(), folder_name, nonce) == ErrorCode.INVALID_REQUEST
