"""Lists and changes client quotas, of Rafka or of Apache Kafka (KIP-546)."""

from collections.abc import Mapping, Sequence

from rafka.client.errors import check
from rafka.client.script import Steps, call
from rafka.core.api.alter_client_quotas_request import AlterClientQuotasRequest, EntityData, EntryData, OpData
from rafka.core.api.alter_client_quotas_response import AlterClientQuotasResponse
from rafka.core.api.describe_client_quotas_request import ComponentData, DescribeClientQuotasRequest
from rafka.core.api.describe_client_quotas_response import DescribeClientQuotasResponse
from rafka.core.quota.entity import DEFAULT, EXACT, QuotaEntity, entity_of, entity_text
from rafka.core.shape import value


@value
class ClientQuota:
    """The quotas of one entity."""

    entity: dict[str, str | None]
    """The entity's name for each type ("user", "client-id", "ip"). None stands for the type's default."""
    values: dict[str, float]


def list_quotas(matching: Mapping[str, str | None]) -> Steps[list[ClientQuota]]:
    """Return the quotas of the entities that have all these names."""
    components = [
        ComponentData(entity_type=entity_type, match_type=DEFAULT if name is None else EXACT, match=name)
        for entity_type, name in matching.items()
    ]
    answer = yield from call(DescribeClientQuotasRequest(components=components), DescribeClientQuotasResponse)
    check(answer.error_code, "quotas", answer.error_message)
    quotas = [
        ClientQuota(
            {part.entity_type: part.entity_name for part in entry.entity},
            dict(sorted((entry_value.key, entry_value.value) for entry_value in entry.values)),
        )
        for entry in answer.entries or ()
    ]
    return sorted(quotas, key=lambda quota: entity_text(entity_of(quota.entity.items())))


def alter_quotas(
    entity: Mapping[str, str | None], changes: Mapping[str, float | None], *, validate_only: bool = False
) -> Steps[None]:
    """Set an entity's quotas atomically. None removes one."""
    entry = EntryData(
        entity=[
            EntityData(entity_type=entity_type, entity_name=name) for entity_type, name in entity.items()
        ],
        ops=[OpData(key=key, value=quota or 0.0, remove=quota is None) for key, quota in changes.items()],
    )
    request = AlterClientQuotasRequest(entries=[entry], validate_only=validate_only)
    answer = yield from call(request, AlterClientQuotasResponse)
    for result in answer.entries:
        check(result.error_code, entity_text(entity_of(entity.items())) or "quotas", result.error_message)


def deciding(quotas: Sequence[ClientQuota], entities: Sequence[QuotaEntity], key: str) -> ClientQuota | None:
    """Return the quota that decides a key: that of the first of `entities` which sets it."""
    setting = {entity_of(quota.entity.items()): quota for quota in quotas if key in quota.values}
    return next((setting[entity] for entity in entities if entity in setting), None)
