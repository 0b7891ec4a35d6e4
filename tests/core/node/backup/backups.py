"""Backs a broker in memory up to an object store, and restores another broker from there."""

from rafka.core.api.describe_backup_request import DescribeBackupRequest
from rafka.core.backup.catalogue import read_catalogue, read_sources
from rafka.core.config.resource_types import BROKER
from rafka.core.effects import PutObject, StoreEffect
from rafka.core.node.backup.restore import plan_restoration
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.raft.voters import NO_VOTERS
from rafka.core.script import effects_of
from rafka.sim.world.disk import SimDisk
from tests.core.node.tiering.tiered import SETTINGS, Tiered
from tests.core.node.topic_steps import alter
from tests.core.node.world import World


def enable(world):
    return alter(world.connect(), "", BROKER, backup_enable="true", backup_interval_ms="100")


def perform(store, script, disk=None):
    script, answer = effects_of(script), None
    try:
        while True:
            effect = script.send(answer)
            answer = store.answer_at_once(effect) if isinstance(effect, StoreEffect) else disk.perform(effect)
    except StopIteration as stop:
        return stop.value


def catalogue_of(world):
    for _ in range(3):
        world.wait(100)
    (source,) = perform(world.store, read_sources())
    return perform(world.store, read_catalogue(source))


def restored(origin, point, saved=(), **settings):
    restoration = perform(origin.store, plan_restoration(catalogue_of(origin), point, [1], saved=saved))
    disk, world = SimDisk(), World(**settings)
    perform(origin.store, restoration.write_logs(1, lambda *_: None), disk)
    world.disk.hold({**disk.copy(), DIRECTORY: None, **restoration.metadata_files(NO_VOTERS)})
    world.boot()
    return world


class Restored(Tiered):
    """A broker that shares its origin's store. holds: which requests to the store wait."""

    def __init__(self, origin, point=None, borrower=b"1", as_tiered=()):
        catalogue = catalogue_of(origin)
        plan = plan_restoration(
            catalogue, point or catalogue.points[-1], [1], borrower=borrower, as_tiered=as_tiered.__contains__
        )
        restoration, disk = perform(origin.store, plan), SimDisk()
        self.logs = perform(origin.store, restoration.write_logs(1, lambda *_: None), disk)
        self.store, self.stalled, self.held, self.id = origin.store, None, [], origin.id
        self.holds = lambda effect: isinstance(effect, PutObject) and effect.name.startswith("segments/")
        World.__init__(self, **SETTINGS)
        self.disk.hold({**disk.copy(), DIRECTORY: None, **restoration.metadata_files(NO_VOTERS)})
        self.boot()
        self.topic_id = self.id
        self.pass_time()

    def perform(self, effect):
        self.held.append(effect) if self.holds(effect) else super().perform(effect)

    def release(self):
        self.holds, self.stalled = lambda _: False, self.held
        self.unstall()
        self.pass_time()

    def pass_time(self):
        for _ in range(3):
            self.wait(100)


def backed_up(**settings):
    origin = Tiered().fill()
    assert (
        alter(origin.connect(), "", BROKER, backup_enable="true", backup_interval_ms="100", **settings)
        is None
    )
    catalogue_of(origin)
    return origin


def in_folder(world, kind):
    return {name for name in world.store.names if name.split("/")[2:3] == [kind]}


def live(world, time_ms):
    for _ in range(time_ms // 100):
        world.wait(100)


def status(world):
    return world.connect().ask(DescribeBackupRequest())
