"""The plan that takes a cluster's contents from the observed state to the wanted one: a pure function.

No plan recreates a topic. Only pruning takes anything away: the undeclared parts of what is declared, and what is
undeclared within a prefix. So without prefixes it never deletes a topic or a tenant.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from decimal import Decimal, InvalidOperation
from functools import partial
from typing import Final, TypeAlias, TypeVar

from rafka.balance.throttle import LISTS, RATES
from rafka.contents.actions import (
    AclAddition,
    AclRemoval,
    ContentsAction,
    ContentsEdit,
    ContentsPlan,
    ContentsProblem,
    ContentsVerb,
    CredentialEdit,
    MirrorEdit,
    PartitionGrowth,
    QuotaEdit,
    ReplicaChange,
    SettingsEdit,
    SubjectEdit,
    TopicCreation,
    TopicDeletion,
)
from rafka.contents.state import (
    MIN_IN_SYNC,
    ContentKind,
    ObservedContents,
    ObservedTopic,
    OwnSettings,
    WantedContents,
    WantedMirror,
    WantedTopic,
)
from rafka.core.config.racks import RACK_LIMIT
from rafka.core.config.remote.mirror import LOGIN_SETTINGS, SERVERS, SOURCE_CLUSTER, TOPIC_PREFIX
from rafka.core.config.remote.tiering import FORK_OF, IS_TIERED
from rafka.core.config.security.encryption import ENCRYPTION_KEY, KEY_IDS
from rafka.core.config.security.secret import HIDDEN
from rafka.core.config.setting import entries
from rafka.core.config.topic import LEGAL_HOLD, MIRRORING, READ_ONLY
from rafka.core.metadata.mirrors.model import PAUSED, MirrorAction
from rafka.core.metadata.tenants.settings import NEW_ID
from rafka.core.quota.entity import USER, QuotaEntity, entity_text
from rafka.core.security.acl.model import Acl
from rafka.core.security.sasl.scram import SCRAM_MECHANISMS
from rafka.formats.units import counted

V = TypeVar("V", str, float)
Differences: TypeAlias = Iterator[ContentsAction | ContentsProblem]
RECORDED_STATE: Final = frozenset((*LISTS, *RATES, RACK_LIMIT, KEY_IDS))
"""The settings in which a reassignment, the loss of a rack and the controller keep state. No export has them."""
_SAFEGUARDS: Final = frozenset((READ_ONLY, LEGAL_HOLD, ENCRYPTION_KEY, IS_TIERED))
"""A promotion, a lawyer, a fork or the controller sets these on a topic, whoever keeps its file."""
_SOURCE: Final = frozenset((SERVERS, *LOGIN_SETTINGS))
_ORDER: Final = (
    SettingsEdit,
    TopicCreation,
    PartitionGrowth,
    ReplicaChange,
    CredentialEdit,
    AclAddition,
    QuotaEdit,
    SubjectEdit,
    MirrorEdit,
    AclRemoval,
    TopicDeletion,
)


def plan_contents(wanted: WantedContents, observed: ObservedContents, *, prune: bool = False) -> ContentsPlan:
    """Return the actions, with those that take something away last, and the differences that none can mend."""
    parts: list[tuple[ContentKind, Iterable[str], Callable[[WantedContents, ObservedContents], Differences]]]
    parts = [
        ("cluster", [""] if wanted.cluster else [], _cluster),
        ("tenant", wanted.tenants, _tenants),
        ("topic", wanted.topics, _topics),
        ("user", (name for name, one in wanted.users.items() if one.mechanisms != ()), _users),
        ("acl", {one.principal for one in wanted.acls}, _acls),
        ("quota", map(entity_text, wanted.quotas), _quotas),
        ("schema", wanted.schemas, _schemas),
        ("mirror", wanted.mirrors, _mirrors),
    ]
    found: list[ContentsAction | ContentsProblem] = []
    for kind, names, differences in parts:
        if (why := observed.unreadable.get(kind)) is None:
            found += differences(wanted, observed)
        else:
            affected = sorted(names) or (
                [""] if prune and kind in wanted.prefixes.keys() - observed.lacking else []
            )
            found += [ContentsProblem(kind, name, why) for name in affected]
    actions = [one for one in found if isinstance(one, ContentsAction)]
    actions.sort(key=lambda one: (one.is_pruning, _ORDER.index(type(one.edit))))
    return ContentsPlan(
        actions=[one for one in actions if prune or not one.is_pruning],
        problems=[one for one in found if isinstance(one, ContentsProblem)],
        kept=[one for one in actions if one.is_pruning and not prune],
    )


# ---- settings ------------------------------------------------------------------------------------


def _meaning(key: str, given: str | float) -> object:
    """Return what is equal for all spellings of a value: a broker describes 1 as 1.0, and "a, b" as "a,b"."""
    text = str(given).strip()
    if key in ("users", "admins", "cleanup.policy"):
        return frozenset(entries(text))
    try:
        number = Decimal(text)
    except InvalidOperation:
        return text.lower() if text.lower() in ("true", "false") else entries(text)
    if not number.is_finite():
        return text
    return number if number == number.to_integral_value() else float(number)


def _shown(given: str | float | None) -> str:
    return "unset" if given is None else f"{given:.15g}" if isinstance(given, float) else str(given) or '""'


def _listed(settings: Mapping[str, V]) -> list[str]:
    return [f"{key}={_shown(one)}" for key, one in sorted(settings.items())]


def _edits(
    kind: ContentKind,
    name: str,
    wanted: Mapping[str, V],
    own: Mapping[str, V],
    edit: Callable[[Mapping[str, V | None]], ContentsEdit],
    spared: Collection[str] = (),
) -> Differences:
    """Yield the change of the settings that differ, and the removal of the others that are not `spared`."""
    changed = {}
    for key, one in sorted(wanted.items()):
        if own.get(key) == HIDDEN:
            yield ContentsProblem(
                kind, name, f"{key} cannot be compared: the cluster hides it as secret or unknown"
            )
        elif key not in own or _meaning(key, own[key]) != _meaning(key, one):
            changed[key] = one
    if changed:
        reason = ", ".join(f"{key} {_shown(own.get(key))} -> {_shown(one)}" for key, one in changed.items())
        yield ContentsAction("change", kind, name, reason, edit(changed))
    if extra := {key: one for key, one in own.items() if key not in wanted and key not in spared}:
        reason = f"{', '.join(_listed(extra))} is not declared"
        yield ContentsAction("remove", kind, name, reason, edit(dict.fromkeys(sorted(extra))))


def _cluster(wanted: WantedContents, observed: ObservedContents) -> Differences:
    # Kafka's controller sets min.insync.replicas itself, and refuses its removal.
    secrets = (key for key, text in observed.cluster.items() if text == HIDDEN)  # no file can declare them
    spared = {*RECORDED_STATE, MIN_IN_SYNC, *secrets} if wanted.covers("cluster", "") else observed.cluster
    return _edits("cluster", "", wanted.cluster, observed.cluster, SettingsEdit, spared)


def _tenants(wanted: WantedContents, observed: ObservedContents) -> Differences:
    for name, settings in sorted(wanted.tenants.items()):
        if name in observed.tenants:
            # Without `users` a tenant admits everybody, and without its key it stores in plain. --ttl sets its end.
            spared = ("id", "users", "encryption.key", "expires.at.ms")
            yield from _edits("tenant", name, settings, observed.tenants[name], SettingsEdit, spared)
        else:
            reason = ", ".join(_listed(settings))
            yield ContentsAction("create", "tenant", name, reason, SettingsEdit({**settings, "id": NEW_ID}))
    for name in _undeclared(wanted, "tenant", observed.tenants, wanted.tenants):
        reason = "it is not declared; all its topics go with it"
        yield ContentsAction("delete", "tenant", name, reason, SettingsEdit({"id": None}))


def _undeclared(
    wanted: WantedContents, kind: ContentKind, names: Iterable[str], declared: Collection[str]
) -> list[str]:
    return sorted(name for name in names if name not in declared and wanted.covers(kind, name))


# ---- topics --------------------------------------------------------------------------------------


def _topics(wanted: WantedContents, observed: ObservedContents) -> Differences:
    for name, topic in sorted(wanted.topics.items()):
        found = observed.topics.get(name)
        if why := _contradiction(topic, found):
            yield ContentsProblem("topic", name, why)
        elif found is None:
            facts = [counted(topic.partitions, "partition")] if topic.partitions else []
            facts += [counted(topic.replication_factor, "replica")] if topic.replication_factor else []
            reason = ", ".join(facts + _listed(topic.settings))
            yield ContentsAction("create", "topic", name, reason, TopicCreation(topic))
        else:
            yield from _topic_settings(name, topic, found)
            yield from _partitions(name, topic, found)
            yield from _replicas(name, topic, found, len(observed.brokers))
    own = (name for name, one in observed.topics.items() if not one.is_mirrored)
    for name in _undeclared(wanted, "topic", own, wanted.topics):
        reason = "it is not declared; all its records go with it"
        yield ContentsAction("delete", "topic", name, reason, TopicDeletion(observed.topics[name].topic_id))


def _contradiction(topic: WantedTopic, found: ObservedTopic | None) -> str | None:
    """Brokers take a min.insync.replicas above the replicas, and do not keep it. A topic that has one may stay so."""
    factor, text = topic.replication_factor, topic.settings.get(MIN_IN_SYNC, "").strip()
    if factor is None or not text.isdecimal() or int(text) <= factor:
        return None
    if found is not None and found.min_in_sync == int(text):
        return None
    return f"{counted(factor, 'replica')} would be fewer than {MIN_IN_SYNC}={text}"


def _min_in_sync(topic: WantedTopic, found: ObservedTopic) -> int:
    text = topic.settings.get(MIN_IN_SYNC, "").strip()
    return int(text) if text.isdecimal() else found.min_in_sync


def _topic_settings(name: str, topic: WantedTopic, found: ObservedTopic) -> Differences:
    settings = {key: text for key, text in topic.settings.items() if key != FORK_OF}  # only a creation has it
    least, factor = _min_in_sync(topic, found), topic.replication_factor or min(found.replica_counts)
    if found.min_in_sync < least and found.in_sync < least <= factor:
        settings = {key: text for key, text in settings.items() if key != MIN_IN_SYNC}
        why = f"{MIN_IN_SYNC}={least} waits until each partition has {least} replicas in sync"
        yield ContentsProblem("topic", name, why, is_temporary=True)
    inherits = found.is_mirrored or FORK_OF in topic.settings
    spared = found.settings if inherits else {*RECORDED_STATE, *_SAFEGUARDS, *topic.settings}
    yield from _edits("topic", name, settings, found.settings, SettingsEdit, spared)


def _partitions(name: str, topic: WantedTopic, found: ObservedTopic) -> Differences:
    count = topic.partitions or found.partitions
    if count > found.partitions:
        reason = f"partitions {found.partitions} -> {count}, which maps keys to other partitions"
        yield ContentsAction("change", "topic", name, reason, PartitionGrowth(count))
    elif count < found.partitions:
        why = f"it has {found.partitions} partitions, and cannot go back to {count}"
        yield ContentsProblem("topic", name, why)


def _replicas(name: str, topic: WantedTopic, found: ObservedTopic, brokers: int) -> Differences:
    factor, least = topic.replication_factor, _min_in_sync(topic, found)
    if factor is None or found.replica_counts == {factor}:
        return
    if factor > max(brokers, min(found.replica_counts)):
        why = f"{factor} replicas need {factor} brokers, and {brokers} can be reached"
        yield ContentsProblem("topic", name, why)
    elif factor < min(least, max(found.replica_counts)):
        why = f"{counted(factor, 'replica')} would be fewer than {MIN_IN_SYNC}={least}: lower that too"
        yield ContentsProblem("topic", name, why)
    else:
        reason = f"replicas {' or '.join(map(str, sorted(found.replica_counts)))} -> {factor}"
        yield ContentsAction("change", "topic", name, reason, ReplicaChange(factor))


# ---- users, ACLs and quotas ----------------------------------------------------------------------


def _users(wanted: WantedContents, observed: ObservedContents) -> Differences:
    for name, user in sorted(wanted.users.items()):
        own = observed.users.get(name, ())
        mechanisms = (own or tuple(SCRAM_MECHANISMS)) if user.mechanisms is None else user.mechanisms
        due = [
            one
            for one in mechanisms
            if one not in own
            or name in observed.stale_passwords
            or user.salt not in (b"", observed.salts.get((name, one)))
        ]
        if user.password is not None:
            for one in due:
                reason = f"the password for {one}"
                edit = CredentialEdit(one, user.password, user.salt)
                yield ContentsAction("change" if one in own else "create", "user", name, reason, edit)
        elif due:
            yield ContentsProblem("user", name, f"it needs a password for {' and '.join(due)}")
    for name, own in sorted(observed.users.items()):
        if name != observed.login and (name in wanted.users or wanted.covers("user", name)):
            stays = wanted.users[name].mechanisms if name in wanted.users else ()
            for one in own:
                if stays is not None and one not in stays:
                    reason, edit = f"its credential for {one} is not declared", CredentialEdit(one, None)
                    yield ContentsAction("remove" if stays else "delete", "user", name, reason, edit)


def is_own_acl(wanted: WantedContents, acl: Acl) -> bool:
    """Whether an ACL may be pruned. It belongs to its principal: other teams' files may open the same resource."""
    name = acl.principal.removeprefix("User:")
    return name in wanted.users or wanted.covers("acl", name)


