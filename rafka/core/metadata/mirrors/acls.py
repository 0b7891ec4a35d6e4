"""The ACLs that a mirror copies. Their ids follow from its name and their content, which tells them from others."""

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

_KINDS = (ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID)


def followed_acls(theirs: Iterable[Acl], mirror: Mirror, image: Image) -> list[Acl]:
    """Return the source's ACLs that a mirror follows, with this cluster's names.

    One that is here stays while the source has it, whatever the mirror selects now: clients depend on it.
    """
    pairs = (
        (one, _renamed(one, mirror.prefix))
        for one in theirs
        if one.resource_type in _KINDS and not prefix_of_principal(one.principal)
    )
    return [own for one, own in pairs if own in image.acls or _is_selected(one, mirror, image)]


def _renamed(acl: Acl, prefix: str) -> Acl:
    if acl.resource_type != ResourceType.TOPIC or not prefix:
        return acl
    if acl.pattern_type == PatternType.LITERAL and acl.name == WILDCARD:
        return acl._replace(name=prefix, pattern_type=PatternType.PREFIXED)
    return acl._replace(name=prefix + acl.name)


def _is_selected(acl: Acl, mirror: Mirror, image: Image) -> bool:
    if acl.pattern_type != PatternType.LITERAL or acl.name == WILDCARD:
        return True
    if acl.resource_type != ResourceType.TOPIC:
        return acl.resource_type != ResourceType.GROUP or mirror.groups.selects(acl.name)
    if mirror.prefix + acl.name in image.topics:
        return image.own_config(mirror.prefix + acl.name).get(MIRROR_NAME) == mirror.name
    return mirror.topics.selects(acl.name)


def is_echoed(theirs: Iterable[Acl], mirror: Mirror, image: Image, prefixes: Collection[str]) -> bool:
    """Return whether the source copies this cluster's ACLs in turn. prefixes: those of its mirrors of this cluster.

    Names would then grow without end, and an ACL that one side removes could return from the other.
    """
    copies = (one for acl_id, one in image.acls.by_id.items() if acl_id == _id_of(mirror.name, one))
    echoes = {
        _renamed(one, at) for one in copies if one.resource_type == ResourceType.TOPIC for at in prefixes
    }
    return not echoes.isdisjoint(theirs)


def acl_changes(mirror: str, wanted: Iterable[Acl], image: Image) -> list[Message]:
    """Return the records after which a mirror's ACLs are the wanted ones. Those of administrators stay."""
    by_id = {_id_of(mirror, one): one for one in wanted}
    records: list[Message] = [
        AccessControlEntryRecord(id=acl_id, **acl_fields(one))
        for acl_id, one in by_id.items()
        if one not in image.acls
    ]
    return records + [
        RemoveAccessControlEntryRecord(id=acl_id)
        for acl_id, one in image.acls.by_id.items()
        if acl_id not in by_id and acl_id == _id_of(mirror, one)
    ]


def _id_of(mirror: str, acl: Acl) -> Uuid:
    text = "\0".join([mirror, *map(str, acl_fields(acl).values())])
    return Uuid(blake2b(text.encode(), digest_size=16).digest())
