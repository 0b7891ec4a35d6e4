"""A cluster's *home*: the id that marks objects in the object store as belonging to this cluster.

The home is normally the topic id of `__remote_extents`. That does not work after a restore from a backup: all nodes
of a restore must compute the same topic id, so two clusters restored from the same point would share it. The first
controller of a restored cluster therefore chooses a new home. A standalone broker leads its partitions before that
could happen, so it gets its home from the restore itself.

The chosen home is stored as a ConfigRecord whose name is not a topic setting. So is the *lender*: the backup whose
objects the restored extent lists refer to.
"""

from hashlib import blake2b
from typing import Final

from rafka.core.config.resource_types import TOPIC
from rafka.core.message import Message
from rafka.core.metadata.image import Image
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
    """Return the source of the backup whose objects the restored extent lists refer to, or "" if there is none."""
    return _text(image, _LENDER)


def lender_record(source: str) -> ConfigRecord:
    """Return the record with which a restore marks `__remote_extents` as restored from a backup."""
    return _record(_LENDER, source)


def home_records(image: Image, now: Now) -> list[Message]:
    """Return the record of a new home, if the cluster has yet to choose one."""
    if not lender_of(image) or _text(image, _HOME):
        return []
    return [home_record(f"{home_of(image).hex()} {now.wall} {now.mono}".encode())]


def home_record(unique: bytes) -> ConfigRecord:
    """Return the record of a home that is the hash of `unique`."""
    return _record(_HOME, blake2b(unique, digest_size=16).hexdigest())


def _record(name: str, text: str) -> ConfigRecord:
    return ConfigRecord(resource_type=TOPIC, resource_name=REMOTE_EXTENTS, name=name, value=text)


def _text(image: Image, name: str) -> str:
    record = image.carried.get(config_key(TOPIC, REMOTE_EXTENTS, name))
    return record.value or "" if isinstance(record, ConfigRecord) else ""
