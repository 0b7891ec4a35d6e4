"""What a node of a cluster finds on its disk and is not its any more: a start does what it has missed."""

from random import Random

import pytest

from rafka.core.api.create_topics_request import CreatableTopicConfig
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.effects import MakeDir, SyncDir, Unlink
from rafka.core.events import Terminated
from rafka.core.log.directory import IDENTITY, identity_text
from rafka.core.log.formats.chain import CHAIN, decode, encode, seed
from rafka.core.node.startup import Stage
from rafka.core.raft.voters import ReplicaKey, Voter, VoterSet
from rafka.core.types import ZERO_UUID, File, Uuid
from tests.core.node.datapath.fetching import Topic
from tests.core.node.datapath.producing import batch, only, producing
from tests.core.node.disk_files import left, put
from tests.core.node.fleet import Fleet
from tests.core.node.requests.topics import creating
from tests.core.node.world import World

ASIDE = "t-0.{}-stray"
FIRST = "{}/00000000000000000000.log"


def begun():
    """A controller, and two brokers with a topic: the one that has it, and the other."""
    fleet = Fleet(1)
    fleet.found(1, "controller")
    one, other = fleet.add(11, "broker"), fleet.add(12, "broker")
    fleet.serve()
    assert one.answer(creating("t")).topics[0].error_code == 0
    fleet.wait(500)
    topic = one.image.topic("t")
    return fleet, topic, *((one, other) if 11 in topic.partitions[0].replicas else (other, one))


def test_a_start_removes_what_has_moved_away() -> None:
    fleet, topic, _, host = begun()
    put(host, "t-0", IDENTITY, identity_text(topic.topic_id))
    put(host, "of-nobody-0", IDENTITY, identity_text(ZERO_UUID))
    put(host, "of-somebody-0", "notes", b"x")
    host.notes.clear()
    host.boot()
    fleet.serve()
    assert left(host) == {"of-nobody-0", "of-somebody-0"}
    told = {(name, fields.get("log") or fields.get("directory")) for name, fields in host.notes}
    assert ("replica removed", "t-0") in told
    assert {("directory of no topic", name) for name in left(host)} <= told


def test_a_start_removes_a_directory_whose_creation_was_interrupted() -> None:
    world = World()
    put(world, "t-0", IDENTITY, b"")
    put(world, "t-1", IDENTITY, identity_text(ZERO_UUID)[:20])
    put(world, "t-2", IDENTITY, b"")
    put(world, "t-2", "00000000000000000000.log", b"x")
    world.restart()
    assert left(world) == {"t-2"}
    assert world.notes.count(("warning", "directory of no topic")) == 1


def test_a_start_removes_the_empty_directory_of_a_log_and_no_other() -> None:
    world = World()
    for name in ("t-0", "lost+found"):
        world.disk.perform(MakeDir(File(name)))
    world.disk.perform(SyncDir(File("")))
    world.restart()
    assert ("t-0" in world.disk.files, "lost+found" in world.disk.files) == (False, True)


def test_a_replica_moved_to_an_absent_broker_is_kept() -> None:
    fleet, topic, gone, host = begun()
    put(host, "t-0", IDENTITY, identity_text(topic.topic_id))
    fleet.down.add(gone.id)
    fleet.until(lambda: host.image.topic("t").partitions[0].leader == -1)
    host.boot()
    fleet.serve()
    assert left(host) == {ASIDE.format(topic.topic_id.hex())}


def test_the_cache_of_a_diskless_partition_is_no_last_copy() -> None:
    fleet = Fleet(1)
    store = {"remote_storage_url": "s3://bucket"}
    fleet.found(1, "controller", **store)
    brokers = {node_id: fleet.add(node_id, "broker", **store) for node_id in (11, 12)}
    fleet.serve()
    request = creating("t")
    request.topics[0].configs = [CreatableTopicConfig(name="diskless.enable", value="true")]
    assert brokers[11].answer(request).topics[0].error_code == 0
    fleet.wait(500)
    topic = brokers[11].image.topic("t")
    leader = brokers.pop(topic.partitions[0].leader)
    (host,) = brokers.values()
    put(host, "t-0", IDENTITY, identity_text(topic.topic_id))
    fleet.down.add(host.id)
    fleet.until(lambda: not leader.image.brokers[host.id].is_active)
    fleet.down.add(leader.id)
    fleet.until(lambda: fleet.hosts[1].image.topic("t").partitions[0].leader == -1)
    fleet.down.remove(host.id)
    host.boot()
    fleet.until(lambda: host.stage is Stage.SERVING)
    assert not [name for name in left(host) if name.endswith("-stray")]


def test_a_start_removes_what_was_deleted_meanwhile() -> None:
    fleet, topic, host, other = begun()
    put(host, "t-0", IDENTITY, identity_text(topic.topic_id))
    fleet.down.add(host.id)
    answer = other.answer(DeleteTopicsRequest(topics=[DeleteTopicState(name="t")]))
    assert answer.responses[0].error_code == 0
    fleet.down.clear()
    host.boot()
    fleet.serve()
    assert left(host) == set()


