"""The cluster, its brokers and its consumer groups."""

import re

from rafka.client.network.discovery import fetch_metadata
from rafka.client.reports.descriptions import offline_partitions
from rafka.client.reports.lag import GroupLag, group_lag
from rafka.client.script import Steps, persist
from rafka.web.errors import HttpError
from rafka.web.json_api import JsonObject
from rafka.web.rest.call import RestCall


async def list_clusters(call: RestCall) -> JsonObject:
    """List the one cluster."""
    return call.collection("Cluster", [await get_cluster(call)])


async def get_cluster(call: RestCall) -> JsonObject:
    """Describe the cluster."""
    names = ("acls", "brokers", "broker_configs", "consumer_groups", "topics")
    return call.resource(
        "Cluster",
        (),
        controller=call.link("brokers", call.metadata.controller_id),
        partition_reassignments=call.link("topics", "-", "partitions", "-", "reassignment"),
        **{name: call.link(name.replace("_", "-")) for name in names},
    )


async def list_brokers(call: RestCall) -> JsonObject:
    """List the brokers that are up."""
    return call.collection("Broker", _brokers(call))


async def get_broker(call: RestCall) -> JsonObject:
    """Describe a broker."""
    for broker in _brokers(call):
        if str(broker["broker_id"]) == call.name("broker_id"):
            return broker
    raise HttpError(404, f"There is no broker {call.name('broker_id')}.")


async def list_groups(call: RestCall) -> JsonObject:
    """List the groups."""
    groups = await call.caller.admin.list_groups()
    return call.collection(
        "ConsumerGroup", (_group(call, one.group_id, one.state, one.type) for one in groups)
    )


async def get_group(call: RestCall) -> JsonObject:
    """Describe a group."""
    group = (await _lag(call)).group
    return _group(call, group.group_id, group.state, group.type)


async def delete_group(call: RestCall) -> None:
    """Delete a group that has no members."""
    await call.caller.admin.delete_group(call.name("consumer_group_id"))


async def list_lags(call: RestCall) -> JsonObject:
    """List a group's lag in each partition. It is null where a partition has no leader."""
    found = await _lag(call)
    lags = (
        call.resource(
            "ConsumerLag",
            ("consumer-groups", found.group.group_id, "lags", place.topic, "partitions", place.partition),
            consumer_group_id=found.group.group_id,
            topic_name=place.topic,
            partition_id=place.partition,
            current_offset=one.committed,
            log_end_offset=one.end,
            lag=one.lag,
            consumer_id=one.member.member_id if one.member else "",
            client_id=one.member.client_id if one.member else "",
        )
        for place, one in found.partitions.items()
    )
    return call.collection("ConsumerLag", lags)


async def _lag(call: RestCall) -> GroupLag:
    admin, group_id = call.caller.admin, call.name("consumer_group_id")

    def once() -> Steps[GroupLag | None]:
        metadata = yield from fetch_metadata(None, admin.topology)
        return (yield from group_lag(admin.topology, metadata, group_id, offline_partitions(metadata)))

    if (lag := await admin.run(persist(once), f"the lag of group {group_id}")) is None:
        raise HttpError(404, f"There is no group {group_id}.")
    return lag


def _brokers(call: RestCall) -> list[JsonObject]:
    return [
        call.resource(
            "Broker",
            ("brokers", one.node_id),
            broker_id=one.node_id,
            host=one.host,
            port=one.port,
            rack=one.rack,
        )
        for one in sorted(call.metadata.brokers, key=lambda one: one.node_id)
    ]


def _group(call: RestCall, group_id: str, state: str, kind: str) -> JsonObject:
    return call.resource(
        "ConsumerGroup",
        ("consumer-groups", group_id),
        consumer_group_id=group_id,
        state=re.sub(r"(?<=[a-z])(?=[A-Z])", "_", state).upper(),
        type=kind.upper(),
        lags=call.link("consumer-groups", group_id, "lags"),
    )
