"""The ACLs that a mirror has copied. Their ids follow from its name and their content, which tells them from others."""

from collections.abc import Iterable
from hashlib import blake2b

from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.security.acl.model import Acl
from rafka.core.security.acl.wire import acl_fields
from rafka.core.stored.access_control_entry_record import AccessControlEntryRecord
from rafka.core.stored.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from rafka.core.types import Uuid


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
