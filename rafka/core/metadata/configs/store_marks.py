"""The metadata that ties a cluster to its folders in the object store.

A *mark* is an object by which a broker recognises the cluster's store (`store/owners.py`). A broker that has stored
a mark proposes its nonce in an IncrementalAlterConfigs with the resource type STORE_FACTS and the folder as the
resource's name. The first proposal for a folder stays.

The *backup id* is a random number that a newly formatted cluster gets when its backup is first switched on. It is
part of the name of the backup's folder, so that a cluster which is formatted under an old cluster id does not continue
the old cluster's backup. An upgraded cluster gets none, because it may already have a folder.

Both are stored as ConfigRecords, which Apache Kafka preserves too.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from rafka.core.api.incremental_alter_configs_request import AlterableConfig, AlterConfigsResource
from rafka.core.config.remote.store import is_backed_up
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.capabilities import STORE_IDENTITIES, capability_refusal, has_backup, is_available
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.nodes.releases import release_level
from rafka.core.metadata.opaque_records import BACKUP_ID, STORE_FACTS, config_key
from rafka.core.stored.config_record import ConfigRecord

NONCE_BYTES: Final = 8
_MARK: Final = "rafka.store.mark"
_FOLDER: Final = "segments/[0-9a-f]{32}|backups/[0-9a-f]{16}"


def mark_nonce(image: Image, folder: str) -> str:
    """Return the nonce of a folder's mark, or "" if the folder is not marked yet."""
    return _text(image, folder, _MARK)


def backup_id(image: Image) -> str:
    """Return the cluster's backup id, or "" if it has none. A restored cluster's folder is unique without one."""
    return "" if image.first_producer_id else _text(image, "", BACKUP_ID)


def mark_proposal(folder: str, nonce: str) -> AlterConfigsResource:
    """Return the resource that proposes a stored mark."""
    configs = [AlterableConfig(name=_MARK, value=nonce)]
    return AlterConfigsResource(resource_type=STORE_FACTS, resource_name=folder, configs=configs)


def accept_mark(
    folder: str, facts: Sequence[AlterableConfig], context: ControllerContext
) -> list[Message] | Refusal:
    """Return the record of a proposed mark, unless the folder has one."""
    nonce = facts[0].value if len(facts) == 1 and facts[0].name == _MARK else None
    if not re.fullmatch(_FOLDER, folder) or not re.fullmatch("[0-9a-f]{16}", nonce or ""):
        return Refusal(ErrorCode.INVALID_REQUEST, f"The resource type {STORE_FACTS} is for brokers.")
    if mark_nonce(context.image, folder):
        return []
    return capability_refusal(STORE_IDENTITIES, context) or [_record(folder, _MARK, nonce)]


def backup_start_records(cluster: Mapping[str, str], context: ControllerContext) -> list[Message]:
    """Return the records that must precede new settings of all brokers, if these switch the backup on.

    The backup's mark is forgotten, so switching the backup off and on again makes the present store the right one.
    """
    image = context.image
    if not is_backed_up(cluster) or has_backup(image):
        return []
    records: list[Message] = [
        _record(record.resource_name, _MARK, None)
        for record in image.carried.values()
        if isinstance(record, ConfigRecord)
        and record.resource_type == STORE_FACTS
        and record.resource_name.startswith("backups/")
    ]
    is_newly_formatted = not release_level(image) and not image.first_producer_id
    if is_newly_formatted and not backup_id(image) and is_available(STORE_IDENTITIES, image):
        records.append(_record("", BACKUP_ID, context.entropy.bytes(NONCE_BYTES).hex()))
    return records


def _record(resource: str, name: str, text: str | None) -> ConfigRecord:
    return ConfigRecord(resource_type=STORE_FACTS, resource_name=resource, name=name, value=text)


def _text(image: Image, resource: str, name: str) -> str:
    record = image.carried.get(config_key(STORE_FACTS, resource, name))
    return record.value or "" if isinstance(record, ConfigRecord) else ""
