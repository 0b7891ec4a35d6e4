"""The ACLs that a mirror copies. A mirror copies topics from a source cluster, and may put a prefix before their
names.

The id of a copied ACL is a hash of the mirror's name and the ACL's content. That is how copies are told apart from
the ACLs that administrators created.
"""

from collections.abc import Collection, Iterable
from hashlib import blake2b

from rafka.core.config.topic import MIRROR_NAME
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import Mirror
from rafka.core.security.acl.model import WILDCARD, Acl, PatternType, ResourceType
from rafka.core.security.acl.wire import acl_fields
from rafka.core.stored.access_control_entry_record import AccessControlEntryRecord
from rafka.core.stored.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from rafka.core.tenant.names import prefix_of_principal
from rafka.core.types import Uuid

COPIED_RESOURCES = (ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID)


def followed_acls(theirs: Iterable[Acl], mirror: Mirror, image: Image) -> list[Acl]:
    """Return those of the source's ACLs (`theirs`) that a mirror copies, with this cluster's topic names.

    An ACL that already exists here stays while the source has it, even if the mirror no longer selects its
    resource, because clients depend on it.
    """
    pairs = (
        (source_acl, renamed_acl(source_acl, mirror.prefix))
        for source_acl in theirs
        if source_acl.resource_type in COPIED_RESOURCES and not prefix_of_principal(source_acl.principal)
    )
    return [
        local_acl
        for source_acl, local_acl in pairs
        if local_acl in image.acls or _is_selected(source_acl, mirror, image)
    ]


def renamed_acl(acl: Acl, prefix: str) -> Acl:
    """Return a source's ACL for the local names of its topics. An ACL for all topics becomes one for the prefix."""
    if acl.resource_type != ResourceType.TOPIC or not prefix:
        return acl
    if acl.pattern_type == PatternType.LITERAL and acl.name == WILDCARD:
        return acl._replace(name=prefix, pattern_type=PatternType.PREFIXED)
    return acl._replace(name=prefix + acl.name)


def _is_selected(acl: Acl, mirror: Mirror, image: Image) -> bool:
    """Return whether a mirror copies the resource of a source's ACL. Prefixed and wildcard ACLs always count."""
    if acl.pattern_type != PatternType.LITERAL or acl.name == WILDCARD:
        return True
    if acl.resource_type != ResourceType.TOPIC:
        return acl.resource_type != ResourceType.GROUP or mirror.groups.selects(acl.name)
    if mirror.prefix + acl.name in image.topics:
        return image.own_config(mirror.prefix + acl.name).get(MIRROR_NAME) == mirror.name
    return mirror.topics.selects(acl.name)


def is_echoed(theirs: Iterable[Acl], mirror: Mirror, image: Image, prefixes: Collection[str]) -> bool:
    """Return whether the source copies this cluster's ACLs back.

    Topic names would then grow without end, and an ACL that one side removes could return from the other.
    `prefixes` has the topic prefixes of the source's mirrors of this cluster.
    """
    copies = (acl for acl_id, acl in image.acls.by_id.items() if acl_id == _id_of(mirror.name, acl))
    echoes = {
        renamed_acl(acl, prefix)
        for acl in copies
        if acl.resource_type == ResourceType.TOPIC
        for prefix in prefixes
    }
    return not echoes.isdisjoint(theirs)


def acl_changes(mirror: str, wanted: Iterable[Acl], image: Image) -> list[Message]:
    """Return the records after which a mirror's ACLs are the wanted ones. Those of administrators stay."""
    by_id = {_id_of(mirror, acl): acl for acl in wanted}
    records: list[Message] = [
        AccessControlEntryRecord(id=acl_id, **acl_fields(acl))
        for acl_id, acl in by_id.items()
        if acl not in image.acls
    ]
    return records + [
        RemoveAccessControlEntryRecord(id=acl_id)
        for acl_id, acl in image.acls.by_id.items()
        if acl_id not in by_id and acl_id == _id_of(mirror, acl)
    ]


def adoption_records(mirror: str, acls: Iterable[Acl], image: Image) -> list[Message]:
    """Return the records that turn ACLs of this cluster's administrators into a mirror's copies."""
    adopted, records = set(acls), list[Message]()
    for acl_id, acl in image.acls.by_id.items():
        is_copy = acl in adopted and any(acl_id == _id_of(name, acl) for name in image.mirror_configs)
        if acl in adopted and not is_copy:
            records.append(RemoveAccessControlEntryRecord(id=acl_id))
            records.append(AccessControlEntryRecord(id=_id_of(mirror, acl), **acl_fields(acl)))
    return records


def _id_of(mirror: str, acl: Acl) -> Uuid:
    text = "\0".join([mirror, *map(str, acl_fields(acl).values())])
    return Uuid(blake2b(text.encode(), digest_size=16).digest())
