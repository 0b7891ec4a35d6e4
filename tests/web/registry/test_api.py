"""Confluent's API over a real broker, by plain HTTP and by Confluent's Python client."""

import json

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.longrunning.operations_proto_pb2 import OperationInfo

import rafka.testing
from rafka.client import Admin
from rafka.core.errors import RafkaError
from rafka.web.clients import ClusterAccess
from rafka.web.registry import store
from rafka.web.registry.app import registry_app
from tests.web.registry.support import avro, code, ok, race, register
from tests.web.support import served


@pytest.fixture(scope="module")
def broker():
    with rafka.testing.broker() as running:
        yield running


def registry(broker, topic="_schemas"):
    return served(registry_app(ClusterAccess(broker.bootstrap), topic, loads_first=True))


@pytest.fixture(scope="module")
def http(broker):
    with registry(broker) as client:
        yield client


@pytest.fixture
def subject(request):
    return request.node.name


def test_a_schema_has_one_id_however_it_is_spelled(http, subject):
    first = ok(register(http, subject, avro("shop.Spelled", id="int")))
    respelled = '\ufeff{"fields": [{"type": {"type": "int"}, "name": "id"}],\r\n"namespace": "shop", "name": "Spelled", "type": "record"}'
    assert ok(register(http, subject, respelled)) == first
    assert ok(http.post(f"/subjects/{subject}", json={"schema": respelled})) == first
    assert ok(register(http, "a/b %2F é", avro("shop.Spelled", id="int")))["id"] == first["id"]
    assert ok(http.get(f"/schemas/ids/{first['id']}/subjects")) == ["a/b %2F é", subject]
    assert http.get(f"/subjects/{subject}/versions/latest/schema").text == first["schema"]
    assert ok(http.get("/schemas/", params={"subjectPrefix": subject})) == [first]


@pytest.mark.parametrize(
    ("level", "accepted"),
    [
        ("NONE", "int long double string"),
        ("BACKWARD", "long double"),
        ("BACKWARD_TRANSITIVE", "double"),
        ("FORWARD", "int long"),
        ("FORWARD_TRANSITIVE", "int"),
        ("FULL", "long"),
        ("FULL_TRANSITIVE", ""),
    ],
)
def test_each_compatibility_level(http, level, accepted):
    ok(http.put(f"/config/{level}", json={"compatibility": "none"}))
    for kind in ("int", "double", "long"):
        ok(register(http, level, avro(n=kind)))
    assert ok(http.put(f"/config/{level}", json={"compatibility": level})) == {"compatibility": level}
    for kind in ("int", "long", "double", "string"):
        answer = http.post(f"/compatibility/subjects/{level}/versions", json={"schema": avro(n=kind)})
        assert ok(answer) == {"is_compatible": kind in accepted}
    assert register(http, level, avro(n="string")).status_code == (200 if level == "NONE" else 409)


def test_deletion_takes_two_steps_and_spares_referenced_schemas(http):
    part = ok(register(http, "part", avro("Part", n="int")))["id"]
    references = [{"name": "Part", "subject": "part", "version": -1}]
    whole = ok(register(http, "whole", avro("Whole", part="Part"), references=references))
    assert whole["references"][0]["version"] == 1
    assert ok(http.get("/subjects/part/versions/1/referencedby")) == [whole["id"]]
    assert code(http.delete("/subjects/part")) == 42206
    assert code(http.delete("/subjects/whole?permanent=true")) == 40405
    assert ok(http.delete("/subjects/whole")) == [1]
    assert code(http.delete("/subjects/whole")) == 40404
    assert code(http.delete("/subjects/part/versions/1?permanent=true")) == 40407
    assert ok(http.delete("/subjects/part/versions/latest")) == 1
    assert code(http.delete("/subjects/part/versions/1")) == 40406
    assert code(http.delete("/subjects/part?permanent=true")) == 42206
    assert "whole" in set(ok(http.get("/subjects?deletedOnly=true"))) - set(ok(http.get("/subjects")))
    ok(http.get(f"/schemas/ids/{whole['id']}"))
    assert ok(http.delete("/subjects/whole?permanent=true")) == [1]
    assert code(http.get(f"/schemas/ids/{whole['id']}")) == 40403
    again = ok(register(http, "part", avro("Part", n="int")))
    assert (again["id"], again["version"]) == (part, 2)


