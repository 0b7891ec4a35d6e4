"""The rights that Kafka documents for each API, a valid request of each, and users who have or lack these rights."""

from rafka.client.security.acls import creation, deletion
from rafka.core.api import APIS
from rafka.core.api_rules import API_KEYS, RULES
from rafka.core.config.security.authorization import STANDARD_AUTHORIZER
from rafka.core.errors import ErrorCode
from rafka.core.events import Connected, Disconnected, Requested
from rafka.core.message import Message, decode, encode
from rafka.core.node.quorum.config import METADATA_TOPIC, METADATA_TOPIC_ID
from rafka.core.security.acl.model import (
    CLUSTER_NAME,
    OPERATIONS,
    Acl,
    AclOperation,
    AclPermission,
    ResourceType,
)
from rafka.core.shape import evolve
from rafka.sim.protocol.requests import NAME, RequestBuilder
from rafka.sim.random_streams import RandomStream
from tests.core.node.fleet import Fleet
from tests.core.node.quorum_nodes import CLIENTS, CONTROLLERS, creates
from tests.core.node.world import PORT, Client, World, key_of

SETTINGS = {
    "authorizer.class.name": STANDARD_AUTHORIZER,
    "super.users": "User:ANONYMOUS",
    "group.initial.rebalance.delay.ms": "0",
    **{
        f"{topic}.{name}": "1"
        for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
        for name in ("num.partitions", "replication.factor")
    },
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.min.isr": "1",
}
RIGHTS = {
    f"{kind.label}.{one.label}": (one, kind) for kind, operations in OPERATIONS.items() for one in operations
}
_TABLE = {
    "": """ApiVersions GetTelemetrySubscriptions PushTelemetry ListGroups ListTransactions DescribeCluster SaslHandshake
        SaslAuthenticate RenewDelegationToken ExpireDelegationToken DescribeDelegationToken""",
    "Topic.Write": "Produce",
    "Topic.Read": "Fetch DescribeProducers",
    "Topic.Describe": "ListOffsets Metadata DescribeTopicPartitions OffsetForLeaderEpoch DescribeErasures",
    "Topic.Create": "CreateTopics",
    "Topic.Delete": "DeleteRecords DeleteTopics EraseRecords",
    "Topic.Alter": "CreatePartitions",
    "Topic.DescribeConfigs": "DescribeConfigs",
    "Topic.AlterConfigs": "AlterConfigs IncrementalAlterConfigs",
    "Group.Read": "JoinGroup SyncGroup Heartbeat LeaveGroup StreamsGroupTopologyDescriptionUpdate ShareAcknowledge",
    "Group.Read Topic.Describe": "ConsumerGroupHeartbeat ShareGroupHeartbeat StreamsGroupHeartbeat",
    "Group.Read Topic.Read": "OffsetCommit AlterShareGroupOffsets ShareFetch",
    "Group.Describe": "FindCoordinator DescribeGroups ConsumerGroupDescribe ShareGroupDescribe StreamsGroupDescribe",
    "Group.Describe Topic.Describe": "OffsetFetch DescribeShareGroupOffsets",
    "Group.Delete": "DeleteGroups",
    "Group.Delete Topic.Read": "OffsetDelete DeleteShareGroupOffsets",
    "TransactionalId.Write": "InitProducerId EndTxn",
    "TransactionalId.Write Topic.Write": "AddPartitionsToTxn",
    "TransactionalId.Write Group.Read": "AddOffsetsToTxn",
    "TransactionalId.Write Group.Read Topic.Read": "TxnOffsetCommit",
    "TransactionalId.Describe": "DescribeTransactions",
    "User.CreateTokens": "CreateDelegationToken",
    "Cluster.Describe": """DescribeAcls DescribeLogDirs DescribeQuorum ListPartitionReassignments
        DescribeUpgrade DescribeStorage DescribeBackup DescribeLoad DescribeUserScramCredentials""",
    "Cluster.Describe TransactionalId.Write": "CutLogs",
    "Cluster.DescribeConfigs": "DescribeClientQuotas ListConfigResources DescribeMirrors DescribeLag DescribeUser",
    "Cluster.AlterConfigs": "AlterClientQuotas RevokeUser",
    "Cluster.Alter": """AlterMirror CreateAcls DeleteAcls AlterReplicaLogDirs ElectLeaders AlterPartitionReassignments
        UpdateFeatures AlterUserScramCredentials UnregisterBroker UnregisterController AddRaftVoter RemoveRaftVoter""",
    "Cluster.ClusterAction": """WriteTxnMarkers Vote BeginQuorumEpoch EndQuorumEpoch FetchSnapshot UpdateRaftVoter
        Envelope AlterPartition BrokerRegistration BrokerHeartbeat AllocateProducerIds ControllerRegistration
        AssignReplicasToDirs InitializeShareGroupState ReadShareGroupState WriteShareGroupState DeleteShareGroupState
        UpdateMirror ReadShareGroupStateSummary UpdateExtents BackUpLogs""",
}
NEEDED = {api: tuple(rights.split()) for rights, apis in _TABLE.items() for api in apis.split()}
_FIELDS = {
    "Produce.transactional_id": None,
    **dict.fromkeys(("transactional_id", "v3_and_below_transactional_id", "owner_principal_name"), NAME),
    **{f"{kind}GroupDescribe.group_ids": ("absent",) for kind in ("Consumer", "Share", "Streams")},
    **{f"{api}.group_id": "offsets" for api in ("OffsetCommit", "OffsetDelete")},
    **{f"{kind}Registration.cluster_id": "another" for kind in ("Broker", "Controller")},
    **dict.fromkeys(("resource_type_filter", "permission_type", "operation"), 2),
    **dict.fromkeys(("pattern_type_filter", "resource_pattern_type"), 3),
    "ShareAcknowledge.member_id": "stranger",
    "OffsetFetch.member_id": None,
    "owner_principal_type": "User",
    "transactional_ids": (NAME,),
    "include_topic_authorized_operations": True,
    "include_cluster_authorized_operations": True,
    "include_authorized_operations": True,
    "DescribeErasures.list_from": -1,
    "EraseRecords.stored_partition": -1,
    "OpData.value": 1.0,
    "validate_only": True,
    "Metadata.allow_auto_topic_creation": False,
}
DENIALS = {code for code in ErrorCode if code.name.endswith("AUTHORIZATION_FAILED")}


