"""The mirror, between two real brokers."""

import json
import random
import threading
from contextlib import closing
from itertools import count
from uuid import UUID

import pytest
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

import rafka.testing
from rafka.client import Acl, AclOperation, Admin, Consumer, Producer, ResourceType, TopicPartition
from rafka.client.batches.produce import new_identity
from rafka.client.errors import BrokerError
from rafka.connect import ConnectorContext, FatalError, RecordOrigin
from rafka.connect.cluster import ConnectCluster
from rafka.connect.connectors.mirror.copies import OFFSET_HEADER, CopyWriter, PartitionCopy
from rafka.connect.connectors.mirror.schemas import MirroredRegistry, MirroredSchemas, SchemaMirror
from rafka.connect.pipeline.file import PipelineError, parse_pipeline
from rafka.connect.worker.kafka.output import KafkaOutput
from rafka.connect.worker.policy import closed_afterwards
from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from tests.cli.command import CommandLine
from tests.connect.bridges.servers import task_of
from tests.connect.services import wait_until
from tests.connect.support import Run, committed, running, unique
from tests.web.support import served

SINK = {"type": "topic"}


@pytest.fixture
def source():
    with rafka.testing.broker(settings={"log.cleaner.backoff.ms": 50}) as other:
        yield other


@pytest.fixture
def name():
    return unique()


@pytest.fixture
def mirror(source, name, tmp_path):
    def task(**settings):
        table = {"type": "mirror", "bootstrap": source.bootstrap, "topics": f"{name}.*", "refresh": "100ms"}
        return task_of(table | {"groups": f"{name}.*"} | settings, SINK, tmp_path)

    return task


def rows(broker, name):
    found = broker.records(name, details=True)
    return sorted((r.partition, r.offset, r.timestamp, r.key, r.value, tuple(r.headers)) for r in found)


def catch_up(broker, run, name, wanted):
    wait_until(lambda: len(committed(broker, name)) >= wanted or run.progress.state == "failed", "the copy")


def test_records_settings_partitions_and_groups_are_the_same(source, broker, mirror, name):
    with Admin(source.bootstrap) as there, Admin(broker.bootstrap) as here:
        there.create_topic(
            name, 2, configs={"retention.ms": "-1", "segment.ms": "7200000", "min.insync.replicas": "1"}
        )
        source.produce(
            name, ("a", "1"), ("b", None), (None, ""), headers=[("h", b"\xff"), ("h", None)], timestamp=5
        )
        source.produce(unique("other"), "not wanted")
        there.alter_group_offsets(name, {TopicPartition(name, 0): 1})
        with running(broker, mirror()) as run:
            catch_up(broker, run, name, 3)
            assert here.describe_configs(name)["segment.ms"].value == "7200000"
            there.alter_configs(name, {"segment.ms": None, "max.message.bytes": "50000"})
            there.create_partitions(name, 3)
            for _ in range(4):
                source.produce(name, *["x" * 1000] * 40, partition=2)
            source.produce(f"{name}.later", "new")
            there.alter_group_offsets(name, {TopicPartition(name, 2): 77})
            wait_until(lambda: broker.committed(name) == source.committed(name))
            catch_up(broker, run, name, 163)
            catch_up(broker, run, f"{name}.later", 1)
        assert rows(broker, name) == rows(source, name)
        configs = here.describe_configs(name)
        assert (configs["segment.ms"].source != 1, configs["max.message.bytes"].value) == (True, "50000")
        assert not [one for one in here.list_topics() if one.startswith("other")]
        assert run.progress.written == 164


def test_only_so_many_bytes_are_unpacked_at_a_time(source, broker, mirror, name, monkeypatch):
    counts, append = [], CopyWriter.append

    def counting(writer, reads):
        counts.append(sum(len(records) for _, records in reads))
        append(writer, reads)

    monkeypatch.setattr(CopyWriter, "append", counting)
    monkeypatch.setattr("rafka.connect.connectors.mirror.source.POLL_BYTES", 25_000)
    source.create_topic(name, 3)
    for index in range(12):
        source.produce(name, "x" * 10_000, partition=index % 3)
    with running(broker, mirror(refresh="1ms")) as run:
        catch_up(broker, run, name, 12)
    assert rows(broker, name) == rows(source, name)
    assert max(counts) <= 3