def test_controllers_that_have_lost_everything_cost_no_records() -> None:
    """Formatted anew with the cluster's old id, they know of no topic: that does not mean that it was deleted."""
    fleet, topic, host, _ = begun()
    put(host, "t-0", IDENTITY, identity_text(topic.topic_id))
    controller = fleet.hosts[1]
    controller.format()
    voter = Voter(ReplicaKey(1, controller.directory_id), controller.voter.endpoints)
    controller.disks -= 1
    controller.format(VoterSet([voter]))
    controller.boot()
    aside = {ASIDE.format(topic.topic_id.hex())}
    for _ in range(2):
        host.notes.clear()
        host.boot()
        fleet.serve()
        assert left(host) == aside
        (told,) = [fields for name, fields in host.notes if fields.get("directory")]
        assert {told["directory"]} == aside


def test_brokers_that_know_of_later_epochs_than_new_controllers_say_what_to_do() -> None:
    """As `docs/operate/cluster.md` has it: without the old metadata log they join, and keep their records."""
    fleet, topic, host, _ = begun()
    put(host, "t-0", IDENTITY, identity_text(topic.topic_id))
    controller = fleet.hosts[1]
    for _ in range(3):
        controller.boot()
        fleet.wait(3_000)
    controller.format()
    voter = Voter(ReplicaKey(1, controller.directory_id), controller.voter.endpoints)
    controller.disks -= 1
    controller.format(VoterSet([voter]))
    controller.boot()
    host.notes.clear()
    host.boot()
    fleet.wait(5_000)
    assert host.stage is not Stage.SERVING
    (told,) = [fields["reason"] for name, fields in host.notes if name == "quorum: refused"]
    assert "move __cluster_metadata-0 out of its data directory" in told
    for name in [name for name in host.disk.files if name.startswith("__cluster_metadata-0")]:
        host.disk.files.pop(name)
    host.boot()
    fleet.until(lambda: host.stage is Stage.SERVING)
    assert left(host) == {ASIDE.format(topic.topic_id.hex())}


def test_what_unknown_topics_have_left_is_kept_though_another_has_the_name() -> None:
    _, topic, host, _ = begun()
    former = Uuid(b"what was there a")
    put(host, "t-0", IDENTITY, identity_text(former))
    for name in [name for name in host.disk.files if name.startswith("t-0/0")]:
        host.disk.perform(Unlink(File(name)))
    host.boot()
    host.cluster.serve()
    assert host.image.topic("t").topic_id == topic.topic_id
    assert ASIDE.format(former.hex()) in left(host)


def test_a_node_on_its_own_that_has_lost_its_metadata_writes_over_nothing() -> None:
    topic = Topic()
    topic.write(b"old")
    former, disk = topic.id, topic.world.disk
    records = bytes(disk.files[FIRST.format("t-0")].data)
    for name in [name for name in disk.files if name.startswith("__cluster_metadata-0/")]:
        disk.perform(Unlink(File(name)))
    topic.world.restart()
    topic.id, topic.writer = topic.world.create("t"), topic.world.connect()
    topic.write(b"new")
    assert bytes(disk.files[FIRST.format(ASIDE.format(former.hex()))].data) == records


def test_what_lies_in_a_directory_of_no_topic_does_not_come_into_the_topic_that_gets_its_name() -> None:
    world = World()
    old = [bytearray(batch(value)) for value in (b"a", b"b", b"c")]
    for offset, one in enumerate(old):
        one[:8] = offset.to_bytes(8, "big")
    put(world, "t-0", "00000000000000000000.log", b"".join(old))
    world.restart()
    assert ("warning", "directory of no topic") in world.notes
    topic_id = world.create("t")
    assert only(world.connect().ask(producing(topic_id, batch(b"x")))).error_code == 0
    (aside,) = left(world) - {"t-0"}
    assert aside == ASIDE.format(topic_id.hex())
    assert bytes(world.disk.files[File(FIRST.format(aside))].data) == b"".join(old)
    world.restart(Random(1))
    assert world.node.partitions.find("t", 0).log.log_end_offset == 1


@pytest.mark.parametrize("is_own", [True, False])
def test_the_chain_decides_about_an_only_replica_without_a_topic_id(is_own) -> None:
    topic = Topic()
    topic.write(b"old")
    world = topic.world
    world.server.handle(Terminated("SIGTERM"), world.now)
    world.run()
    if not is_own:
        name = FIRST.format("t-0").replace(".log", CHAIN)
        links = decode(bytes(world.disk.files[name].data), seed(topic.id, 0), 0)
        put(
            world,
            "t-0",
            name.partition("/")[2],
            b"".join(encode(one, seed(ZERO_UUID, 0), 0) for one in links),
        )
    world.disk.perform(Unlink(File(f"t-0/{IDENTITY}")))
    world.restart()
    log = world.node.partitions.find("t", 0).log
    assert (log.is_damaged, log.log_end_offset) == ((False, 1) if is_own else (True, 0))
    assert b"old" in world.disk.files[FIRST.format("t-0")].data
