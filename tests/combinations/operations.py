"""Performs each `TopicOperation` on a scenario, and applies its expected effect to the model.

An operation is a generator. It first prepares what it needs, such as a mirror, and then yields. The part after the
yield is the operation itself, which raises a RafkaError if the operation is refused.
"""

from functools import partial

from rafka.admin.backup.topics import TopicRestore, restore_topics
from rafka.admin.mirrors.failover import fail_over, promote
from rafka.client.errors import check
from rafka.client.script import call
from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse
from rafka.core.backup.catalogue import read_catalogue, read_sources
from rafka.core.config.combinations import SWITCHED_ON, TopicKind, TopicOperation
from rafka.core.config.resource_types import BROKER
from rafka.core.node.backup.restore import plan_restoration
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.raft.voters import NO_VOTERS
from rafka.sim.backup.restored import perform_at_once
from rafka.sim.world.disk import SimDisk
from tests.admin.simulated import SimulatedSession, no_progress, reader_of
from tests.combinations.cases import KINDS_LOST, SWITCHED_OFF
from tests.combinations.model import ABORTED, PartitionModel
from tests.combinations.scenario import SETTINGS_OF
from tests.mirrors.steps import follow_back

NEEDS_TWO_NODES = (TopicOperation.MOVE_REPLICA, TopicOperation.ADD_REPLICA)


def switch_on(kind, scenario):
    yield
    scenario.alter(SETTINGS_OF[kind])
    scenario.kinds.add(kind)
    scenario.model.has_been_compacted |= kind is TopicKind.COMPACTED