def needed(api, version, *, on_controller=False):
    if (api == "AddPartitionsToTxn" and version >= 4) or (api == "Fetch" and on_controller):
        return ("Cluster.ClusterAction",)
    return ("Cluster.Alter",) if api == "DescribeCluster" and on_controller else NEEDED[api]


def request_of(api, version, topic_id, **fields):
    known = {**_FIELDS, "topic_id": topic_id, **fields}
    return RequestBuilder(APIS[API_KEYS[api]], version, known, RandomStream(0, "valid"), 0).build()


def request_for(role, api, version, topic_id, **fields):
    if (role, api) != ("controller", "Fetch"):
        return request_of(api, version, topic_id, **fields)
    request = request_of(api, version, METADATA_TOPIC_ID, topic=METADATA_TOPIC, cluster_id="another")
    (request.replica_state if version >= 15 else request).replica_id = 1000
    return request


def group_creations(topic=NAME):
    """The requests that create the groups whose offsets `request_of` deletes."""
    yield request_of("OffsetCommit", 9, None, name=topic), 9
    yield request_of("AlterShareGroupOffsets", 0, None, **{"AlterShareGroupOffsets.topic_name": topic}), 0


def acl(user, right, name="*", **more):
    operation, kind = RIGHTS[right]
    return Acl(
        f"User:{user}", operation, kind, CLUSTER_NAME if kind is ResourceType.CLUSTER else name, **more
    )


def only(rights):
    """The user who has these rights on all resources, and no others."""
    return "_".join(["only", *rights]).replace(".", "")


def without(right):
    """The user who has every right but one."""
    return f"without_{right}".replace(".", "")


