"""A randomized model of a cluster as its controller sees it, with an oracle of each broker's real data.

Brokers start, crash and lose unsynced data, fall silent, return as new incarnations, and shut down cleanly. Leaders
alter the ISR with current and stale epochs, partitions move, elections are requested, and the controller fails over.
The invariants are the controller's part of the simulator's IS1, IS2, IS5, IS9, IS10 and IS11:

    after each record     the image is valid; partition epochs rise by one, leader epochs with each leader
    after each decision   leaders and ISR members are active; a leaderless partition has no candidate; with ELR,
                          every ISR and ELR member has all committed records
    always                deciding changes nothing; the image is the fold of the records; broker epochs grow

`complete` is the oracle: by partition, the brokers with all committed records. A running leader with a large enough ISR
at once commits a new record, which only that ISR has.
"""

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from rafka.core.api import assign_replicas_to_dirs_request as to_dirs
from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.alter_partition_request import (
    AlterPartitionRequest,
    BrokerState,
    PartitionData,
    TopicData,
)
from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest
from rafka.core.api.create_partitions_request import CreatePartitionsRequest, CreatePartitionsTopic
from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.elect_leaders_request import ElectLeadersRequest
from rafka.core.api.unregister_broker_request import UnregisterBrokerRequest
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.metadata.image import NO_LEADER
from rafka.core.metadata.nodes.directories import is_online
from rafka.core.metadata.partition_image import RECOVERED, RECOVERING
from rafka.core.stored.broker_registration_change_record import BrokerRegistrationChangeRecord
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.register_broker_record import RegisterBrokerRecord
from rafka.sim.clients import requests
from tests.core.metadata.cluster import SESSION_MS, ControllerWithBrokers, directory_of

NODES = (1, 2, 3, 4)
RACKS = {1: "a", 2: "a", 3: "b", 4: None}
NAMES = ("s", "t")
PREFERRED, UNCLEAN = 0, 1
nodes = st.sampled_from(NODES)
names = st.sampled_from(NAMES)


def shape(partition):
    """The significant fields of a partition, for comparison."""
    return tuple(getattr(partition, field) for field in partition.__match_args__)


def shape_of(image):
    """The parts of an image that are derived from records."""
    return {
        "topics": {
            (name, topic.topic_id): [shape(p) for p in topic.partitions]
            for name, topic in image.topics.items()
        },
        "brokers": {
            node_id: tuple(getattr(broker, field) for field in broker.__match_args__)
            for node_id, broker in image.brokers.items()
        },
        "configs": (dict(image.topic_configs), dict(image.broker_configs)),
        "rest": (dict(image.features), image.next_producer_id, image.offset, dict(image.colliding)),
    }


