"""A cluster's contents as they are wanted, and as they were observed."""

from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Final, Literal, TypeAlias

from rafka.core.config.security.secret import Secret
from rafka.core.quota.entity import QuotaEntity
from rafka.core.security.acl.model import Acl
from rafka.core.shape import field, value
from rafka.core.types import Uuid

ContentKind: TypeAlias = Literal["cluster", "tenant", "topic", "user", "acl", "quota", "schema", "mirror"]
OwnSettings: TypeAlias = Mapping[str, str]
"""The settings that are set on a resource itself, without those that it inherits. A secret's value is `HIDDEN`."""
MIN_IN_SYNC: Final = "min.insync.replicas"


@value
class WantedTopic:
    """None: the broker's default for a new topic, and whatever an existing one has."""

    partitions: int | None = None
    replication_factor: int | None = None
    settings: OwnSettings = field(factory=dict)


@value
class WantedUser:
    """password: None leaves it as it is.

    mechanisms: empty for a user of certificates or tokens; None for those that it has, and both for a new user.
    salt: one that belongs to this password alone. A credential with another is set again.
    """

    password: Secret | None = None
    mechanisms: tuple[str, ...] | None = None
    salt: bytes = b""


@value
class SubjectSchema:
    """A version of a subject. compatibility: None for the registry's.

    references: name, subject and version, which is None for the subject's wanted schema, or else its latest.
    """

    text: str
    format: str = "AVRO"
    references: tuple[tuple[str, str, int | None], ...] = ()
    compatibility: str | None = None


@value
class WantedMirror:
    """secrets: the settings that no cluster shows; None for one that is not at hand. paused: None for either."""

    settings: OwnSettings
    secrets: Mapping[str, Secret | None] = field(factory=dict)
    paused: bool | None = None


@value
class WantedContents:
    """prefixes: by kind; what has a name that begins with one, and is not wanted, may be pruned.

    unmanaged, ignored: the exceptions, as names and as a shell's patterns.
    """

    cluster: OwnSettings = field(factory=dict)
    tenants: Mapping[str, OwnSettings] = field(factory=dict)
    topics: Mapping[str, WantedTopic] = field(factory=dict)
    users: Mapping[str, WantedUser] = field(factory=dict)
    acls: frozenset[Acl] = frozenset()
    quotas: Mapping[QuotaEntity, Mapping[str, float]] = field(factory=dict)
    schemas: Mapping[str, SubjectSchema] = field(factory=dict)
    mirrors: Mapping[str, WantedMirror] = field(factory=dict)
    prefixes: Mapping[ContentKind, tuple[str, ...]] = field(factory=dict)
    unmanaged: frozenset[tuple[ContentKind, str]] = frozenset()
    ignored: tuple[str, ...] = ()

    def covers(self, kind: ContentKind, name: str) -> bool:
        """Whether a name is within a prefix. Tools name their own topics with an underscore, which "" leaves out."""
        if (kind, name) in self.unmanaged or any(fnmatchcase(name, one) for one in self.ignored):
            return False
        return any(
            name.startswith(one) and (one or not name.startswith("_")) for one in self.prefixes.get(kind, ())
        )


@value
class ObservedTopic:
    """replica_counts: those that occur, once running moves are done. in_sync: the size of the smallest ISR.

    is_mirrored: whether it still follows another cluster.
    """

    topic_id: Uuid
    partitions: int
    replica_counts: frozenset[int]
    in_sync: int
    min_in_sync: int = 1
    settings: OwnSettings = field(factory=dict)
    is_mirrored: bool = False


@value
class ObservedSubject:
    """has_wanted: whether some version is the wanted schema."""

    has_wanted: bool = False
    compatibility: str | None = None
    has_versions: bool = True


@value
class ObservedMirror:
    state: str
    settings: OwnSettings


@value
class ObservedContents:
    """What matters to one `WantedContents`. users: their SCRAM mechanisms. unreadable: kinds, with the reason.

    lacking: those of them that the cluster does not have at all. salts: by user and mechanism; only Rafka shows them.
    No request tells the last four, so the caller adds them: the registry's subjects, the users and the mirrors whose
    secrets are not the wanted ones, and the user as whom the caller has logged in.
    """

    brokers: tuple[int, ...] = ()
    cluster: OwnSettings = field(factory=dict)
    tenants: Mapping[str, OwnSettings] = field(factory=dict)
    topics: Mapping[str, ObservedTopic] = field(factory=dict)
    users: Mapping[str, tuple[str, ...]] = field(factory=dict)
    acls: frozenset[Acl] = frozenset()
    quotas: Mapping[QuotaEntity, Mapping[str, float]] = field(factory=dict)
    mirrors: Mapping[str, ObservedMirror] = field(factory=dict)
    unreadable: Mapping[ContentKind, str] = field(factory=dict)
    lacking: frozenset[ContentKind] = frozenset()
    salts: Mapping[tuple[str, str], bytes] = field(factory=dict)
    schemas: Mapping[str, ObservedSubject] = field(factory=dict)
    stale_passwords: frozenset[str] = frozenset()
    stale_mirrors: frozenset[str] = frozenset()
    login: str | None = None