def _acls(wanted: WantedContents, observed: ObservedContents) -> Differences:
    for acl in sorted(wanted.acls - observed.acls):
        yield ContentsAction("create", "acl", acl.principal, str(acl), AclAddition(acl))
    for acl in sorted(observed.acls - wanted.acls):
        if is_own_acl(wanted, acl) and acl.principal != f"User:{observed.login}":
            yield ContentsAction("delete", "acl", acl.principal, f"{acl} is not declared", AclRemoval(acl))


def is_own_quota(wanted: WantedContents, entity: QuotaEntity) -> bool:
    """Whether an entity's quotas may be pruned."""
    names = dict(entity)
    is_users = list(names) == [USER] and names[USER] in wanted.users
    return is_users or wanted.covers("quota", names.get(USER, entity[0][1]) or "")


def _quotas(wanted: WantedContents, observed: ObservedContents) -> Differences:
    def differences(entity: QuotaEntity) -> Differences:
        quotas, own = wanted.quotas.get(entity, {}), observed.quotas.get(entity, {})
        return _edits("quota", entity_text(entity), quotas, own, lambda changes: QuotaEdit(entity, changes))

    owned = (one for one in observed.quotas if is_own_quota(wanted, one))
    for entity in sorted({*wanted.quotas, *owned}, key=entity_text):
        yield from differences(entity)


