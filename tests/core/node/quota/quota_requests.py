"""Requests that change quotas, for the tests of Rafka and for the comparison with Apache Kafka."""

from rafka.core.api.alter_client_quotas_request import AlterClientQuotasRequest, EntityData, EntryData, OpData


def entry(entity, *ops):
    return EntryData(
        entity=[EntityData(entity_type=kind, entity_name=name) for kind, name in entity.items()],
        ops=[OpData(key=key, value=number or 0, remove=number is None) for key, number in ops],
    )


def altering(entity, **quotas):
    return AlterClientQuotasRequest(entries=[entry(entity, *quotas.items())])


ALICE = {"user": "alice"}
INVALID = [
    altering({}, producer_byte_rate=1),
    altering({"group": "g"}, producer_byte_rate=1),
    altering({"user": ""}, producer_byte_rate=1),
    altering({"ip": "10.0.0.1", "user": None}, connection_creation_rate=1),
    altering({"ip": "[::g]"}, connection_creation_rate=1),
    altering({"ip": "10.0.0.1"}, producer_byte_rate=1),
    altering({"ip": "10.0.0.1"}, connection_creation_rate=1 << 31),
    altering(ALICE, connection_creation_rate=1),
    altering(ALICE, request_percentage=1, unknown=1),
    *(altering(ALICE, producer_byte_rate=one) for one in (0, -1, 1.5, 1e19, float("inf"), float("nan"))),
    AlterClientQuotasRequest(entries=[entry(ALICE, ("request_percentage", 1), ("request_percentage", 2))]),
]
