"""The records that delete a tenant, an isolated namespace, with its topics, group settings, ACLs and quotas.

Brokers remove the tenant's groups and transactional ids themselves. The first batch of records makes the tenant
unreachable. Whatever does not fit into it is an orphan, which later batches remove, also under another controller.
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

from rafka.core.config.resource_types import GROUP
from rafka.core.message import Message
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.holds import refusal_of_removal
from rafka.core.stored.access_control_entry_record import AccessControlEntryRecord
from rafka.core.stored.client_quota_record import ClientQuotaRecord
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from rafka.core.stored.remove_topic_record import RemoveTopicRecord
from rafka.core.tenant.image import TENANT, Tenant
from rafka.core.tenant.names import prefix_of_principal

REMOVALS_MAX: Final = 100
"""The maximum number of removals in one batch. A single removal can have names of 64 KiB."""


def tenant_record(name: str, key: str, text: str | None) -> Message:
    """Return the record that changes one setting of a tenant."""
    return ConfigRecord(resource_type=TENANT, resource_name=name, name=key, value=text)


def refusal_by_holds(image: Image, tenant: Tenant) -> Refusal | None:
    """Refuse to delete a tenant while a legal hold preserves one of its topics."""
    return refusal_of_removal(
        (topic for topic in image.topic_configs if topic.startswith(tenant.prefix)), image
    )


def deletion_records(image: Image, tenant: Tenant) -> list[Message]:
    """Return the records that delete a tenant."""
    return [
        # The resource with the empty name lists former users. They are locked out, because a user outside any
        # tenant would see the whole cluster.
        *(tenant_record("", user, tenant.name) for user in tenant.users or ()),
        *(tenant_record(tenant.name, key, None) for key in image.tenant_configs[tenant.name]),
        *islice(_removals(image, lambda name: name.startswith(tenant.prefix)), REMOVALS_MAX),
    ]


def orphan_records(image: Image) -> list[Message]:
    """Return the next batch of removals for tenants that are deleted already."""
    return list(islice(_removals(image, image.tenants.is_orphan), REMOVALS_MAX))


def _removals(image: Image, is_removed: Callable[[str], bool]) -> Iterator[Message]:
    """Yield the records that remove each topic, group setting, ACL and quota whose name `is_removed` accepts."""
    for name in filter(is_removed, image.topics):
        yield RemoveTopicRecord(topic_id=image.topics[name].topic_id)
    for group_id in filter(is_removed, image.group_configs):
        for key in image.group_configs[group_id]:
            yield ConfigRecord(resource_type=GROUP, resource_name=group_id, name=key, value=None)
    for record in image.carried.values():
        match record:
            case AccessControlEntryRecord() if is_removed(record.resource_name) or is_removed(
                prefix_of_principal(record.principal)
            ):
                yield RemoveAccessControlEntryRecord(id=record.id)
            case ClientQuotaRecord() if any(
                is_removed(component.entity_name or "") for component in record.entity
            ):
                yield ClientQuotaRecord(entity=record.entity, key=record.key, remove=True)