def switch_off(kind, scenario):
    yield
    if kind is TopicKind.TIERED:
        leader = scenario.site.leader(scenario.stored_name).process.machine.core
        log = leader.partitions.find(scenario.stored_name, 0).log
        local_start = max(log.log_start_offset, scenario.model.start)
        scenario.alter({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
        scenario.model.trim(local_start)
    else:
        scenario.alter(dict.fromkeys(SETTINGS_OF[kind]))
    scenario.kinds.remove(kind)


def add_partitions(scenario):
    yield
    clients, topic = scenario.clients, scenario.topic
    clients.admin("create_partitions", topic, 2)
    scenario.settle()
    assert clients.write(topic, (b"key", b"first"), index=1) == 0
    assert clients.values(topic, 1) == [b"first"]


def reassign(scenario, *, keeps_old_replica):
    def partition():
        return scenario.image.topics[scenario.stored_name].partitions[0]

    def ask(_topology):
        wanted = ReassignablePartition(partition_index=0, replicas=replicas)
        topic = ReassignableTopic(name=scenario.stored_name, partitions=[wanted])
        request = AlterPartitionReassignmentsRequest(topics=[topic], timeout_ms=1000)
        response = yield from call(request, AlterPartitionReassignmentsResponse)
        (result,) = response.responses[0].partitions
        check(result.error_code, scenario.topic, result.error_message)

    free_node = min(set(scenario.image.brokers).difference(partition().replicas))
    replicas = [
        free_node,
        *(node for node in partition().replicas if keeps_old_replica or node != partition().leader),
    ]
    yield
    scenario.site.script(ask)
    scenario.site.until(lambda: sorted(partition().isr) == sorted(partition().replicas) == sorted(replicas))


def restart(scenario):
    yield
    for host in scenario.site.hosts:
        host.crash(power=True)
    scenario.site.serve()


def upgrade(scenario):
    """Replace the previous release, which has written the topic, by this version on one node after the other, and finalize."""
    yield
    for site in filter(None, (scenario.east, scenario.west)):
        site.upgrade()


def _back_up(scenario):
    """Switch the backup on, and return its catalogue once it has a restore point."""
    store = scenario.world.store

    def catalogues():
        sources = perform_at_once(read_sources(), store)
        return [perform_at_once(read_catalogue(source), store) for source in sources]

    scenario.site.admin(
        "alter_configs", "", {"backup.enable": "true", "backup.interval.ms": "200"}, kind=BROKER
    )
    scenario.site.until(lambda: any(catalogue.points for catalogue in catalogues()))
    return catalogues()[0]


def restore_cluster(scenario):
    catalogue, store, hosts = _back_up(scenario), scenario.world.store, scenario.site.hosts
    voters = scenario.site.nodes()[0].quorum.raft.voters if len(hosts) > 1 else NO_VOTERS
    brokers = sorted(scenario.image.brokers)
    yield
    for host in hosts:
        host.crash(power=False)
    for node_id, host in zip(brokers, hosts, strict=True):
        plan = plan_restoration(catalogue, catalogue.points[-1], brokers, borrower=b"restored")
        restoration, disk = perform_at_once(plan, store), SimDisk()
        perform_at_once(restoration.write_logs(node_id, lambda *_: None), store, disk)
        host.disk.hold({**disk.copy(), DIRECTORY: None, **restoration.metadata_files(voters)})
    scenario.site.serve()
    scenario.kinds -= {*KINDS_LOST[TopicOperation.RESTORE_CLUSTER], TopicKind.MIRRORED}
    scenario.model.end_transaction(ABORTED)


def restore_topic(scenario):
    catalogue, site = _back_up(scenario), scenario.site
    yield
    names = {scenario.stored_name: f"{scenario.prefix}restored"}
    with SimulatedSession(site) as session:
        (restored,) = restore_topics(
            session, reader_of(site), catalogue, catalogue.points[-1], TopicRestore(names), no_progress
        )
    assert any("mirror.state" in note for note in restored.notes) == (TopicKind.MIRRORED in scenario.kinds)
    scenario.topic = "restored"
    scenario.kinds.discard(TopicKind.MIRRORED)
    _forget_compacted_records(scenario, names)
    scenario.model = scenario.model.produced_again()


def _forget_compacted_records(scenario, names):
    """Remove from the model what compaction has removed from the old topic, since the new offsets depend on that."""
    if scenario.model.has_been_compacted:
        (old_name,) = names
        remaining = scenario.site.values(old_name)
        required = scenario.model.required(is_committed=False)
        scenario.model.records = [
            record for record in scenario.model.records if record in required or record.value in remaining
        ]


def _took_over(scenario, site):
    """Note that a cluster has ended its mirror. That may skip offsets, but must show no further record."""
    scenario.site = site
    scenario.kinds -= {*KINDS_LOST[TopicOperation.PROMOTE], TopicKind.MIRRORED}
    scenario.model.end_transaction(ABORTED)
    end = site.range(scenario.topic)[1]
    assert end >= scenario.model.end
    scenario.model.end = end


def mirror_and_promote(scenario):
    scenario.mirror()
    yield
    scenario.west.drive(promote("m", [scenario.stored_name]), scenario.east, patience_ms=3_000)
    _took_over(scenario, scenario.west)


def fail_back(scenario):
    scenario.mirror()
    east, west = scenario.east, scenario.west
    west.drive(fail_over("m"))
    yield
    follow_back(east, west, [scenario.stored_name])
    _took_over(scenario, west)
    scenario.write([b"at-west"])
    scenario.await_copy(east, west)
    east.drive(promote("m"), west)
    _took_over(scenario, east)


def fork(scenario):
    yield
    scenario.fork("copy")
    scenario.kinds -= {*KINDS_LOST[TopicOperation.FORK], TopicKind.MIRRORED}


def erase(scenario):
    yield
    scenario.erase(b"eve")


def recreate(scenario):
    yield
    scenario.clients.admin("delete_topic", scenario.topic)
    if TopicKind.MIRRORED in scenario.kinds:  # the mirror creates the topic, and copies it again
        scenario.mirror()
    else:
        scenario.create(scenario.kinds)
        scenario.model = PartitionModel(has_been_compacted=TopicKind.COMPACTED in scenario.kinds)


OPERATIONS = {
    **{operation: partial(switch_on, kind) for operation, kind in SWITCHED_ON.items()},
    **{operation: partial(switch_off, kind) for operation, kind in SWITCHED_OFF.items()},
    TopicOperation.ADD_PARTITIONS: add_partitions,
    TopicOperation.MOVE_REPLICA: partial(reassign, keeps_old_replica=False),
    TopicOperation.ADD_REPLICA: partial(reassign, keeps_old_replica=True),
    TopicOperation.RESTART: restart,
    TopicOperation.UPGRADE: upgrade,
    TopicOperation.RESTORE_CLUSTER: restore_cluster,
    TopicOperation.RESTORE_TOPIC: restore_topic,
    TopicOperation.PROMOTE: mirror_and_promote,
    TopicOperation.FAIL_BACK: fail_back,
    TopicOperation.FORK: fork,
    TopicOperation.ERASE: erase,
    TopicOperation.RECREATE: recreate,
}
