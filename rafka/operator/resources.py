"""The operator's resources: what their `spec` may hold, and the form of their `status`.

`contents/strimzi.py` has the specs of topics and users. A mistake is a SettingError, whose path begins at the resource.
"""

from typing import Any, Final, Literal, TypeAlias

import attrs

from rafka.contents.strimzi import SecretKeyReference
from rafka.core.errors import RafkaError
from rafka.operator.api import GROUP, at
from rafka.operator.steps import ApiObject

CLUSTER_LABEL: Final = f"{GROUP}/cluster"
DELETE: Final = f"{GROUP}/delete"
"""The annotation that asks for the deletion of a topic, user or mirror. A missing resource asks for nothing."""
PAUSE: Final = f"{GROUP}/pause"
MESSAGE_MAX: Final = 2000
StatusReason: TypeAlias = Literal["Ready", "Working", "Waiting", "Invalid", "Refused", "Paused", "Deleted"]
"""The reason in a resource's Ready condition.

"Working" means that the operator is making changes, and "Waiting" that something else must happen first. "Invalid"
is a mistake in the resource, and "Refused" a change that Kafka or Kubernetes has rejected.
"""


class Obstacle(RafkaError):
    """Something that the resource needs is missing or in the way. The message says what to do."""


@attrs.frozen(kw_only=True)
class ClusterStorageSpec:
    size: str = "20Gi"
    className: str | None = None  # noqa: N815


@attrs.frozen(kw_only=True)
class ClusterPodSpec:
    annotations: dict[str, str] = attrs.field(factory=dict)
    resources: dict[str, Any] = attrs.field(factory=lambda: {"requests": {"cpu": "1", "memory": "512Mi"}})
    nodeSelector: dict[str, str] = attrs.field(factory=dict)  # noqa: N815
    tolerations: tuple[dict[str, Any], ...] = ()
    spreadOver: tuple[str, ...] = ("kubernetes.io/hostname",)  # noqa: N815
    envFromSecrets: tuple[str, ...] = ()  # noqa: N815
    imagePullSecrets: tuple[str, ...] = ()  # noqa: N815


@attrs.frozen(kw_only=True)
class ClusterRestoreSpec:
    source: str
    at: str | None = None
    store: str | None = None


@attrs.frozen(kw_only=True)
class ClusterExternalSpec:
    domain: str
    annotations: dict[str, str] = attrs.field(factory=dict)
    sourceRanges: tuple[str, ...] = ()  # noqa: N815


@attrs.frozen(kw_only=True)
class ClusterResourceSpec:
    """The `spec` of a RafkaCluster, as docs/operator.md describes it."""

    image: str
    nodes: int = 3
    voters: int = 3
    config: dict[str, Any] = attrs.field(factory=dict)
    storage: ClusterStorageSpec = ClusterStorageSpec()
    logins: bool = True
    superUsers: tuple[str, ...] = ()  # noqa: N815
    tlsSecret: str | None = None  # noqa: N815
    allowFrom: tuple[dict[str, Any], ...] = ()  # noqa: N815
    allowMetricsFrom: tuple[dict[str, Any], ...] = ()  # noqa: N815
    allowInterruption: bool = False  # noqa: N815
    rackLabel: str | None = None  # noqa: N815
    external: ClusterExternalSpec | None = None
    restore: ClusterRestoreSpec | None = None
    pod: ClusterPodSpec = ClusterPodSpec()

    @property
    def voter_count(self) -> int:
        """The number of voters. They are the nodes with the lowest ids."""
        return min(self.voters, self.nodes)


@attrs.frozen(kw_only=True)
class MirrorResourceSpec:
    mirrorName: str | None = None  # noqa: N815
    config: dict[str, Any]
    secrets: dict[str, SecretKeyReference] = attrs.field(factory=dict)
    paused: bool | None = None


def is_marked(resource: ApiObject, annotation: str) -> bool:
    """Whether an annotation is "true"."""
    return str(at(resource, "metadata", "annotations", annotation)).lower() == "true"


def reason_of(resource: ApiObject) -> str | None:
    """Return the reason in a resource's status, or None if the status is outdated.

    A status is outdated if the `spec` has changed since it was written, or the annotation for pausing or deleting
    has. Annotations need their own check, because they do not raise the generation.
    """
    (ready,) = at(resource, "status", "conditions") or [{}]
    reason: str | None = ready.get("reason")
    if ready.get("observedGeneration") != resource["metadata"]["generation"]:
        return None
    if is_marked(resource, PAUSE) or reason == "Paused":
        return reason if is_marked(resource, PAUSE) and reason == "Paused" else None
    if is_marked(resource, DELETE) and resource["kind"] != "RafkaCluster":
        return None if reason == "Ready" else reason
    return None if reason == "Deleted" else reason


def status_of(resource: ApiObject, reason: StatusReason, message: str, **fields: object) -> ApiObject:
    """Return a resource's status with this condition and these fields.

    The status has no timestamp, so that an unchanged state needs no write.
    """
    generation = resource["metadata"]["generation"]
    ready = {
        "type": "Ready",
        "status": str(reason == "Ready"),
        "reason": reason,
        "message": message[:MESSAGE_MAX],
        "observedGeneration": generation,
    }
    status = {**resource.get("status", {}), **fields, "observedGeneration": generation, "conditions": [ready]}
    return {key: content for key, content in status.items() if content != ""}


def owner_reference(resource: ApiObject) -> ApiObject:
    """Return the owner reference that makes Kubernetes delete an object together with this resource."""
    metadata = resource["metadata"]
    return {
        "apiVersion": resource["apiVersion"],
        "kind": resource["kind"],
        "name": metadata["name"],
        "uid": metadata["uid"],
        "controller": True,
    }
