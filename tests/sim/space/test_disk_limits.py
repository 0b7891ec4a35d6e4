"""When the space workload limits the disks that it is going to fill."""

from types import SimpleNamespace

from rafka.sim.clients.shared_state import SharedState
from rafka.sim.knobs import Knobs
from rafka.sim.oracles.ledger import Ledger
from rafka.sim.random_streams import RandomStream
from rafka.sim.space.workload import BULK, SpaceClients
from rafka.sim.world.disk import SimDisk


def test_the_disks_get_their_limits_only_once_every_replica_has_the_first_records(monkeypatch):
    # A replica that is out of sync would get no limit, and its disk would never fill.
    records = {f"{BULK}-0": None, f"{BULK}-0/{0:020}.log": bytes(100_000)}
    disks = [SimDisk.of(records), SimDisk.of(records), SimDisk()]
    world = SimpleNamespace(hosts=[SimpleNamespace(disk=disk) for disk in disks])
    chance = RandomStream(1, "run")
    shared = SharedState(world, Ledger(SimDisk(), {}), Knobs(nodes=3, factor=3), chance)
    monkeypatch.setattr(SpaceClients, "_open_transaction", lambda *_: iter(()))
    monkeypatch.setattr(SpaceClients, "_insist", lambda *_, **__: iter(()))
    monkeypatch.setattr(SpaceClients, "_fill", lambda *_: iter(["filling"]))
    script = SpaceClients(world, shared, chance)._fill_and_free("operator", None, chance)

    assert next(script) != "filling"
    assert [disk.volume for disk in disks] == [None] * 3
    disks[2].hold(records)
    assert "filling" in (next(script), next(script))
    assert None not in [disk.volume for disk in disks]