@pytest.mark.parametrize(("pad_max", "first"), [(300, 300), (299, 0)])
def test_a_log_that_begins_above_zero(source, broker, mirror, name, pad_max, first, monkeypatch):
    monkeypatch.setattr(
        "rafka.connect.connectors.mirror.copies.BATCH_BYTES", 1500
    )  # three batches of padding
    source.create_topic(name)
    with Admin(source.bootstrap) as there:
        place = TopicPartition(name, 0)
        writer = CopyWriter(there, there.perform(lambda _: new_identity(), "")[0], "zstd", threading.Event())
        writer.resume(PartitionCopy(place, 1 << 20), 300, 300)
        assert source.produce(name, "a", "b", "c")[0] == (0, 300)
        there.alter_group_offsets(name, {place: 302})
    with running(broker, mirror(pad_max=pad_max)):
        wait_until(lambda: broker.committed(name) == {(name, 0): first + 2})
        wait_until(lambda: len(committed(broker, name)) == 3)
    assert [(r.offset - first, r.value) for r in committed(broker, name)] == [(0, b"a"), (1, b"b"), (2, b"c")]


def test_records_that_the_originals_present_settings_would_refuse_are_copied(source, broker, mirror, name):
    large = random.Random(1).randbytes(30_000)
    source.produce(name, large, "small")
    source.produce(f"{name}.keyless", "no key")
    with Admin(source.bootstrap) as there, Admin(broker.bootstrap) as here:
        there.alter_configs(name, {"max.message.bytes": "20000"})
        there.alter_configs(f"{name}.keyless", {"cleanup.policy": "compact"})
        with running(broker, mirror()) as run:
            catch_up(broker, run, name, 2)
            catch_up(broker, run, f"{name}.keyless", 1)
            wait_until(lambda: here.describe_configs(f"{name}.keyless")["cleanup.policy"].value == "compact")
    assert (rows(broker, name), run.progress.written) == (rows(source, name), 3)


def test_no_copy_is_a_topic_that_pipelines_write(mirror):
    names = ["rafka-connect-status", "connect-a-offsets", "orders"]
    assert list(filter(mirror(topics=".*", exclude=[]).settings.wants, names)) == ["orders"]
    assert list(filter(mirror(topics=".*", exclude=[], prefix="eu.").settings.wants, names)) == names


def test_a_check_tells_its_own_copy_from_another_writers_topic(source, broker, mirror, name):
    def check(task):
        connector = task.instantiate(ConnectorContext(task.pipeline, ConnectCluster(broker.bootstrap)))
        with closed_afterwards(connector):
            connector.check()

    source.produce(name, "a")
    check(task := mirror())
    with running(broker, task) as run:
        catch_up(broker, run, name, 1)
    check(task)
    with pytest.raises(FatalError, match="did not write"):
        check(mirror())


def test_gaps_are_translated_and_no_crash_repeats_a_record(source, broker, mirror, name, monkeypatch):
    source.create_topic(name)
    commit, commits = KafkaOutput.commit, count()

    def failing(self, *batch):
        if next(commits) % 2:
            raise BrokerError(7, "a crash between the records and their checkpoint")
        commit(self, *batch)

    monkeypatch.setattr(KafkaOutput, "commit", failing)
    task = mirror(refresh="1h")
    with Producer(source.bootstrap, transactional_id=name) as producer, running(broker, task) as run:
        for turn in range(4):
            with pytest.raises(ZeroDivisionError), producer.transaction():
                producer.send(name, b"aborted")
                raise ZeroDivisionError
            with producer.transaction():
                for n in range(2):
                    producer.enqueue(name, b"%d" % (2 * turn + n))
            catch_up(broker, run, name, 2 * turn + 2)
    assert run.progress.retries >= 2
    originals = [one.offset for one in committed(source, name)]
    with Admin(source.bootstrap) as there:
        for offset in range(21):
            there.alter_group_offsets(f"{name}-{offset}", {TopicPartition(name, 0): offset})
    with running(broker, task):
        for offset in range(21):
            before = sum(one < offset for one in originals)
            wait_until(lambda: broker.committed(f"{name}-{offset}") == {(name, 0): before})  # noqa: B023
    copied = broker.records(name, details=True, isolation_level="read_uncommitted")
    assert [(r.offset, int(r.value)) for r in copied] == [(n, n) for n in range(8)]
    assert [int(dict(r.headers)[OFFSET_HEADER]) for r in copied] == originals