class Watched(ControllerWithBrokers):
    """A cluster that checks every decision before and after its commit."""

    def __init__(self, **settings):
        self.complete = {}
        self.running = {}
        self.greatest_epoch = -1
        self.may_be_unclean = frozenset()
        self.joining = frozenset()
        self.lost = frozenset()
        self.heard = {}
        super().__init__(**settings)

    def decide(self, request, version=None, **how):
        before = shape_of(self.image)
        decision = super().decide(request, version, **how)
        assert shape_of(self.image) == before, "deciding changed the image"
        return decision

    def commit(self, decision):
        configures = any(isinstance(one, ConfigRecord) for one in decision.records[:1])
        for record in decision.records:
            before = self._before(record)
            if isinstance(record, RegisterBrokerRecord):
                self._check_epoch(record)
            super().commit(type(decision)([record], []))
            self.image.check()
            self._check_change(record, before, configures)
        self._settle()

    # ---- each record -------------------------------------------------------------------------

    def _before(self, record):
        if isinstance(record, PartitionChangeRecord):
            assert record.topic_id in self.image.topics_by_id, "a record of no topic"
            return self.image.topics_by_id[record.topic_id].partitions[record.partition_id]
        if isinstance(record, BrokerRegistrationChangeRecord):
            assert self.image.brokers[record.broker_id].epoch == record.broker_epoch, "of another incarnation"
            return self.image.brokers[record.broker_id]
        return None

    def _check_epoch(self, record):
        known = self.image.brokers.get(record.broker_id)
        if known is None or known.incarnation_id != record.incarnation_id:
            assert record.broker_epoch > self.greatest_epoch, "a broker epoch that was there before"
            self.greatest_epoch = record.broker_epoch
        else:
            assert record.broker_epoch == known.epoch, "an incarnation has one epoch"

    def _check_change(self, record, before, configures):
        if isinstance(record, PartitionRecord):
            self.complete[record.topic_id, record.partition_id] = frozenset(record.isr)
        if not isinstance(record, PartitionChangeRecord):
            return
        topic = self.image.topics_by_id[record.topic_id]
        after = topic.partitions[record.partition_id]
        assert after.partition_epoch == before.partition_epoch + 1
        assert after.leader_epoch - before.leader_epoch in (0, 1)
        if after.leader != before.leader or not set(before.replicas) <= set(after.replicas):
            assert after.leader_epoch == before.leader_epoch + 1, "a change of leader without an epoch"
        assert (
            shape(after)[:5] != shape(before)[:5]
            or shape(after)[8:] != shape(before)[8:]
            or (after.leader != before.leader)
            or configures  # a higher minimum needs only a new epoch
        ), "a change that changes nothing"
        if not self.image.has_elr:
            assert after.isr, "an ISR became empty"
        self._check_election(topic, before, after)
        self._check_arrival(before, after)

    def _check_election(self, topic, before, after):
        key = (topic.topic_id, after.index)
        if after.leader in (NO_LEADER, before.leader):
            return
        clean = (
            after.leader in before.isr
            or after.leader in self.joining
            or (not before.isr and after.leader in before.elr)
            or (after.leader in before.elr and after.isr == (after.leader,))
        )
        if clean:
            if after.leader not in self.complete[key]:
                assert not self.image.has_elr, "a leader that lost records without a report"
                assert before.isr == (after.leader,), "not the last that was in sync"
                self.complete[key] = frozenset((after.leader,))
            return
        assert after.leader_recovery_state == RECOVERING, "an unclean leader that is not marked as recovering"
        assert after.isr == (after.leader,)
        others = {*before.isr, *before.elr} - self.lost
        was_last = before.last_known_elr == (after.leader,) and not others
        allowed = key in self.may_be_unclean or self._allows_unclean(topic) or was_last
        assert allowed, "an unclean leader that was not allowed"
        self.complete[key] = frozenset((after.leader,))

    def _check_arrival(self, before, after):
        if before.adding_replicas and not after.adding_replicas:
            arrived = set(before.adding_replicas) & set(after.replicas) - set(after.removing_replicas)
            assert arrived <= set(after.isr), "a move was complete before the new replicas were in sync"
            assert after.replicas, "no replica is left"

    # ---- each decision -----------------------------------------------------------------------

    def _settle(self):
        live = set()
        for topic in self.image.topics.values():
            for partition in topic.partitions:
                live.add((topic.topic_id, partition.index))
                self._check_partition(topic, partition)
        self.complete = {key: who for key, who in self.complete.items() if key in live}

    def _check_partition(self, topic, partition):
        key = (topic.topic_id, partition.index)
        isr, elr = partition.isr, partition.elr
        minimum = self._minimum(topic, partition)
        inactive = [one for one in isr if not self._may_lead(one, partition)]
        if partition.leader == NO_LEADER:
            assert not inactive or len(isr) == 1, "several in sync, and some of them not there"
            candidates = isr or elr
            assert not [one for one in candidates if self._may_lead(one, partition)], "a replica could lead"
        else:
            assert not inactive, "a member of the ISR is not there"
        assert not (elr and len(isr) >= minimum), "eligible leaders though enough are in sync"
        assert not elr or self.image.has_elr
        assert not partition.last_known_elr or partition.leader == NO_LEADER, "a last leader beside a leader"
        if self.image.has_elr:
            lost = set(isr + elr) - self.complete[key]
            assert not lost, f"{lost} of {isr} and {elr} do not have everything"
        is_led = self.running.get(partition.leader) == self._epoch(partition.leader)
        if partition.leader != NO_LEADER and is_led and len(isr) >= minimum:
            self.complete[key] = frozenset(isr)

    def _may_lead(self, node_id, partition):
        broker = self.image.brokers.get(node_id)
        return broker is not None and broker.is_active and is_online(partition.directory_of(node_id), broker)

    def _epoch(self, node_id):
        broker = self.image.brokers.get(node_id)
        return None if broker is None else broker.epoch

    def _minimum(self, topic, partition):
        settled = len(partition.replicas) - len(partition.adding_replicas)
        return min(int(self.image.own_config(topic.name).get("min.insync.replicas", "1")), settled)

    def _allows_unclean(self, topic):
        return self.image.own_config(topic.name).get("unclean.leader.election.enable") == "true"