def test_modes(http, subject):
    assert code(register(http, subject, avro("In"), id=900)) == 42205
    ok(http.put(f"/mode/{subject}", json={"mode": "IMPORT"}))
    assert ok(register(http, subject, avro("In"), id=900, version=7))["id"] == 900
    for clash in ({"id": 900}, {"id": 901, "version": 7}, {}):
        assert code(register(http, subject, avro("Other"), **clash)) == 42205
    ok(http.put(f"/mode/{subject}", json={"mode": "READONLY"}))
    assert ok(register(http, subject, avro("In")))["id"] == 900
    assert code(register(http, subject, avro("In", n=("int", 0)))) == 42205
    assert code(http.delete(f"/subjects/{subject}")) == 42205
    assert code(http.put(f"/mode/{subject}", json={"mode": "IMPORT"})) == 42205
    assert ok(http.delete(f"/mode/{subject}")) == {"mode": "READONLY"}
    following = ok(register(http, subject, avro("In", n=("int", 0))))
    assert (following["id"], following["version"]) == (901, 8)


def test_metadata_groups_versions_and_an_alias_names_a_subject(http, subject):
    ok(http.put(f"/config/{subject}", json={"compatibilityGroup": "major"}))
    ok(http.put("/config/short", json={"alias": subject}))
    for major, kind in (("1", "int"), ("2", "string")):
        ok(register(http, subject, avro(n=kind), metadata={"properties": {"major": major}}))
    assert code(register(http, subject, avro(n="long"))) == 40901
    assert ok(http.get("/subjects/short/metadata?key=major&value=1"))["version"] == 1


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("GET /subjects/none/versions", 40401),
        ("GET /subjects/none/versions/0", 42202),
        ("GET /subjects/a%00/versions", 42208),
        ("GET /subjects/:.test:a/versions", 40401),
        ("GET /schemas/ids/x", 40403),
        ("GET /subjects?limit=x", 400),
        ("GET /config/none", 40408),
        ("GET /mode/none", 40409),
        ("GET /none", 404),
        ("PATCH /config", 405),
        ('PUT /config {"compatibility":"SIDEWAYS"}', 42203),
        ('PUT /config {"overrideRuleSet":{"domainRules":[]}}', 42203),
        ('PUT /mode {"mode":[]}', 42204),
        ("POST /subjects/s/versions {", 400),
        ("POST /subjects/s/versions []", 422),
        ("POST /subjects/s/versions {}", 42201),
        ('POST /subjects/s/versions {"schema":{}}', 422),
        ('POST /subjects/s/versions {"schema":"\\ud800"}', 422),
        ('POST /subjects/s/versions {"schema":"{}"}', 42201),
        ('POST /subjects/s/versions {"schema":"{}","schemaType":"XML"}', 42201),
        (
            'POST /subjects/s/versions {"schema":"[]","references":[{"name":"a","subject":"none","version":1}]}',
            42201,
        ),
    ],
)
def test_refusals(http, line, expected):
    method, path, *body = line.split()
    assert code(http.request(method, path, content="".join(body))) == expected


def test_a_schema_beyond_the_topics_limit_is_refused(http, subject):
    assert code(register(http, subject, json.dumps({"type": "int", "doc": "x" * (1 << 20)}))) == 42209


def test_two_instances_never_give_out_an_id_or_version_twice(broker, http, subject):
    with registry(broker) as other:
        broker.drop_acks(times=3)
        race(http, other, subject)
    assert sum(subject.encode() in key for key, _ in broker.records("_schemas")) == 24


def test_the_topic_of_another_registry_is_continued_in_its_format(broker, caplog):
    broker.create_topic("taken-over", cleanup_policy="compact")
    key = '{"keytype":"SCHEMA","subject":"a","version":%d,"magic":1}'
    value = '{"subject":"a","version":%d,"id":%d,"schema":"\\"%s\\"","deleted":false}'
    broker.produce(
        "taken-over",
        ('{"keytype":"NOOP","magic":0}', None),
        (key % 1, value % (1, 5, "int")),
        ("not JSON", "x"),
        ('{"subject": "a", "magic": 0, "keytype": "DELETE_SUBJECT"}', '{"subject": "a", "version": 1}'),
        (key % 2, value % (2, 6, "long")),
        ('{"subject": null, "magic": 0, "keytype": "CONFIG"}', '{"compatibilityLevel": "NONE"}'),
    )
    with registry(broker, "taken-over") as http:
        ok(register(http, "a", '"string"'))
        assert ok(http.get("/subjects/a/versions")) == [2, 3]
    assert broker.records("taken-over")[-1] == ((key % 3).encode(), (value % (3, 7, "string")).encode())
    assert "offset 2 is skipped" in caplog.text