def test_positions_are_translated_where_compaction_has_left_gaps_in_both_logs(source, mirror, name):
    copy, place = f"copy.{name}", TopicPartition(name, 0)
    source.create_topic(name, cleanup_policy="compact", segment_ms=1, min_cleanable_dirty_ratio=0)

    def is_compacted(topic, wanted):
        source.produce(name, ("roll", "-"))  # the cleaner leaves the newest segment alone
        return [one.value for one in source.records(topic, details=True) if one.key != b"roll"] == wanted

    source.produce(name, *((key, str(offset)) for offset, key in enumerate("aabbbcdde")))
    wait_until(lambda: is_compacted(name, [b"1", b"4", b"5", b"7", b"8"]))
    with running(source, mirror(prefix="copy.")) as run, Admin(source.bootstrap) as admin:
        catch_up(source, run, copy, 5)
        source.produce(name, ("b", "new"), ("d", "new"))
        wait_until(lambda: is_compacted(copy, [b"1", b"5", b"8", b"new", b"new"]))
        for offset in range(10):
            admin.alter_group_offsets(f"{name}-{offset}", {place: offset})
        for offset in range(10):
            wait_until(lambda: (copy, 0) in source.committed(f"{name}-{offset}"))  # noqa: B023
    kept = [one for one in source.records(copy, details=True) if one.value.isdigit()]
    assert [(one.offset, dict(one.headers)[OFFSET_HEADER]) for one in kept] == [
        (0, b"1"),
        (2, b"5"),
        (4, b"8"),
    ]
    for offset in range(10):
        position = source.committed(f"{name}-{offset}")[copy, 0]
        assert [one.offset >= position for one in kept] == [int(one.value) >= offset for one in kept]


def test_a_mirror_waits_for_its_first_topic(source, broker, mirror, name):
    with running(broker, mirror()) as run:
        wait_until(lambda: run.turns > 1 or run.progress.error)
        source.produce(name, "a")
        catch_up(broker, run, name, 1)
    assert (run.progress.written, run.progress.retries) == (1, 0)


def test_a_late_batch_of_an_earlier_worker_is_refused(broker, name):
    broker.create_topic(name)
    place = TopicPartition(name, 0)
    with Admin(broker.bootstrap) as admin:
        writer = CopyWriter(admin, admin.perform(lambda _: new_identity(), "")[0], "lz4", threading.Event())
        reads = [RecordOrigin(name, 0, n, 5, None, b"x", ()) for n in range(3)]
        writer.append([(PartitionCopy(place, 1 << 20), reads)])
        with pytest.raises(BrokerError, match="OUT_OF_ORDER"):
            writer._write([(PartitionCopy(place, 1 << 20), [b"x", b"x"])])
    assert len(broker.records(name)) == 3


def test_a_group_with_members_here_is_left_alone_and_none_is_moved_back(source, broker, mirror, name):
    source.produce(name, *"abcd")
    place = TopicPartition(name, 0)
    with running(broker, mirror()) as run, Admin(source.bootstrap) as there:
        catch_up(broker, run, name, 4)
        with Consumer(
            broker.bootstrap, name, group_id=name, auto_offset_reset="earliest", enable_auto_commit=False
        ) as one:
            wait_until(lambda: one.poll(0.1))
            one.commit({place: 1})
            there.alter_group_offsets(name, {place: 3})
            there.alter_group_offsets(f"{name}-2", {place: 2})
            wait_until(lambda: broker.committed(f"{name}-2"))
            assert broker.committed(name) == {place: 1}
        wait_until(lambda: broker.committed(name) == {place: 3})
        there.alter_group_offsets(name, {place: 0})
        there.alter_group_offsets(f"{name}-2", {place: 4})
        wait_until(lambda: broker.committed(f"{name}-2") == {place: 4})
    assert broker.committed(name) == {place: 3}


def fails(broker, task, message):
    with pytest.raises(FatalError, match=message), running(broker, task) as run:
        wait_until(lambda: run.progress.state == "failed")


def test_a_group_whose_offsets_may_not_be_copied_stops_the_mirror(source, mirror, name):
    place, private = TopicPartition(name, 0), f"{name}-private"
    source.produce(name, "a", "b", partition=0)
    with Admin(source.bootstrap) as there:
        there.alter_group_offsets(name, {place: 2})
        there.alter_group_offsets(private, {place: 1})
    authorized = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
    }
    with rafka.testing.broker(settings=authorized) as target, Admin(target.bootstrap) as here:
        here.create_acls([Acl("User:ada", AclOperation.READ, ResourceType.GROUP, private)])
        with (
            pytest.raises(FatalError, match=f"group '{private}'.*leave it out of `groups`"),
            running(target, mirror()) as run,
        ):
            wait_until(lambda: run.progress.state == "failed")
        with running(target, mirror(groups=name)):
            wait_until(lambda: here.group_offsets(name) == {place: 2})