# ---- mirrors -------------------------------------------------------------------------------------


def _mirrors(wanted: WantedContents, observed: ObservedContents) -> Differences:
    """No plan undoes a failover."""
    for name, mirror in sorted(wanted.mirrors.items()):
        if (found := observed.mirrors.get(name)) is None:
            yield _with_source("create", name, ", ".join(_listed(mirror.settings)), mirror, mirror.settings)
        else:
            yield from _mirror_settings(name, mirror, found.settings, is_stale=name in observed.stale_mirrors)
        state = MIRRORING if found is None else found.state
        if (state, mirror.paused) in ((MIRRORING, True), (PAUSED, False)):
            edit = MirrorEdit(MirrorAction.PAUSE if mirror.paused else MirrorAction.RESUME)
            yield ContentsAction("change", "mirror", name, "pause it" if mirror.paused else "resume it", edit)
    for name in _undeclared(wanted, "mirror", observed.mirrors, wanted.mirrors):
        reason = "it is not declared; its topics stay"
        yield ContentsAction("delete", "mirror", name, reason, MirrorEdit(MirrorAction.DELETE))


def _with_source(
    verb: ContentsVerb, name: str, reason: str, mirror: WantedMirror, changes: Mapping[str, str | None]
) -> ContentsAction | ContentsProblem:
    """A broker takes no other address or login without the secrets."""
    if missing := [key for key, secret in mirror.secrets.items() if secret is None]:
        return ContentsProblem("mirror", name, f"it needs {' and '.join(missing)}")
    action = MirrorAction.CREATE if verb == "create" else MirrorAction.ALTER
    return ContentsAction(verb, "mirror", name, reason, MirrorEdit(action, {**changes, **mirror.secrets}))