@pytest.mark.parametrize(
    ("partitions", "policy", "advice"), [(2, "compact", "with one"), (1, "delete", "to compact")]
)
def test_a_topic_that_would_lose_schemas_is_refused(broker, partitions, policy, advice):
    broker.create_topic(policy, partitions, cleanup_policy=policy)
    with pytest.raises(RafkaError, match=advice), registry(broker, policy):
        pass


def test_no_schema_is_written_once_retention_would_delete_it(broker):
    broker.create_topic("altered", cleanup_policy="compact")
    with registry(broker, "altered") as http, Admin(broker.bootstrap) as admin:
        first = ok(register(http, "a", '"int"'))
        admin.alter_configs("altered", {"cleanup.policy": "compact,delete"})
        assert "set its cleanup.policy to compact" in register(http, "b", '"long"').text
        assert ok(http.get("/subjects")) == ["a"]
        assert ok(register(http, "a", '"int"')) == first
        admin.alter_configs("altered", {"cleanup.policy": "compact"})
        assert ok(register(http, "b", '"long"'))["id"] == first["id"] + 1


def test_known_schemas_are_served_while_the_broker_is_down(broker, http, subject, monkeypatch):
    first = ok(register(http, subject, avro("Kept")))
    monkeypatch.setattr(store, "STALE_AFTER_MS", 50)
    broker.kill()
    try:
        assert ok(http.get(f"/schemas/ids/{first['id']}"))["schema"] == first["schema"]
        assert ok(register(http, subject, avro("Kept"))) == first
    finally:
        broker.start()
    assert ok(register(http, subject, avro("Kept", n=("int", 0))))["version"] == 2


JSON_ORDER = '{"title": "Order", "type": "object", "properties": {"n": {"type": "integer"}}}'
SERDES = {
    "avro": (
        lambda client, conf: AvroSerializer(client, avro(n="double"), conf=conf),
        AvroDeserializer,
        {"n": 1},
    ),
    "json": (
        lambda client, conf: JSONSerializer(JSON_ORDER, client, conf=conf),
        lambda client: JSONDeserializer(None, schema_registry_client=client),
        {"n": 1},
    ),
    "protobuf": (  # its file has several levels of imports, a service and custom options
        lambda client, conf: ProtobufSerializer(OperationInfo, client, conf),
        lambda client: ProtobufDeserializer(OperationInfo, schema_registry_client=client),
        OperationInfo(response_type="x"),
    ),
}


@pytest.mark.parametrize("kind", SERDES)
def test_confluents_python_serializers(http, kind):
    serializer, deserializer, value = SERDES[kind]
    known = {"auto.register.schemas": False}
    for conf in (
        {},
        known,
        known | {"use.latest.version": True},
        {"schema.id.serializer": header_schema_id_serializer},
    ):
        context, settings = SerializationContext(kind, "value", []), {"url": str(http.base_url)}
        with SchemaRegistryClient(settings) as writing, SchemaRegistryClient(settings) as reading:
            assert deserializer(reading)(serializer(writing, conf)(value, context), context) == value
    assert ok(http.get(f"/subjects/{kind}-value/versions")) == [1]


def test_a_subject_that_has_an_invalid_name_takes_its_next_version(http, subject):
    first, second = avro(**{"a-b": "int"}), avro(**{"a-b": "long"})
    ok(http.put(f"/config/{subject}", json={"validateNewSchemas": False}))
    ok(register(http, subject, first))
    ok(http.delete(f"/config/{subject}"))
    assert ok(register(http, subject, second))["version"] == 2
    ok(register(http, f"{subject}-valid", avro()))
    assert code(register(http, f"{subject}-valid", second)) == 42201


def test_only_a_new_version_needs_valid_defaults(http, subject):
    wrong = avro(part=["null", json.loads(avro("Part", name=("string", None)))])
    refusal = register(http, subject, wrong)
    assert code(refusal) == 42201
    assert "the default of Part.name: null is not a valid string" in refusal.text
    assert code(http.post(f"/compatibility/subjects/{subject}/versions", json={"schema": wrong})) == 42201
    ok(http.put(f"/config/{subject}", json={"validateNewSchemas": False}))
    stored = ok(register(http, subject, wrong))
    ok(http.delete(f"/config/{subject}"))
    assert ok(register(http, subject, wrong)) == stored
    ok(register(http, subject, avro(note=(["string", "null"], None), rate=("double", "0.5"))))
