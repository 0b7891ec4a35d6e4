"""The client script that performs the actions of a plan (see `planner.py`).

Every action is idempotent, so it can be retried when its response is lost.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final, TypeAlias

import attrs

from rafka.admin.balance.layout import PlanPartition, ReplicaLayout
from rafka.admin.balance.planner import Move, fill_up
from rafka.admin.balance.reassignments import ClusterPlacement, reassign, standing
from rafka.admin.balance.replica_removal import check_in_sync, trim
from rafka.admin.contents.actions import (
    AclAddition,
    AclRemoval,
    ContentsAction,
    CredentialEdit,
    MirrorEdit,
    PartitionGrowth,
    QuotaEdit,
    ReplicaChange,
    SettingsEdit,
    TopicCreation,
    TopicDeletion,
)
from rafka.admin.contents.observer import BATCH
from rafka.client.admin import REQUEST_MS
from rafka.client.admin_requests import (
    TopicToCreate,
    create_partitions_request,
    create_topics_request,
    delete_topics_by_id_request,
)
from rafka.client.configs import alter_configs, setting_steps
from rafka.client.errors import BrokerError, ClientError, is_retriable
from rafka.client.mirror_status import alter_mirror, describe_mirrors
from rafka.client.network.network_client import NetworkClient
from rafka.client.reports.durability import min_in_sync
from rafka.client.reports.quotas import alter_quotas
from rafka.client.safety import danger_of_changing_login
from rafka.client.script import Steps, call, persist
from rafka.client.security import acls, logins, users
from rafka.client.security.matching import why_exempt
from rafka.core.api.create_acls_response import CreateAclsResponse
from rafka.core.api.create_partitions_response import CreatePartitionsResponse
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.delete_topics_response import DeleteTopicsResponse
from rafka.core.config.resource_types import BROKER, GROUP, TOPIC
from rafka.core.config.security.secret import Secret
from rafka.core.config.topic import STOPPED
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.machine import Entropy
from rafka.core.security.acl.model import Acl
from rafka.core.tenant.image import TENANT

_Batch: TypeAlias = Sequence[ContentsAction]
_Outcomes: TypeAlias = Steps[list[ClientError | None]]
RETRY_MS: Final = 20_000
"""How long one batch may hold up the others."""
_RESOURCES: Final = {"cluster": BROKER, "tenant": TENANT, "topic": TOPIC, "group": GROUP}
_BATCHED: Final = (TopicCreation, TopicDeletion, PartitionGrowth, SettingsEdit, AclAddition, ReplicaChange)
"""The edits of which several fit in one request."""
_VALIDATED: Final = (TopicCreation, PartitionGrowth, SettingsEdit, QuotaEdit, MirrorEdit, CredentialEdit)
"""The edits that can be validated without applying them."""
_DONE_ALREADY: Final = {
    "create": (ErrorCode.TOPIC_ALREADY_EXISTS, ErrorCode.DUPLICATE_RESOURCE),
    "delete": (ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.RESOURCE_NOT_FOUND),
    "remove": (ErrorCode.RESOURCE_NOT_FOUND,),
}
"""For each verb, the errors that mean that an earlier attempt has succeeded."""


@attrs.frozen
class FailedAction:
    action: ContentsAction
    error: RafkaError


def batches_of(actions: Sequence[ContentsAction]) -> Iterator[Sequence[ContentsAction]]:
    """Yield batches of consecutive actions that fit in one request. Each tenant needs a request of its own."""
    for (edit, kind, _), run in groupby(
        actions, lambda action: (type(action.edit), action.kind, action.is_pruning)
    ):
        alike, size = list(run), BATCH if edit in _BATCHED and kind != "tenant" else 1
        yield from (alike[start : start + size] for start in range(0, len(alike), size))


def perform_actions(
    cluster: NetworkClient,
    actions: Sequence[ContentsAction],
    entropy: Entropy,
    *,
    validate_only: bool = False,
) -> Steps[list[FailedAction]]:
    """Perform all actions except those on schemas, and return the failed ones. A failure does not stop other
    actions.

    A change of the replication factor is only started: the brokers copy the replicas after this script has ended.

    With `validate_only` nothing changes, and only the actions that Kafka's protocol can validate are sent.
    """
    failed: list[FailedAction] = []
    for batch in batches_of(actions):
        if not validate_only or isinstance(batch[0].edit, _VALIDATED):
            failed += yield from _perform_batch(cluster, batch, entropy, validate_only)
    return failed


def _perform_batch(
    cluster: NetworkClient, batch: _Batch, entropy: Entropy, validate_only: bool
) -> Steps[list[FailedAction]]:
    """Send one batch. Actions that fail with a retriable error are sent again for up to RETRY_MS."""
    failed: list[FailedAction] = []

    def once() -> Steps[None]:
        nonlocal batch
        errors = yield from _send_in_parts(cluster, batch, entropy, validate_only)
        failures = [(action, error) for action, error in zip(batch, errors, strict=True) if error]
        failed.extend(FailedAction(action, error) for action, error in failures if not is_retriable(error))
        batch = [action for action, error in failures if is_retriable(error)]
        for _, error in failures:
            if is_retriable(error):
                raise error

    try:
        yield from persist(once, limit_ms=RETRY_MS)
    except ClientError as error:
        failed += [FailedAction(action, error) for action in batch]
    return failed


def _send_in_parts(cluster: NetworkClient, batch: _Batch, entropy: Entropy, validate_only: bool) -> _Outcomes:
    """Send a batch, and halve it if it is too large: a controller refuses a request that needs over 10,000 records."""
    errors = yield from _send(cluster, batch, entropy, validate_only)
    if len(batch) == 1 or any(getattr(error, "code", None) != ErrorCode.POLICY_VIOLATION for error in errors):
        return errors
    half = len(batch) // 2
    first = yield from _send_in_parts(cluster, batch[:half], entropy, validate_only)
    return first + (yield from _send_in_parts(cluster, batch[half:], entropy, validate_only))


def _outcome(action: ContentsAction, code: int, message: str | None) -> ClientError | None:
    """Return the error for an action's result code; None if the action, or an earlier attempt, has succeeded."""
    if not code or code in _DONE_ALREADY.get(action.verb, ()):
        return None
    return BrokerError(code, action.name or action.kind, message)


