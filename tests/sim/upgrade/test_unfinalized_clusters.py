"""Clusters of the previous release's real brokers, on which nobody has finalized an earlier upgrade."""

import sys
from zlib import crc32

import pytest

from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import RELEASE_FEATURE
from rafka.sim.world.cluster import cluster
from rafka.sim.world.world import World
from tests.mirrors.pair import SETTINGS
from tests.mirrors.released_site import Installation, ReleasedSite

pytestmark = pytest.mark.simulator


def released(nodes, created_by=500):
    installation = Installation(created_by)
    settings = SETTINGS | {"default.replication.factor": str(nodes), "log.journal.bytes": str(1 << 20)}
    addresses = [f"east-{number}" for number in range(1, nodes + 1)]
    world = World(1, {"east": cluster(addresses, settings, make_broker=installation.make_broker)})
    return ReleasedSite(world, "east", installation), installation


def levels(site):
    records = (node.image.carried.get((4, 110, "", RELEASE_FEATURE)) for node in site.nodes())
    return {int(record.value) if record else 0 for record in records}


def write(site, value):
    """Write a value once. It has a producer id of its own, so that the broker recognises a retry."""
    producer = {"producer_id": crc32(value), "producer_epoch": 0, "base_sequence": 0}
    site.until(lambda: not isinstance(site.write("t", value, **producer), ErrorCode))


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("created_by", [100, 101, 200, 300, 400, 500])
def test_a_rolling_upgrade_needs_no_finalize_and_can_be_rolled_back(nodes, created_by):
    site, installation = released(nodes, created_by)
    site.serve()
    site.admin("create_topic", "t")
    write(site, b"before")
    assert levels(site) == {0 if created_by == 500 else created_by}

    site.restart_upgraded()
    assert levels(site) == {500}
    site.admin("alter_configs", "t", {"legal.hold": "preserve"})
    write(site, b"upgraded")

    for node_id, host in enumerate(site.hosts, 1):
        host.crash(power=False)
        installation.upgraded_nodes.remove(node_id)
        site.serve()
        site.has("t", 2)
    write(site, b"rolled back")
    assert (levels(site), site.values("t")) == ({500}, [b"before", b"upgraded", b"rolled back"])


@pytest.fixture
def old_site(monkeypatch):
    """Three nodes that register, and answer ApiVersions, as 0.4.0."""
    site, installation = released(3, created_by=400)
    for host in site.hosts:
        if host.process is not None:
            host.crash(power=False)
    site.hosts[0].start()  # this imports the release
    site.hosts[0].crash(power=False)
    advertised = sys.modules["rafka_previous.core.metadata.features"].ADVERTISED_FEATURES
    monkeypatch.setitem(advertised, RELEASE_FEATURE, (0, 400))
    site.serve()
    site.admin("create_topic", "t")
    write(site, b"old")
    return site, installation


def reasons(process):
    return " ".join(str(note.fields.get("reason")) for note in process.notes if note.level == "error")


def test_a_new_node_does_not_start_among_running_old_ones(old_site):
    site, installation = old_site
    host = site.hosts[0]
    host.crash(power=False)
    installation.upgraded_nodes.add(1)
    host.start()
    process = host.process
    site.until(lambda: process.exit_code is not None)
    assert "runs Rafka 0.4.0, which 0.6.0 cannot work with: upgrade the cluster to 0.5.0" in reasons(process)

    installation.upgraded_nodes.clear()
    site.serve()
    write(site, b"still old")
    assert (levels(site), site.values("t")) == ({400}, [b"old", b"still old"])


def test_after_a_full_stop_an_absent_node_holds_nothing_up_and_cannot_return_old(old_site):
    site, installation = old_site
    for host in site.hosts:
        host.crash(power=False)
    installation.upgraded_nodes.update((1, 2))
    for host in site.hosts[:2]:
        host.start()
    site.until(lambda: len(site.nodes()) == 2 and levels(site) == {500})
    site.admin("alter_configs", "t", {"legal.hold": "preserve"})
    write(site, b"new")

    site.hosts[2].start()
    process = site.hosts[2].process
    site.until(lambda: process.exit_code is not None)
    assert any("node 3 runs Rafka 0.4.0" in reasons(host.process) for host in site.hosts[:2])

    installation.upgraded_nodes.add(3)
    site.serve()
    assert (levels(site), site.values("t")) == ({500}, [b"old", b"new"])