class ControllerModel(RuleBasedStateMachine):
    """The random operations on one cluster."""

    @initialize(elr=st.booleans(), patience_ms=st.sampled_from(("-1", "20000")))
    def begin(self, elr, patience_ms):
        self.cluster = Watched(
            elr=elr, racks=RACKS, compares=False, **{"broker.replacement.delay.ms": patience_ms}
        )
        self.stopped = {}
        self.leaving = {}
        self.reported = {}
        for node_id in NODES[:3]:
            self.start(node_id)
            self.heartbeat(node_id, 0, "plain")
        self.create("t", 3, 2, 2, unclean=False)

    # ---- brokers -----------------------------------------------------------------------------

    @rule(node_id=nodes)
    def start(self, node_id):
        """Start a broker. It has all its data only after a clean shutdown."""
        cluster = self.cluster
        known = cluster.image.brokers.get(node_id)
        was_clean = node_id in self.stopped
        request = cluster.registration(
            node_id,
            previous_broker_epoch=self.stopped.get(node_id, -1),
            log_dirs=[directory_of(node_id, place) for place in range(2 if node_id == 2 else 1)],
        )
        if known is not None and self._session(node_id, known.epoch) and not was_clean:
            refused = cluster.ask(request)
            assert refused.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION, "two processes with one id"
            return
        if not was_clean:
            for key, who in cluster.complete.items():
                cluster.complete[key] = who - {node_id}
        cluster.lost = frozenset(() if was_clean else (node_id,))
        answer = cluster.ask(request)
        cluster.lost = frozenset()
        assert answer.error_code == 0, "no other process is there"
        assert answer.broker_epoch == cluster.broker(node_id).epoch
        assert cluster.broker(node_id).fenced
        cluster.running[node_id] = answer.broker_epoch
        self.stopped.pop(node_id, None)

    @rule(node_id=nodes)
    def amend(self, node_id):
        """Repeat the registration of a running broker."""
        cluster = self.cluster
        known = cluster.image.brokers.get(node_id)
        if known is None or cluster.running.get(node_id) != known.epoch:
            return
        request = cluster.registration(
            node_id, incarnation_id=known.incarnation_id, log_dirs=list(known.directories)
        )
        answer = cluster.ask(request)
        assert (answer.error_code, answer.broker_epoch) == (0, known.epoch)
        after = cluster.broker(node_id)
        assert (after.fenced, after.in_controlled_shutdown) == (known.fenced, known.in_controlled_shutdown)

    @rule(node_id=nodes)
    def crash(self, node_id):
        self.cluster.running.pop(node_id, None)

    @rule(
        node_id=nodes,
        behind=st.integers(0, 3),
        kind=st.sampled_from(("plain", "plain", "plain", "fence", "shutdown", "offline")),
    )
    def heartbeat(self, node_id, behind, kind):
        cluster = self.cluster
        epoch = cluster.running.get(node_id)
        if epoch is None:
            return
        before = cluster.image.brokers.get(node_id)
        reached = max(cluster.image.offset - behind, 0)
        answer = cluster.ask(
            BrokerHeartbeatRequest(
                broker_id=node_id,
                broker_epoch=epoch,
                current_metadata_offset=reached,
                want_fence=kind == "fence",
                want_shut_down=kind == "shutdown",
                offline_log_dirs=[directory_of(node_id)] if kind == "offline" else [],
            )
        )
        known = cluster.image.brokers.get(node_id)
        if known is None or known.epoch != epoch:
            assert answer.error_code == ErrorCode.STALE_BROKER_EPOCH, "a heartbeat of a former incarnation"
            return
        cluster.heard[node_id, epoch] = cluster.mono
        self.reported[node_id, epoch] = reached
        assert (answer.error_code, answer.is_fenced) == (0, known.fenced)
        if known.in_controlled_shutdown and not before.in_controlled_shutdown:
            self.leaving[node_id, epoch] = cluster.image.offset
        if answer.should_shut_down:
            if before.in_controlled_shutdown and not before.fenced:
                self._check_leave(node_id, epoch)
            assert kind == "shutdown" or known.in_controlled_shutdown
            leads = [p for t in cluster.image.topics.values() for p in t.partitions if p.leader == node_id]
            assert known.fenced, "it stops and others think that it is there"
            assert not leads, "it stops as a leader"
            cluster.running.pop(node_id)
            self.stopped[node_id] = epoch

    def _check_leave(self, node_id, epoch):
        for other in self.cluster.image.brokers.values():
            if other.is_active:
                reached = self.reported.get((other.node_id, other.epoch), -1)
                assert reached >= self.leaving[node_id, epoch], (
                    "it stops before all brokers know the new leaders"
                )

    @rule(name=names, index=st.integers(0, 2), place=st.integers(0, 1))
    def assign(self, name, index, place):
        """Report a replica's directory from the broker that has two."""
        cluster = self.cluster
        topic, before = self._partition(name, index)
        if topic is None or cluster.running.get(2) != self._epoch(2):
            return
        wanted = to_dirs.TopicData(
            topic_id=topic.topic_id, partitions=[to_dirs.PartitionData(partition_index=before.index)]
        )
        directory = to_dirs.DirectoryData(id=directory_of(2, place), topics=[wanted])
        request = to_dirs.AssignReplicasToDirsRequest(
            broker_id=2, broker_epoch=cluster.running[2], directories=[directory]
        )
        is_unled = 2 in before.replicas and before.leader == NO_LEADER and len(before.replicas) > 1
        is_lost = is_unled and not is_online(before.directory_of(2), cluster.broker(2))
        (answer,) = cluster.ask(request).directories[0].topics[0].partitions
        if is_lost:
            assert answer.error_code == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, "it would lead with nothing"
            return
        assert answer.error_code == (0 if 2 in before.replicas else ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if 2 in topic.partitions[before.index].replicas:  # a move that was waiting may be over now
            assert topic.partitions[before.index].directory_of(2) == directory_of(2, place)

    @rule(node_id=nodes, ago=st.integers(1, 9))
    def zombie(self, node_id, ago):
        """Deliver a delayed request of an earlier incarnation."""
        known = self.cluster.image.brokers.get(node_id)
        epoch = -1 if known is None else known.epoch - ago
        answer = self.cluster.ask(BrokerHeartbeatRequest(broker_id=node_id, broker_epoch=epoch))
        assert answer.error_code == ErrorCode.STALE_BROKER_EPOCH

    @rule(node_id=nodes)
    def unregister(self, node_id):
        cluster = self.cluster
        is_known = node_id in cluster.image.brokers
        cluster.lost = frozenset((node_id,))
        answer = cluster.ask(UnregisterBrokerRequest(broker_id=node_id))
        cluster.lost = frozenset()
        assert answer.error_code == (0 if is_known else ErrorCode.BROKER_ID_NOT_REGISTERED)
        # An unregistered broker has no session and guarantees no data.
        self.stopped.pop(node_id, None)
        for key, who in cluster.complete.items():
            if cluster.image.has_elr:
                cluster.complete[key] = who - {node_id}

    # ---- time and controllers ----------------------------------------------------------------

    @rule(ms=st.sampled_from((100, 2000, 5000, SESSION_MS + 1)))
    def time(self, ms):
        cluster = self.cluster
        cluster.advance(ms)
        was_active = [b for b in cluster.image.brokers.values() if not b.fenced]
        cluster.tick()
        for broker in was_active:
            is_alive = self._session(broker.node_id, broker.epoch)
            assert cluster.broker(broker.node_id).fenced != is_alive, (
                "fenced though alive, or the other way round"
            )

    @rule()
    def beat(self):
        """Send a heartbeat from every running broker."""
        for node_id in NODES:
            self.heartbeat(node_id, 0, "plain")

    @rule()
    def fail_over(self):
        """Activate another controller with the committed records."""
        cluster = self.cluster
        image = cluster.replayed()
        assert shape_of(image) == shape_of(cluster.image), "the image is not the fold of its records"
        cluster.image = image
        cluster.controller = cluster.new_controller(image)
        cluster.controller.activate(cluster.now)
        for broker in image.brokers.values():
            if not broker.fenced:
                cluster.heard[broker.node_id, broker.epoch] = cluster.mono
            else:
                cluster.heard.pop((broker.node_id, broker.epoch), None)

    def _session(self, node_id, epoch):
        last = self.cluster.heard.get((node_id, epoch))
        return last is not None and self.cluster.mono - last <= SESSION_MS * 1_000_000

    # ---- topics ------------------------------------------------------------------------------

    @rule(
        name=names,
        partitions=st.integers(1, 3),
        factor=st.integers(1, 4),
        minimum=st.integers(1, 3),
        unclean=st.booleans(),
    )
    def create(self, name, partitions, factor, minimum, unclean):
        configs = {"min.insync.replicas": minimum, "unclean.leader.election.enable": str(unclean).lower()}
        wanted = CreatableTopic(
            name=name,
            num_partitions=partitions,
            replication_factor=factor,
            configs=[CreatableTopicConfig(name=key, value=str(value)) for key, value in configs.items()],
        )
        (result,) = self.cluster.ask(CreateTopicsRequest(topics=[wanted])).topics
        if result.error_code == 0:
            for partition in self.cluster.image.topic(name).partitions:
                assert len(partition.replicas) == factor
                assert self.cluster._may_lead(partition.replicas[0], partition)

    @rule(name=names, more=st.integers(1, 2))
    def extend(self, name, more):
        topic = self.cluster.image.topic(name)
        if topic is not None and len(topic.partitions) < 5:
            wanted = CreatePartitionsTopic(name=name, count=len(topic.partitions) + more, assignments=None)
            self.cluster.ask(CreatePartitionsRequest(topics=[wanted]))

    @rule(name=names)
    def delete(self, name):
        self.cluster.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name=name)]))

    @rule(name=names, minimum=st.integers(1, 3))
    def alter_minimum(self, name, minimum):
        self.cluster.ask(requests.alter_configs(TOPIC, name, {"min.insync.replicas": str(minimum)}))

    # ---- partitions --------------------------------------------------------------------------

    def _partition(self, name, index):
        image = self.cluster.image
        topic = image.topic(name) or next(iter(image.topics.values()), None)
        if topic is None:
            return None, None
        return topic, topic.partitions[index % len(topic.partitions)]

    @rule(name=names, index=st.integers(0, 2), data=st.data())
    def alter(self, name, index, data):
        """Propose an ISR from a current or stale leader."""
        cluster = self.cluster
        topic, before = self._partition(name, index)
        if topic is None:
            return
        lie = data.draw(st.sampled_from(("",) * 6 + ("sender", "isr", "member", "leader", "partition")))
        shift = data.draw(st.sampled_from((-1, 1)))
        sender = data.draw(nodes) if lie == "sender" else before.leader
        if sender not in cluster.running:
            return
        isr = [one for one in before.replicas if one == sender or data.draw(st.booleans())]
        if lie == "isr":
            isr = data.draw(st.sampled_from(([], [before.leader] * 2, [*before.replicas[1:]], list(NODES))))
        shifts = dict.fromkeys(isr, shift if lie == "member" else 0)
        off_leader, off_partition = (shift if lie == what else 0 for what in ("leader", "partition"))
        recovery = data.draw(st.sampled_from((RECOVERED, RECOVERED, RECOVERED, RECOVERING)))
        named = [BrokerState(broker_id=one, broker_epoch=self._epoch(one) + shifts[one]) for one in isr]
        request = AlterPartitionRequest(
            broker_id=sender,
            broker_epoch=cluster.running[sender],
            topics=[
                TopicData(
                    topic_id=topic.topic_id,
                    partitions=[
                        PartitionData(
                            partition_index=before.index,
                            leader_epoch=before.leader_epoch + off_leader,
                            partition_epoch=before.partition_epoch + off_partition,
                            new_isr_with_epochs=named,
                            leader_recovery_state=recovery,
                        )
                    ],
                )
            ],
        )
        may = (
            self._epoch(sender) == cluster.running[sender]
            and sender == before.leader
            and not off_leader
            and not off_partition
            and sender in isr
            and len(set(isr)) == len(isr)
            and set(isr) <= set(before.replicas)
            and all(cluster._may_lead(one, before) and not shifts[one] for one in isr)
            and (recovery == RECOVERED or (len(isr) == 1 and before.leader_recovery_state == RECOVERING))
        )
        if may:  # a leader adds only replicas that have caught up
            key = (topic.topic_id, before.index)
            cluster.complete[key] |= frozenset(isr)
            cluster.joining = frozenset(isr)
        length = len(cluster.log)
        response = cluster.ask(request)
        cluster.joining = frozenset()
        codes = [p.error_code for t in response.topics for p in t.partitions] or [response.error_code]
        is_agreed = codes[0] in (0, ErrorCode.NEW_LEADER_ELECTED)
        assert is_agreed == may, f"{codes} for {request}"
        if not may:
            assert len(cluster.log) == length, "refused, and done all the same"
            return
        after = topic.partitions[before.index]
        if codes[0] == 0:
            (told,) = response.topics[0].partitions
            assert (told.leader_epoch, told.partition_epoch) == (after.leader_epoch, after.partition_epoch)
            assert (told.leader_id, tuple(told.isr)) == (after.leader, after.isr)
            if after.replicas == before.replicas:
                assert set(after.isr) == set(isr)

    @rule(name=names, index=st.integers(0, 2), goal=st.lists(nodes, max_size=4, unique=True))
    def move(self, name, index, goal):
        self._reassign(name, index, goal)

    @rule(name=names, index=st.integers(0, 2))
    def cancel(self, name, index):
        topic, before = self._partition(name, index)
        self._reassign(name, index, None)
        if topic is None or not before.adding_replicas:
            return
        after = topic.partitions[before.index]
        if not after.adding_replicas:
            assert set(after.replicas) == set(before.replicas) - set(before.adding_replicas)

    def _reassign(self, name, index, target):
        topic, before = self._partition(name, index)
        if topic is None:
            return
        part = ReassignablePartition(partition_index=before.index, replicas=target)
        request = AlterPartitionReassignmentsRequest(
            topics=[ReassignableTopic(name=topic.name, partitions=[part])]
        )
        (answer,) = self.cluster.ask(request).responses[0].partitions
        after = topic.partitions[before.index]
        if answer.error_code:
            assert shape(after) == shape(before)
        elif target is not None:
            assert tuple(r for r in after.replicas if r not in after.removing_replicas) == tuple(target)

    @rule(kind=st.sampled_from((PREFERRED, UNCLEAN)))
    def elect(self, kind):
        cluster = self.cluster
        if kind == UNCLEAN:
            cluster.may_be_unclean = frozenset(
                (t.topic_id, p.index) for t in cluster.image.topics.values() for p in t.partitions
            )
        cluster.ask(ElectLeadersRequest(topic_partitions=None, election_type=kind))
        cluster.may_be_unclean = frozenset()

    # ---- helpers -----------------------------------------------------------------------------

    @precondition(lambda self: len(self.cluster.log) > 2)
    @rule()
    def fold(self):
        assert shape_of(self.cluster.replayed()) == shape_of(self.cluster.image)

    def _epoch(self, node_id):
        broker = self.cluster.image.brokers.get(node_id)
        return -2 if broker is None else broker.epoch
