"""When the space workload limits the disks that it is going to fill."""

from types import SimpleNamespace

from rafka.sim.clients.shared_state import SharedState
from rafka.sim.knobs import Knobs
from rafka.sim.oracles.ledger import Ledger
from rafka.sim.random_streams import RandomStream
from rafka.sim.space.workload import BULK, SpaceClients
from rafka.sim.world.disk import SimDisk

RECORDS = {f"{BULK}-0": None, f"{BULK}-0/{0:020}.log": bytes(100_000)}


def operator_script(monkeypatch, disks, partitions=()):
    """Return the operator's script for hosts with these disks and partitions. It yields "filling" when it gets there."""
    process = SimpleNamespace(machine=SimpleNamespace(core=SimpleNamespace(partitions=partitions)))
    world = SimpleNamespace(hosts=[SimpleNamespace(disk=disk, process=process) for disk in disks])
    chance = RandomStream(1, "run")
    shared = SharedState(world, Ledger(SimDisk(), {}), Knobs(nodes=3, factor=3), chance)
    monkeypatch.setattr(SpaceClients, "_open_transaction", lambda *_: iter(()))
    monkeypatch.setattr(SpaceClients, "_insist", lambda *_, **__: iter(()))
    monkeypatch.setattr(SpaceClients, "_fill", lambda *_: iter(["filling"]))
    return SpaceClients(world, shared, chance)._fill_and_free("operator", None, chance)


def test_the_disks_get_their_limits_only_once_every_replica_has_the_first_records(monkeypatch):
    # A replica that is out of sync would get no limit, and its disk would never fill.
    disks = [SimDisk.of(RECORDS), SimDisk.of(RECORDS), SimDisk()]
    script = operator_script(monkeypatch, disks)

    assert next(script) != "filling"
    assert [disk.volume for disk in disks] == [None] * 3
    disks[2].hold(RECORDS)
    assert "filling" in (next(script), next(script))
    assert None not in [disk.volume for disk in disks]


def test_the_disks_get_their_limits_only_once_the_logs_have_saved_their_indexes(monkeypatch):
    disks, points = [SimDisk.of(RECORDS) for _ in range(3)], SimpleNamespace(is_saving=True)
    script = operator_script(monkeypatch, disks, [SimpleNamespace(log=SimpleNamespace(points=points))])

    assert next(script) != "filling"
    assert [disk.volume for disk in disks] == [None] * 3
    points.is_saving = False
    assert "filling" in (next(script), next(script))
    assert None not in [disk.volume for disk in disks]
