"""A plan for a cluster's contents: actions with their reasons, and the differences that it leaves."""

from collections.abc import Mapping
from typing import Literal, TypeAlias

from rafka.contents.state import ContentKind, SubjectSchema, WantedTopic
from rafka.core.config.security.secret import Secret
from rafka.core.metadata.mirrors.model import MirrorAction
from rafka.core.quota.entity import QuotaEntity
from rafka.core.security.acl.model import Acl
from rafka.core.shape import field, value
from rafka.core.types import Uuid

ContentsVerb: TypeAlias = Literal["create", "change", "remove", "delete"]
"""`remove` takes a part from something that stays; `delete` takes the whole."""


@value
class TopicCreation:
    topic: WantedTopic


@value
class TopicDeletion:
    topic_id: Uuid


@value
class PartitionGrowth:
    count: int


@value
class ReplicaChange:
    factor: int


@value
class SettingsEdit:
    """Of the cluster, a tenant or a topic. None removes a setting."""

    changes: Mapping[str, str | None]


@value
class CredentialEdit:
    """password: None removes the credential. salt: by default a random one."""

    mechanism: str
    password: Secret | None
    salt: bytes = b""


@value
class AclAddition:
    acl: Acl


@value
class AclRemoval:
    acl: Acl


@value
class QuotaEdit:
    entity: QuotaEntity
    changes: Mapping[str, float | None]


@value
class SubjectEdit:
    """By the verb: register the schema, set the compatibility, remove that, or delete the subject."""

    schema: SubjectSchema | None = None
    compatibility: str | None = None


@value
class MirrorEdit:
    """None removes a setting."""

    action: MirrorAction
    changes: Mapping[str, str | Secret | None] = field(factory=dict)


ContentsEdit: TypeAlias = (
    TopicCreation
    | TopicDeletion
    | PartitionGrowth
    | ReplicaChange
    | SettingsEdit
    | CredentialEdit
    | AclAddition
    | AclRemoval
    | QuotaEdit
    | SubjectEdit
    | MirrorEdit
)


@value
class ContentsAction:
    """name: of an ACL, its principal. reason: the difference, in words that hold no secret."""

    verb: ContentsVerb
    kind: ContentKind
    name: str
    reason: str
    edit: ContentsEdit

    @property
    def is_pruning(self) -> bool:
        return self.verb in ("remove", "delete")


@value
class ContentsProblem:
    """A difference that is not mended. is_temporary: it will be, once the cluster has caught up."""

    kind: ContentKind
    name: str
    reason: str
    is_temporary: bool = False


@value
class ContentsPlan:
    """actions: in the order in which to perform them. kept: the actions that pruning would add."""

    actions: list[ContentsAction]
    problems: list[ContentsProblem]
    kept: list[ContentsAction]