def _mirror_settings(name: str, mirror: WantedMirror, own: OwnSettings, *, is_stale: bool) -> Differences:
    wanted, fixed = mirror.settings, {TOPIC_PREFIX: own.get(TOPIC_PREFIX, "")}
    fixed |= {SOURCE_CLUSTER: own[SOURCE_CLUSTER]} if own.get(SOURCE_CLUSTER) else {}
    for key, text in fixed.items():
        if wanted.get(key, text if key == SOURCE_CLUSTER else "") != text:
            yield ContentsProblem("mirror", name, f"{key} is {_shown(text)}, and cannot change")
    others = {key: text for key, text in wanted.items() if key not in (*_SOURCE, *fixed)}
    yield from _edits(
        "mirror", name, others, own, partial(MirrorEdit, MirrorAction.ALTER), (*_SOURCE, *fixed)
    )
    changed = {key: text for key, text in sorted(wanted.items()) if key in _SOURCE and own.get(key) != text}
    extra = dict.fromkeys(sorted(_SOURCE & own.keys() - wanted.keys() - mirror.secrets.keys()))
    renewed = [key for key in mirror.secrets if is_stale or key not in own]
    if changed or renewed:  # a login is one whole: a protocol refuses the settings of another
        changes: dict[str, str | None] = {**changed, **(extra if changed else {})}
        words = [f"{key} {_shown(own.get(key))} -> {_shown(text)}" for key, text in changes.items()]
        yield _with_source("change", name, ", ".join(words + renewed), mirror, changes)
    if extra and not changed:
        yield _with_source("remove", name, f"{', '.join(extra)} is not declared", mirror, extra)


# ---- schemas -------------------------------------------------------------------------------------


def _schemas(wanted: WantedContents, observed: ObservedContents) -> Differences:
    for name, schema in wanted.schemas.items():
        found = observed.schemas.get(name)
        level = None if found is None else found.compatibility
        if schema.compatibility not in (None, level):
            reason = f"compatibility {_shown(level)} -> {schema.compatibility}"
            yield ContentsAction("change", "schema", name, reason, SubjectEdit(None, schema.compatibility))
        elif schema.compatibility != level:
            reason = f"compatibility={level} is not declared"
            yield ContentsAction("remove", "schema", name, reason, SubjectEdit())
        if found is None or not found.has_versions:
            yield ContentsAction("create", "schema", name, schema.format, SubjectEdit(schema))
        elif not found.has_wanted:
            yield ContentsAction("change", "schema", name, "a new version", SubjectEdit(schema))
    for name in _undeclared(wanted, "schema", observed.schemas, wanted.schemas):
        reason = "it is not declared; records that use it stay readable"
        yield ContentsAction("delete", "schema", name, reason, SubjectEdit())
