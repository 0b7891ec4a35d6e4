"""The profile `protocol` reaches every API version at every listener, and finds responses that go wrong."""

from collections import defaultdict

import pytest

from rafka.core.api import APIS
from rafka.core.node.cluster.forwarder import Forwarder, error_codes
from rafka.core.node.quorum import voters
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.protocol.prober import Prober
from rafka.sim.run import run

NEVER_GRANTED = {
    "DescribeAcls",
    "CreateAcls",
    "DeleteAcls",
    "AlterMirror",  # needs the address of another cluster
    "PushTelemetry",  # needs the id of a subscription
    "UpdateExtents",  # needs a tiered topic
    "BackUpLogs",  # needs a backup
    "SaslHandshake",
    "SaslAuthenticate",
    *(f"{verb}DelegationToken" for verb in ("Create", "Renew", "Expire", "Describe")),
    "AddRaftVoter",
    "RemoveRaftVoter",
    "UnregisterBroker",
    "UnregisterController",
}
"""There is no authorizer and no SASL, and the prober names no node of the cluster."""
ORDER_DEPENDENT = {
    "StreamsGroupTopologyDescriptionUpdate",
    "CreatePartitions",
    "CutLogs",
    "DeleteGroups",
    "ElectLeaders",
    "OffsetDelete",
}
"""Their success depends on the state that the shuffled requests before them have left."""


def probed(nodes, **options):
    return run(1, with_nodes(profile_of("protocol"), nodes), time_ms=300, **options)


def test_every_listener_of_a_cluster_answers_every_version_of_every_api(monkeypatch):
    answered, granted, runs, send = defaultdict(set), set(), [], Prober._send

    def watched(prober, api, version, request):
        response = yield from send(prober, api, version, request)
        if response is not None:
            answered[prober._address].add((api.key, version))
            if not any(error_codes(response)):
                granted.add(api.name)
        return response

    monkeypatch.setattr(Prober, "_send", watched)
    assert probed(3, prepare=runs.append).violation == ""
    served = runs[0].world.process.machine.core.served
    cases = [(key, version) for key, (low, high) in served.items() for version in range(low, high + 1)]
    assert answered == {
        (f"10.0.0.{node}", port): {case for case in cases if role in APIS[case[0]].listeners}
        for node in (1, 2, 3)
        for port, role in ((9092, "broker"), (9093, "controller"))
    }
    refused = {APIS[key].name for key in served if "broker" in APIS[key].listeners} - granted
    # The probers of three brokers disturb each other's share state and group members. One node has one prober.
    disturbed = {name for name in refused if "Share" in name} | {
        "LeaveGroup",
        "Heartbeat",
        "ConsumerGroupDescribe",
    }
    assert refused - disturbed <= NEVER_GRANTED | ORDER_DEPENDENT
    assert probed(1).violation == ""
    assert refused - granted <= NEVER_GRANTED | ORDER_DEPENDENT


def test_the_same_seed_gives_the_same_trace():
    first, second = probed(1), probed(1)
    assert (first.violation, first.trace_hash) == ("", second.trace_hash)


@pytest.mark.parametrize("nodes", [1, 3])
def test_it_finds_a_field_that_an_old_version_lacks(monkeypatch, nodes):
    described = voters.described
    monkeypatch.setattr(voters, "described", lambda quorum, body, _, now: described(quorum, body, 2, now))
    assert probed(nodes).violation.startswith("AP1: DescribeQuorum version ")


@pytest.mark.long
def test_it_finds_a_forwarded_request_that_is_dropped(monkeypatch):
    forward = Forwarder.forward

    def forgetful(forwarding, event, host, now):
        if (APIS[event.api_key].name, event.api_version) != ("ElectLeaders", 1):
            forward(forwarding, event, host, now)

    monkeypatch.setattr(Forwarder, "forward", forgetful)
    monkeypatch.setattr("rafka.sim.protocol.prober.TIMEOUT_MS", 1_000)
    assert probed(3, only=()).violation.startswith("AP2: ElectLeaders version 1 ")