def _send(cluster: NetworkClient, batch: _Batch, entropy: Entropy, validate_only: bool) -> _Outcomes:
    """Send a batch of actions of one type, and return an error or None for each action."""
    first = batch[0]
    match first.edit:
        case TopicCreation():
            return (yield from _create_topics(batch, validate_only))
        case TopicDeletion():
            return (yield from _delete_topics(batch))
        case PartitionGrowth():
            return (yield from _create_partitions(batch, validate_only))
        case ReplicaChange():
            return (yield from _change_replicas(cluster, batch))
        case SettingsEdit():
            return (yield from _alter_settings(batch, validate_only))
        case AclAddition():
            return (yield from _create_acls(cluster, batch))
        case CredentialEdit():
            yield from _alter_credential(cluster, first, entropy, validate_only)
        case AclRemoval(acl=acl):
            yield from acls.delete_acls([acl])
        case QuotaEdit(entity=entity, changes=changes):
            yield from alter_quotas(dict(entity), changes, validate_only=validate_only)
        case MirrorEdit():
            return [(yield from _alter_mirror(cluster, first, validate_only))]
        case _:
            raise ClientError("a schema is changed at its registry")
    return [None]


def _create_acls(cluster: NetworkClient, batch: _Batch) -> _Outcomes:
    """Create the ACLs, except for the denials of super users."""
    wanted = [action.edit.acl for action in batch if isinstance(action.edit, AclAddition)]
    errors: dict[Acl, ClientError | None] = {}
    for acl in wanted:
        if why := (yield from why_exempt(cluster.topology, acl)):
            errors[acl] = ClientError(f"it would have no effect: {why}")
    due = [(action, acl) for action, acl in zip(batch, wanted, strict=True) if acl not in errors]
    if due:
        response = yield from call(acls.creation(*(acl for _, acl in due)), CreateAclsResponse)
        for (action, acl), result in zip(due, response.results, strict=True):
            errors[acl] = _outcome(action, result.error_code, result.error_message)
    return [errors[acl] for acl in wanted]


def _alter_credential(
    cluster: NetworkClient, action: ContentsAction, entropy: Entropy, validate_only: bool
) -> Steps[None]:
    edit, name = action.edit, action.name
    assert isinstance(edit, CredentialEdit)
    if action.verb != "create" and (danger := danger_of_changing_login(name)):
        raise ClientError(f"{danger}: list it in `ignore`")
    if action.verb == "delete" and (
        danger := (yield from logins.danger_of_deleting_users(cluster.topology, [name]))
    ):
        raise ClientError(danger)
    if validate_only:
        return
    if edit.password is None:
        yield from logins.alter_credential(users.deletion(name, edit.mechanism))
    elif edit.ends_sessions:
        yield from logins.replace_password(name, edit.mechanism, edit.password.reveal(), entropy, edit.salt)
    else:
        request = users.upsertion(name, edit.mechanism, edit.password.reveal(), entropy, salt=edit.salt)
        yield from logins.alter_credential(request)


