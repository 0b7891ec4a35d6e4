"""A backup knows its store and its own folder, and lives with a store that locks objects."""

import pytest

from rafka.core.backup.catalogue import read_catalogue, read_sources
from rafka.core.backup.names import CHAINS, source_of
from rafka.core.config.resource_types import BROKER
from rafka.core.effects import DeleteObjects, GetObject, PutObject
from rafka.core.events import Failed
from rafka.core.store.failures import StoreFailure
from tests.core.node.backup.backups import (
    Restored,
    backed_up,
    catalogue_of,
    enable,
    in_folder,
    live,
    perform,
    status,
)
from tests.core.node.tiering.tiered import VALUES, Tiered, Upgraded, empty_store
from tests.core.node.topic_steps import alter


def fail(world, effect, failure):
    world.server.handle(Failed(effect.name, effect.token, effect.op, int(failure), "refused"), world.now)


class Locked(Tiered):
    """Its store neither replaces an object of the backup, nor deletes one that is younger than LOCK_MS."""

    LOCK_MS = 3000

    def __init__(self, failure):
        self.failure, self.stored_ms = failure, {}
        super().__init__()

    def perform(self, effect):
        if isinstance(effect, PutObject):
            assert effect.name not in self.store.objects
            self.stored_ms[effect.name] = self.now.wall
        if isinstance(effect, DeleteObjects) and any(map(self.is_locked, effect.names)):
            fail(self, effect, self.failure)
        else:
            super().perform(effect)

    def is_locked(self, name):
        return name.startswith("backups/") and self.now.wall < self.stored_ms[name] + self.LOCK_MS


@pytest.mark.parametrize("has_backup_id", [True, False])
def test_a_newly_formatted_cluster_under_an_old_id_gets_its_own_folder_and_names_the_old_one(has_backup_id):
    old = (Tiered() if has_backup_id else Upgraded()).fill()
    enable(old)
    old_catalogue = catalogue_of(old)
    assert not status(old).notices
    new = Tiered()
    new.store = old.store
    new.chance.bytes(16)  # two machines do not draw the same random numbers
    enable(new)
    live(new, 500)
    assert len(perform(old.store, read_sources())) == 2
    assert perform(old.store, read_catalogue(old_catalogue.source)) == old_catalogue
    (notice,) = status(new).notices
    assert f"rafka restore --source {old_catalogue.source}" in notice
    assert new.notes.count(("warning", "backup needs attention")) == 1


@pytest.mark.parametrize("kind", [Tiered, Upgraded])
def test_a_cluster_keeps_its_folder_when_the_backup_is_switched_off_and_on(kind):
    world = kind()
    enable(world)
    source = catalogue_of(world).source
    assert (source == source_of("cluster", 0)) is (kind is Upgraded)
    alter(world.connect(), "", BROKER, backup_enable=None)
    if kind is Upgraded:
        world.raise_level()
    enable(world)
    assert catalogue_of(world).source == source


def test_another_store_is_reported_until_the_backup_is_switched_off_and_on():
    world = Tiered()
    enable(world)
    live(world, 300)
    world.store = empty_store()
    world.boot()
    assert catalogue_of(world).points
    assert "remote.storage.url names another store" in status(world).store_problem
    alter(world.connect(), "", BROKER, backup_enable=None)
    enable(world)
    world.boot()
    live(world, 300)
    assert not status(world).store_problem


def test_a_leader_whose_store_lacks_the_chain_uploads_nothing():
    class Elsewhere(Tiered):
        """Every second read of a chain's marker fails. Those are the leader's, and the others the coordinator's."""

        marker_reads = 0

        def perform(self, effect):
            if isinstance(effect, GetObject) and f"/{CHAINS}/" in effect.name:
                self.marker_reads += 1
                if self.marker_reads % 2:
                    fail(self, effect, StoreFailure.NOT_FOUND)
                    return
            super().perform(effect)

    world = Elsewhere()
    world.write(0)
    enable(world)
    assert not catalogue_of(world).points
    assert not in_folder(world, "data")
    assert "broker 1: its store is not that of the coordinating broker" in status(world).problem


def test_a_lost_marker_leads_to_a_new_full_copy_before_the_next_listing():
    origin = backed_up()
    origin.store.lose(catalogue_of(origin).chains[0].folder(CHAINS))
    live(origin, 2000)
    origin.write(12)
    live(origin, 500)
    assert Restored(origin, borrower=b"").read() == [*VALUES, b"12"]


@pytest.mark.parametrize("failure", [StoreFailure.DENIED, StoreFailure.EXISTS])
def test_locked_objects_expire_late_and_are_no_failure(failure):
    world = Locked(failure).fill()
    settings = {"backup_retention_ms": "1000", "backup_full_interval_ms": "1000"}
    alter(world.connect(), "", BROKER, **settings)
    enable(world)
    first = catalogue_of(world).chains[0]
    live(world, 2000)
    assert first in catalogue_of(world).chains
    live(world, 3500)
    assert not [name for name in world.store.names if first.text in name]
    assert not status(world).problem
    assert "expired objects stay until the store allows" in status(world).notices[0]
    assert ("warning", "backup failing") not in world.notes
    assert Restored(world, borrower=b"").read() == VALUES


def test_the_status_has_the_size_of_the_backup():
    world = backed_up(backup_retention_ms="1000")
    alter(world.connect(), "", BROKER, backup_interval_ms="3600000")
    live(world, 1000)
    stored = sum(len(data) for name, data in world.store.objects.items() if name.startswith("backups/"))
    assert status(world).stored_bytes == stored