def test_what_would_mix_two_logs_is_refused(source, broker, mirror, name):
    source.create_topic(name, retention_ms=600_000)
    source.produce(name, "a", "b")
    broker.produce(name, "somebody else's")
    task = mirror()
    fails(broker, task, "did not write")
    with Admin(broker.bootstrap) as here, Admin(source.bootstrap) as there:
        assert here.describe_configs(name)["retention.ms"].value != "600000"
        here.delete_topic(name)
        with running(broker, task) as run:
            catch_up(broker, run, name, 2)
        broker.produce(name, "after a failover")
        fails(broker, task, "did not write")
        there.delete_topic(name)
    source.produce(name, *"cdef")
    fails(broker, task, "made anew")
    fails(broker, mirror(bootstrap=broker.bootstrap), "own cluster")


@pytest.mark.parametrize("move", ["promote", "failover"])
@pytest.mark.long_cases("promote")
def test_the_mirror_continues_after_its_target_has_moved(source, mirror, name, move):
    def copied(target):
        return [record.value for record in committed(target, name) if record.partition == 0]

    source.create_topic(name, 2)  # the second partition has no record before the move
    source.produce(name, "a", "b", partition=0)
    task = mirror()
    with rafka.testing.broker() as old, rafka.testing.broker() as new, Admin(source.bootstrap) as there:
        cli = CommandLine(new.bootstrap)
        with running(old, task) as run:
            catch_up(old, run, name, 2)
            cli(f"mirror create copies --from {old.bootstrap} --topic {name}")
            wait_until(lambda: cli("topic list").stdout.count(name) and len(copied(new)) == 2)
            if (
                move == "failover"
            ):  # it loses one record, so the marker brings the log to the checkpoint's end
                cli("mirror failover copies --newest")
            source.produce(name, "c", partition=0)
            wait_until(lambda: run.progress.written == 3)
        cli(f"mirror create state --from {old.bootstrap} --topic connect-{task.pipeline}-offsets")
        if move == "promote":
            cli("mirror promote copies")
        wait_until(lambda: "-offsets" in cli("topic list").stdout)
        cli("mirror promote state")
        for turn, value in enumerate("de"):  # the second run starts from a checkpoint behind the marker
            source.produce(name, value, partition=0)
            source.produce(name, value, partition=1)
            with running(new, task) as run:
                catch_up(new, run, name, 5 + 2 * turn)
        assert copied(new) == [b"a", b"b", b"c", b"d", b"e"]
        assert [record.value for record in committed(new, name) if record.partition == 1] == [b"d", b"e"]

        offsets = [record.offset for record in committed(new, name) if record.partition == 0]
        for offset in range(6):
            there.alter_group_offsets(f"{name}-{offset}", {TopicPartition(name, 0): offset})
        with running(new, task):
            for offset in range(6):
                wait_until(lambda: new.committed(f"{name}-{offset}"))  # noqa: B023
                position = new.committed(f"{name}-{offset}")[name, 0]
                assert sum(copy_offset < position for copy_offset in offsets) == offset
        new.produce(name, "somebody else's", partition=0)
        fails(new, task, "did not write")


@pytest.mark.parametrize("has_contexts", [True, False])
def test_the_schemas_of_every_context_are_copied(has_contexts):
    """Confluent's registry lists other contexts only on request, and older registries take :*: for a plain prefix."""
    schemas = [
        {"subject": subject, "version": 1, "id": 1, "schema": '"int"'} for subject in ("a", ":.billing:a")
    ]
    stored = schemas if has_contexts else schemas[:1]

    def listing(request):
        is_everywhere = request.query_params.get("subjectPrefix") == ":*:"
        return JSONResponse((stored if has_contexts else []) if is_everywhere else stored[:1])

    with (
        rafka.testing.broker() as target,
        served(Starlette(routes=[Route("/schemas", listing)])) as there,
        served(registry_app(ClusterAccess(target.bootstrap))) as here,
    ):
        registries = (MirroredRegistry(url=str(client.base_url)) for client in (there, here))
        with closing(
            SchemaMirror(MirroredSchemas(**dict(zip(("source", "target"), registries, strict=True))))
        ) as mirror:
            mirror.copy()
        assert sorted(here.get("/subjects").json()) == sorted(schema["subject"] for schema in stored)


