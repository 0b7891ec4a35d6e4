"""Refuses to remove a key from a topic's `encryption.key.ids` while records still need it.

The controller cannot see records. So the node that receives the request holds it back, and first has every replica
count its keys (`tiering/key_census.py`).
"""

from typing import Any

from rafka.core.api.describe_storage_request import DescribeStorageRequest
from rafka.core.api.describe_storage_response import DescribeStorageResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.quorum import BROKER
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.security.encryption import KEY_IDS
from rafka.core.config.setting import entries
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent, Requested
from rafka.core.metadata.capabilities import kafka_node
from rafka.core.metadata.configs.alter_configs import ConfigOperation
from rafka.core.node import channels
from rafka.core.node.context import NodeContext
from rafka.core.node.request_group import RequestGroup
from rafka.core.node.routing.refusals import ErrorResults
from rafka.core.record.encryption import fingerprint_in
from rafka.core.types import Now


class KeyRetirementGuard:
    """The service that checks AlterConfigs and IncrementalAlterConfigs for keys that they retire."""

    def __init__(self, node: NodeContext) -> None:
        self.node = node
        self._released: Requested | None = None
        """The request that `release` is passing to the router, which offers it to `take` again."""

    def take(self, request: Requested, client: ClientIdentity, now: Now) -> bool:
        """Hold a request back if it retires a key. Return False if the router is to serve the request as usual."""
        if client.is_forwarded or request is self._released or not self._retired_keys(request):
            return False
        can_all_nodes_count = kafka_node(self.node.image) is None
        if not can_all_nodes_count:
            return False
        # A broker usually leaves the authorization to the controller, but a count is costly and tells of records.
        authorization = self.node.authorization
        allowed = request if authorization is None else authorization.readmit(request, client, now)
        if allowed is not None:
            _HeldRequest(self, allowed, client, self._retired_keys(allowed)).begin(now)
        return True

    def release(self, request: Requested, client: ClientIdentity, now: Now) -> None:
        """Let a request go on to the controller."""
        if not self.node.is_stopping:
            self._released = request
            self.node.router.serve(request, client, now)
            self._released = None

    def _retired_keys(self, request: Requested) -> dict[str, list[str]]:
        """Return the ids that a request removes, by topic. A key that this broker has already lost may go."""
        body: Any = request.body
        retired: dict[str, list[str]] = {}
        for resource in body.resources:
            if resource.resource_type != TOPIC:
                continue
            listed = entries(self.node.image.own_config(resource.resource_name).get(KEY_IDS, ""))
            is_broker = BROKER in self.node.settings.membership.roles
            lost = self.node.partitions.keyring.missing(listed) if is_broker else []
            # The controller always keeps the first key, with which brokers are writing.
            for key_id in listed[1:]:
                if key_id not in lost and any(_removes(step, key_id) for step in resource.configs):
                    retired.setdefault(resource.resource_name, []).append(key_id)
        return retired


def _removes(step: Any, key_id: str) -> bool:
    """Whether a change of a setting removes a key: by subtracting it, or by setting a list without it."""
    if step.name != KEY_IDS or not (named := entries(step.value or "")):
        return False
    operation = getattr(step, "config_operation", ConfigOperation.SET)
    removing_operation = ConfigOperation.SUBTRACT if key_id in named else ConfigOperation.SET
    return bool(operation == removing_operation)


class _HeldRequest:
    """A request that waits for the counts of the replicas. `retired` has the ids that it removes, by topic."""

    def __init__(
        self,
        guard: KeyRetirementGuard,
        request: Requested,
        client: ClientIdentity,
        retired: dict[str, list[str]],
    ) -> None:
        self._guard = guard
        self._request = request
        self._client = client
        self._retired = retired
        self._counts: RequestGroup[tuple[str, int]] = RequestGroup()
        self._uncounted: set[tuple[str, int]] = set()
        """The partitions that no leader has counted yet."""

    def begin(self, now: Now) -> None:
        node = self._guard.node
        for topic in self._retired:
            partitions = node.image.topics[topic].partitions
            self._uncounted.update((topic, partition.index) for partition in partitions)
            for broker in sorted({broker for partition in partitions for broker in partition.replicas}):
                asker = self._counts.expect((topic, broker), self._answered)
                node.brokers.send(
                    asker, broker, DescribeStorageRequest(keys_of_topic=topic), channels.KEY_USAGE
                )
        self._conclude(now)

    def _answered(self, subject: tuple[str, int], event: PeerEvent, now: Now) -> None:
        topic, broker = subject
        response = event.body if isinstance(event, Answered) else None
        if not isinstance(response, DescribeStorageResponse) or response.error_code:
            self._refuse(f"broker {broker} has not said which keys it needs. Repeat this when it is running")
        elif objection := self._objection(topic, broker, response):
            self._refuse(objection)
        elif response.is_counting:
            advice = f"Wait for `rafka key count {topic}`, and repeat this"
            self._refuse(f"broker {broker} is still reading {topic}. {advice}", ErrorCode.REQUEST_TIMED_OUT)
        else:
            self._uncounted.difference_update((topic, index) for index in response.led_partitions)
            self._conclude(now)

    def _objection(self, topic: str, broker: int, response: DescribeStorageResponse) -> str:
        retired = self._retired[topic]
        for usage in response.key_usage:
            if usage.key_id in retired or usage.key_id in map(fingerprint_in, retired):
                place = "in the object store" if usage.is_in_store else f"on broker {broker}"
                return (
                    f"{topic}-{usage.partition_index} has records {place} that need the key {usage.key_id}. "
                    "Wait for retention or compaction to remove them"
                )
        return response.problem and f"on broker {broker}, {response.problem}"

    def _conclude(self, now: Now) -> None:
        """Release or refuse the request, once no broker's response is outstanding."""
        if self._counts:
            return
        if self._uncounted:
            topic, index = min(self._uncounted)
            self._refuse(f"{topic}-{index} had no leader to say which keys it needs. Repeat this later")
        else:
            self._guard.release(self._request, self._client, now)

    def _refuse(self, reason: str, code: ErrorCode = ErrorCode.INVALID_CONFIG) -> None:
        self._counts.cancel_all()
        request = self._request
        message = f"No key can be removed from {KEY_IDS} now: {reason}."
        results = ErrorResults(request.api_key, request.api_version, code, message)
        self._guard.node.out.effects.append(
            Reply(request.conn, request.correlation, results.response(request.body))
        )