def users():
    """Return the ACLs by user."""
    sets = [
        tuple(one for one in rights if one != lost) for rights in NEEDED.values() for lost in (*rights, None)
    ]
    found = {only(rights): [acl(only(rights), one) for one in rights] for rights in (*sets, *zip(RIGHTS))}
    for right in RIGHTS:
        everything = {acl(without(right), one)._replace(operation=AclOperation.ALL) for one in RIGHTS}
        found[without(right)] = [
            *sorted(everything),
            acl(without(right), right, permission=AclPermission.DENY),
        ]
    return found


def leaves(content, path=""):
    """Yield the path and the value of every field of a message."""
    if isinstance(content, Message):
        for field in content.__slots__:
            yield from leaves(getattr(content, field), f"{path}.{field}")
    elif isinstance(content, list):
        for one in content:
            yield from leaves(one, path)
    else:
        yield path, content


def denials(response):
    codes = (
        one for path, one in leaves(response) if path.endswith("error_code") and "topic_config" not in path
    )
    return {ErrorCode(code).name.removesuffix("_AUTHORIZATION_FAILED") for code in codes if code in DENIALS}


class AclWorld(World):
    """A broker with an authorizer. A connection without a user is the administrator's."""

    def __init__(self, **settings):
        super().__init__(**SETTINGS | settings)

    def login(self, user, host="127.0.0.1"):
        conn = 1 + len(self.clients)
        client = self.clients[conn] = Client(self, conn)
        self.server.handle(
            Connected(conn, f"{host}:50000", "127.0.0.1", PORT, principal=f"User:{user}"), self.now
        )
        return client

    def grant(self, *acls):
        assert not any(one.error_code for one in self.connect().ask(creation(*acls)).results)

    def withdraw(self, *acls):
        assert all(one.matching_acls for one in self.connect().ask(deletion(*acls)).filter_results)


def coordinator_lookups():
    for key_type, key in enumerate(("g", "t", "g:AAAAAAAAAAAAAAAAAAAAAg:0")):
        yield request_of("FindCoordinator", 6, None, key_type=key_type, coordinator_keys=(key,))


def ask_as(host, user, body, version=None, port=CLIENTS, peer="127.0.0.1", groups=()):
    """Ask a host of a fleet, with the request and the response encoded on the way."""
    version = APIS[key_of(body)].last_stable_version if version is None else version
    host.conns += 1
    conn, body = host.conns, decode(type(body), version, memoryview(bytearray(encode(body, version))))
    host.node.handle(
        Connected(conn, f"{peer}:5", "127.0.0.1", port, host.listener_at(port), f"User:{user}"), host.now
    )
    host.node.router.connected(conn, evolve(host.node.router.clients[conn], groups=groups))
    host.node.handle(Requested(conn, 1, key_of(body), version, "test", body), host.now)
    host.run()
    host.cluster.until(lambda: conn in host.answers)
    response = host.sent(host.answers.pop(conn))
    host.node.handle(Disconnected(conn, "done"), host.now)
    return decode(type(response), version, encode(response, version))


class Matrix:
    """A cluster of one node, with a topic, the coordinators and all `users`."""

    def __init__(self):
        fleet = Fleet(1)
        self.host = host = fleet.found(1, **SETTINGS)
        fleet.serve()
        self.topic_id = host.answer(creates(NAME)).topics[0].topic_id
        for request in (
            *coordinator_lookups(),
            creation(*(one for acls in users().values() for one in acls)),
        ):
            host.answer(request)
        for request, version in group_creations():
            ask_as(host, "ANONYMOUS", request, version)

    def ask(self, user, role, api, version, **fields):
        port = CONTROLLERS if role == "controller" else CLIENTS
        return ask_as(
            self.host, user, request_for(role, api, version, self.topic_id, **fields), version, port
        )


def versions_of(api):
    found = APIS[API_KEYS[api]]
    return range(found.request.VERSIONS[0], found.last_stable_version + 1)


CASES = [
    (role, rule.api.name)
    for rule in RULES.values()
    for role in rule.api.listeners
    if not rule.api.name.startswith("Sasl")  # the session answers these
]


NODES = SETTINGS | {"super.users": "User:node"}


def connect_as_node(host, port):
    host.conns += 1
    host.node.handle(
        Connected(host.conns, "127.0.0.1:5", "127.0.0.1", port, host.listener_at(port), "User:node"), host.now
    )
    return host.conns