def test_schemas_keep_their_ids_and_come_before_their_records(name, tmp_path):
    part = {"type": "record", "name": "Part", "fields": []}
    whole = {"type": "record", "name": "Whole", "fields": [{"name": "part", "type": "Part"}]}
    with (
        rafka.testing.broker() as source,
        rafka.testing.broker() as target,
        served(registry_app(ClusterAccess(source.bootstrap))) as there,
        served(registry_app(ClusterAccess(target.bootstrap))) as here,
    ):

        def register(subject, schema, **more):
            return there.post(
                f"/subjects/{subject}/versions", json={"schema": json.dumps(schema), **more}
            ).json()["id"]

        register("gone", "long")
        there.delete("/subjects/gone")
        there.delete("/subjects/gone?permanent=true")
        hidden = register("hidden", "int")
        there.delete("/subjects/hidden")
        there.put("/config/z%2Fpart", json={"compatibility": "FULL"})
        register("z%2Fpart", part)
        source.produce(name, "plain")
        urls = {"schemas.source.url": str(there.base_url), "schemas.target.url": str(here.base_url)}
        task = task_of(
            {"type": "mirror", "bootstrap": source.bootstrap, "refresh": "1h"} | urls, SINK, tmp_path
        )
        with running(target, task) as run:
            catch_up(target, run, name, 1)
            late = register("a", whole, references=[{"name": "Part", "subject": "z/part", "version": 1}])
            source.produce(name, late.to_bytes(5))
            catch_up(target, run, name, 2)
            assert here.get("/schemas?deleted=true").json() == there.get("/schemas?deleted=true").json()
            assert (hidden, late, here.get("/subjects").json()) == (2, 4, ["a", "z/part"])

            register("base", part | {"doc": "has a higher id than the schema that refers to it"})
            register(":.team:b", whole, references=[{"name": "Part", "subject": ":.:base", "version": 1}])
            again = register(f":.team:{name}-value", "string")
            source.produce(name, again.to_bytes(5))
            catch_up(target, run, name, 3)
            assert again == hidden
            assert here.get("/schemas?deleted=true").json() == there.get("/schemas?deleted=true").json()

            guid = UUID(there.get(f"/schemas/ids/{register('c', 'double')}").json()["guid"])
            source.produce(name, "plain", headers=[("__value_schema_id", b"\1" + guid.bytes)])
            catch_up(target, run, name, 4)
            assert here.get(f"/schemas/guids/{guid}").is_success
        assert here.get("/config/z%2Fpart").json()["compatibilityLevel"] == "FULL"


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ('topics = "*"\n[sink]\ntype = "topic"', ":4: source.topics: not a regular expression"),
        ('security.sasl_password = "x"\n[sink]\ntype = "topic"', "a secret does not belong"),
        ('[sink]\ntype = "topic"\ntopic = "x"', ":4: sink: this source makes its own topics"),
        ('[[transform]]\ntype = "unwrap"\n[sink]\ntype = "topic"', ":4: transform: this source copies"),
    ],
)
def test_mistakes_in_the_file(lines, message, tmp_path):
    with pytest.raises(PipelineError, match=message):
        parse_pipeline(tmp_path / "m.toml", f'[source]\ntype = "mirror"\nbootstrap = "a:1"\n{lines}')


@pytest.mark.services
def test_killed_workers_and_restarted_brokers_leave_an_equal_copy(name, tmp_path):
    with rafka.testing.broker(secure=True, topics={name: 3}) as source, rafka.testing.cluster(3) as target:
        security = source.client_settings()
        password = security.pop("sasl.password")
        del security["bootstrap.servers"]
        lines = [f'security."{key}" = "{text}"' for key, text in security.items()]
        (path := tmp_path / "copy.toml").write_text(
            f'[sink]\ntype = "topic"\n[source]\ntype = "mirror"\nbootstrap = "{source.bootstrap}"\ntopics = "{name}"\n'
            + "\n".join([*lines, 'security.sasl_password = { env = "SECRET" }'])
        )
        with Run(target, path, environment={"SECRET": password}) as run:
            faults = [
                lambda: run.kill_worker("source"),
                source.restart,
                lambda: target.leader(name).restart(),
            ]
            for turn, fault in enumerate([*faults, faults[0]]):
                source.produce(name, *(f"{turn}-{n}" for n in range(3000)))
                wait_until(lambda: len(committed(target, name)) > 3000 * turn, run.log)  # noqa: B023
                fault()
            source.produce(name, "last")
            wait_until(lambda: len(committed(target, name)) > 12_000)
        assert rows(target, name) == rows(source, name)
        assert password not in run.log