def _create_topics(batch: _Batch, validate_only: bool) -> _Outcomes:
    topics = [
        TopicToCreate(
            action.name,
            action.edit.topic.partitions or -1,
            action.edit.topic.replication_factor or -1,
            action.edit.topic.settings.items(),
        )
        for action in batch
        if isinstance(action.edit, TopicCreation)
    ]
    request = create_topics_request(topics, REQUEST_MS, validate_only=validate_only)
    results = {result.name: result for result in (yield from call(request, CreateTopicsResponse)).topics}
    return [
        _outcome(action, results[action.name].error_code, results[action.name].error_message)
        for action in batch
    ]


def _delete_topics(batch: _Batch) -> _Outcomes:
    """Delete by id: a topic that has been created under the same name since the plan stays."""
    ids = [action.edit.topic_id for action in batch if isinstance(action.edit, TopicDeletion)]
    answer = yield from call(delete_topics_by_id_request(ids, REQUEST_MS), DeleteTopicsResponse)
    results = {result.topic_id: (result.error_code, result.error_message) for result in answer.responses}
    too_old = ErrorCode.UNSUPPORTED_VERSION, "this cluster cannot delete a topic by its id"
    return [
        _outcome(action, *results.get(topic_id, too_old)) for action, topic_id in zip(batch, ids, strict=True)
    ]


def _create_partitions(batch: _Batch, validate_only: bool) -> _Outcomes:
    counts = {action.name: action.edit.count for action in batch if isinstance(action.edit, PartitionGrowth)}
    request = create_partitions_request(counts, REQUEST_MS, validate_only=validate_only)
    results = {result.name: result for result in (yield from call(request, CreatePartitionsResponse)).results}
    return [
        _outcome(action, results[action.name].error_code, results[action.name].error_message)
        for action in batch
    ]


def _alter_settings(batch: _Batch, validate_only: bool) -> _Outcomes:
    refusals: dict[str, tuple[int, str | None]] = {}

    def note_refusal(code: int, name: str, message: str | None) -> None:
        refusals[name] = code, message

    steps = {
        (_RESOURCES[action.kind], action.name): setting_steps(action.edit.changes)
        for action in batch
        if isinstance(action.edit, SettingsEdit)
    }
    yield from alter_configs(steps, on_refusal=note_refusal, validate_only=validate_only)
    return [_outcome(action, *refusals.get(action.name, (ErrorCode.NONE, None))) for action in batch]


def _alter_mirror(
    cluster: NetworkClient, action: ContentsAction, validate_only: bool
) -> Steps[ClientError | None]:
    assert isinstance(action.edit, MirrorEdit)
    if action.verb == "delete":
        mirrors = yield from describe_mirrors(cluster.topology, action.name)
        for topic in (topic for mirror in mirrors for topic in mirror.topics if topic.state != STOPPED):
            return ClientError(f"{topic.name} still follows it: use `rafka mirror promote` or `delete`")
    if not validate_only:
        changes = {
            key: content.reveal() if isinstance(content, Secret) else content
            for key, content in action.edit.changes.items()
        }
        try:
            yield from alter_mirror(cluster.topology, action.name, action.edit.action, changes)
        except BrokerError as error:
            if action.verb != "delete" or error.code != ErrorCode.RESOURCE_NOT_FOUND:
                raise
    return None


def _change_replicas(cluster: NetworkClient, batch: _Batch) -> _Outcomes:
    """Start the reassignments that give each topic its new replication factor."""
    placement = yield from standing(cluster)
    min_isr = yield from min_in_sync([action.name for action in batch])
    layout = ReplicaLayout([*placement.brokers, *placement.absent], placement.partitions, ())
    errors: list[ClientError | None] = []
    for action in batch:
        assert isinstance(action.edit, ReplicaChange)
        try:
            moves = _moves(placement, layout, action.name, action.edit.factor)
            check_in_sync(moves, placement.in_sync, min_isr)
            if moves:
                yield from reassign({(move.topic, move.index): move.after for move in moves}, ())
            errors.append(None)
        except RafkaError as error:
            errors.append(error if isinstance(error, ClientError) else ClientError(str(error)))
    return errors


def _moves(placement: ClusterPlacement, layout: ReplicaLayout, topic: str, factor: int) -> list[Move]:
    """Return the moves that add or remove replicas of a topic, and move none. Raises RafkaError."""
    fill_up(layout, factor, [topic])
    before = [
        (partition_number, partition)
        for partition_number, partition in enumerate(placement.partitions)
        if partition.topic == topic
    ]
    filled = [
        PlanPartition(topic, partition.index, tuple(layout.replicas[partition_number]))
        for partition_number, partition in before
    ]
    after = trim([*placement.brokers, *placement.absent], filled, factor, (), placement)
    return [
        Move(topic, old.index, old.replicas, new.replicas, old.size_bytes)
        for (_, old), new in zip(before, after, strict=True)
        if old.replicas != new.replicas
    ]
