"""The conditional append, against a broker in memory: any order of requests, lost and late ones, and crashes."""

from random import Random

import pytest

from rafka.client.batches import writer
from rafka.client.errors import ClientError, Unanswered
from rafka.client.network.topology import Topology
from rafka.client.script import Sleep
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.record.builder import build_batch
from rafka.schemas.content import SchemaContent
from rafka.web.registry import changes, topic
from rafka.web.registry.image import RegistryImage
from rafka.web.registry.records import SubjectVersion, max_id_record
from tests.core.node.world import WALL_MS, World


def instance(name, chance, given):
    """Registers five subjects, each with the next id, in batches of different lengths."""
    log, topology = topic.SchemasTopic("_schemas", pytest.fail), Topology()
    for subject in (f"{name}{number}" for number in range(5)):
        while subject not in given:
            topic_id, image = yield from log.read(topology, WALL_MS)
            assert subject not in image.subjects, "a lost append was stored"
            new = SubjectVersion(subject, 1, image.max_id(".") + 1, SchemaContent("AVRO", subject))
            records = [new.record(), *[max_id_record(0)] * chance.randrange(2)]
            if (yield from log.append(topology, topic_id, image.end, records, WALL_MS)):
                given[subject] = new.schema_id
    _, image = yield from log.read(topology, WALL_MS)
    assert len(image.subjects) == image.max_id("."), "an id was stored twice"


def race(seed):
    chance, world, given, late = Random(seed), World(), {}, []
    steps = {script: next(script) for script in (instance(name, chance, given) for name in "abc")}

    def ask(step):
        return [ask(one) for one in step] if isinstance(step, list) else world.connect().ask(step.request)

    while steps:
        script, step = chance.choice(list(steps.items()))
        if chance.random() < 0.02:
            world.restart(chance)
        if late and chance.random() < 0.1:
            ask(late.pop(chance.randrange(len(late))))
        try:
            if isinstance(step, Sleep):
                steps[script] = next(script)
            elif chance.random() < 0.15:
                chance.choice([ask, late.append])(step)
                steps[script] = script.throw(Unanswered("lost"))
            else:
                steps[script] = script.send(ask(step))
        except StopIteration:
            del steps[script]
    assert sorted(given.values()) == list(range(1, 16))


@pytest.mark.parametrize("seed", range(8))
def test_each_id_is_given_once(seed):
    race(seed)


def test_the_race_is_lost_without_the_producer_ids(monkeypatch):
    monkeypatch.setattr(
        writer, "build_batch", lambda records, timestamp, **_: build_batch(records, timestamp=timestamp)
    )
    with pytest.raises(AssertionError, match="stored"):
        race(0)


def flipped(answer):
    """Flip a high bit of the first offset in a Fetch response, as the leader's disk may."""
    if isinstance(answer, FetchResponse) and (data := answer.responses[0].partitions[0]).records:
        data.records = b"\x01" + bytes(data.records)[1:]
    return answer


def test_a_schema_at_a_flipped_offset_is_not_taken_for_the_end_of_the_topic():
    world, script = World(), instance("a", Random(0), {})

    def ask(step):
        if isinstance(step, list):
            return [ask(one) for one in step]
        return None if isinstance(step, Sleep) else flipped(world.connect().ask(step.request))

    def finish():
        step = next(script)
        while True:
            step = script.send(ask(step))

    with pytest.raises(ClientError, match="_schemas is damaged at offset 0"):
        finish()


def test_a_removed_id_stays_used_after_compaction():
    image, reloaded = RegistryImage(), RegistryImage()
    image.apply(SubjectVersion("s", 1, 9, SchemaContent("AVRO", '"int"'), is_deleted=True).record())
    for record in changes.delete_subject(image, "s", lambda _: True, permanent=True)[0]:
        if record.value is not None:
            reloaded.apply(record)
    assert (reloaded.subjects, reloaded.max_id(".")) == ({}, 9)
