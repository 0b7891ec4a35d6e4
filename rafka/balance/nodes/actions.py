"""Performs the steps of `planner` that are requests to the cluster. Each is tried once, and may be repeated."""

from rafka.balance.nodes.planner import NodeAction, NodeStep
from rafka.balance.reassignments import reassign
from rafka.client.errors import check
from rafka.client.script import PROBE_MS, Steps, call
from rafka.core.api.add_raft_voter_request import AddRaftVoterRequest, Listener
from rafka.core.api.add_raft_voter_response import AddRaftVoterResponse
from rafka.core.api.remove_raft_voter_request import RemoveRaftVoterRequest
from rafka.core.api.remove_raft_voter_response import RemoveRaftVoterResponse
from rafka.core.api.unregister_broker_request import UnregisterBrokerRequest
from rafka.core.api.unregister_broker_response import UnregisterBrokerResponse
from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from rafka.core.api.update_features_response import UpdateFeaturesResponse
from rafka.core.errors import ErrorCode
from rafka.core.metadata.update_features import UpgradeType
from rafka.core.types import Uuid


def perform_step(step: NodeStep, listener: tuple[str, str, int] | None = None) -> Steps[None]:
    """Perform a step on the cluster. listener: the name, host and port of a new voter. Raises ClientError."""
    match step.action:
        case NodeAction.ADD_VOTER:
            assert listener is not None
            yield from _add_voter(step, *listener)
        case NodeAction.REMOVE_VOTER:
            yield from _remove_voter(step)
        case NodeAction.MOVE:
            wanted = {(one.topic, one.index): one.after for one in step.moves}
            yield from reassign(wanted, [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION])
        case NodeAction.UNREGISTER:
            answer = yield from call(UnregisterBrokerRequest(broker_id=step.node), UnregisterBrokerResponse)
            if answer.error_code != ErrorCode.BROKER_ID_NOT_REGISTERED:
                check(answer.error_code, f"broker {step.node}", answer.error_message)
        case NodeAction.FINALIZE:
            yield from _finalize(step)
        case _:
            raise AssertionError(f"{step.action} is not a request")


def _add_voter(step: NodeStep, name: str, host: str, port: int) -> Steps[None]:
    request = AddRaftVoterRequest(
        cluster_id=None,
        timeout_ms=PROBE_MS,
        voter_id=step.node,
        voter_directory_id=Uuid(step.directory_id),
        listeners=[Listener(name=name, host=host, port=port)],
    )
    answer = yield from call(request, AddRaftVoterResponse)
    if answer.error_code != ErrorCode.DUPLICATE_VOTER:
        check(answer.error_code, f"node {step.node}", answer.error_message)


def _remove_voter(step: NodeStep) -> Steps[None]:
    request = RemoveRaftVoterRequest(
        cluster_id=None, voter_id=step.node, voter_directory_id=Uuid(step.directory_id)
    )
    answer = yield from call(request, RemoveRaftVoterResponse)
    if answer.error_code != ErrorCode.VOTER_NOT_FOUND:
        check(answer.error_code, f"node {step.node}", answer.error_message)


def _finalize(step: NodeStep) -> Steps[None]:
    updates = [
        FeatureUpdateKey(feature=name, max_version_level=level, upgrade_type=UpgradeType.UPGRADE)
        for name, level in step.levels.items()
    ]
    answer = yield from call(UpdateFeaturesRequest(feature_updates=updates), UpdateFeaturesResponse)
    check(answer.error_code, "features", answer.error_message)
    for result in answer.results:
        check(result.error_code, result.feature, result.error_message)
