"""A cluster's home in the object store: the id of its `__remote_extents`, unless a restore has made that topic.

All nodes of a restore must compute the same id, so two clusters from one restore point have the same. The first
controller of each therefore chooses a home. A lone broker leads its partitions before that, and gets its home from the
restore. The home is a ConfigRecord under a name that no table has, as is the backup from which the lists borrow.
"""

from hashlib import blake2b
from typing import Final

from rafka.core.message import Message
from rafka.core.metadata.image import TOPIC, Image
from rafka.core.metadata.opaque_records import config_key
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.types import Now, Uuid

_HOME: Final = "rafka.restored.home"
_LENDER: Final = "rafka.restored.from"


def home_of(image: Image) -> Uuid:
    """Return the home of a cluster that has `__remote_extents`."""
    return Uuid(bytes.fromhex(_text(image, _HOME)) or image.topics[REMOTE_EXTENTS].topic_id)


def lender_of(image: Image) -> str:
    """Return the source of the backup whose objects the first lists have named; "" if they have named none."""
    return _text(image, _LENDER)


def lender_record(source: str) -> ConfigRecord:
    """Return the record with which a restore marks the topic as its own work."""
    return _record(_LENDER, source)


def home_records(image: Image, now: Now) -> list[Message]:
    """Return the record of a new home, if the cluster has yet to choose one."""
    if not lender_of(image) or _text(image, _HOME):
        return []
    return [home_record(f"{home_of(image).hex()} {now.wall} {now.mono}".encode())]


def home_record(unique: bytes) -> ConfigRecord:
    """Return the record of a home that follows from some bytes."""
    return _record(_HOME, blake2b(unique, digest_size=16).hexdigest())


def _record(name: str, text: str) -> ConfigRecord:
    return ConfigRecord(resource_type=TOPIC, resource_name=REMOTE_EXTENTS, name=name, value=text)


def _text(image: Image, name: str) -> str:
    record = image.carried.get(config_key(TOPIC, REMOTE_EXTENTS, name))
    return record.value or "" if isinstance(record, ConfigRecord) else ""
