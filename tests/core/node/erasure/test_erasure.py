"""Erasure on one broker, as its clients and its disk see it."""

import json
from random import Random

import pytest

from rafka.core.api.alter_configs_request import AlterConfigsRequest, AlterConfigsResource
from rafka.core.api.erase_records_request import EraseRecordsRequest
from rafka.core.config.security.erasures import Erasure
from rafka.core.effects import MakeDir, Write
from rafka.core.errors import ErrorCode
from rafka.core.log.erasure.eraser import Eraser
from rafka.core.metadata.snapshot import records_of_image, restore
from rafka.core.node.routing.summary import request_summary
from rafka.core.record.batch import stamp
from rafka.core.record.builder import Record, build_batch
from rafka.core.recording.frozen import freeze, thaw
from tests.core.node.erasure.erasing import (
    ADA,
    BOB,
    NOBODY,
    broker,
    erase,
    erased,
    holders,
    keys,
    pending,
    settle,
)
from tests.core.node.receipts.proofs import receipt
from tests.core.node.topic_steps import alter, write
from tests.core.node.world import World


@pytest.fixture
def stalled(monkeypatch):
    monkeypatch.setattr(Eraser, "next_step", lambda *_: "stalled")
    return monkeypatch


@pytest.mark.parametrize("codec", range(5))
@pytest.mark.parametrize("configs", [{}, {"encryption_key": "a"}, {"flush": "os"}, {"cleanup_policy": ""}])
def test_the_records_of_a_key_go_and_all_offsets_stay(codec, configs):
    world = broker(**configs)
    write(world, BOB, ADA, NOBODY, codec=codec)
    write(world, ADA, Record(ADA.key, None), codec=codec)
    assert erase(world, ADA.key).count == 1
    assert settle(world) == {}
    assert holders(world) == holders(world, ADA.key) == []
    assert keys(world) == {0: b"bob", 2: None}
    world.restart(Random(codec))
    assert pending(world).keys() <= {"other files of broker 1"}
    write(world, ADA)
    assert settle(world) == {}
    assert keys(world) == {0: b"bob", 2: None, 5: ADA.key}


@pytest.mark.pure
def test_readers_get_no_erased_record_before_the_rewrite(stalled):
    world = broker(receipts="on")
    write(world, BOB, ADA)
    erase(world, ADA.key)
    write(world, ADA)
    assert settle(world) == {"t-0 on broker 1": "stalled"}
    assert holders(world)
    assert keys(world) == {0: b"bob", 2: ADA.key}
    assert receipt(world, 1, with_record=True)[0] == ErrorCode.INVALID_RECORD
    world.restart()
    assert keys(world) == {0: b"bob", 2: ADA.key}
    stalled.undo()
    assert settle(world) == {}


def test_the_other_records_of_a_batch_keep_their_receipts():
    world = broker(receipts="on")
    write(world, BOB, ADA, NOBODY)
    before = [receipt(world, offset) for offset in (0, 2)]
    erase(world, ADA.key)
    assert settle(world) == {}
    assert holders(world) == []
    for offset, old in zip((0, 2), before, strict=True):
        new = receipt(world, offset)
        assert (new["hash"], new["path"], new["head"]["root"]) == (
            old["hash"],
            old["path"],
            old["head"]["root"],
        )
    assert receipt(world, 1)[0] == ErrorCode.INVALID_RECORD


def test_a_retry_of_an_erased_batch_is_recognised_and_stores_nothing():
    world = broker()
    producer = {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0}
    write(world, ADA, **producer)
    erase(world, ADA.key)
    assert settle(world) == {}
    world.restart(Random(1))
    write(world, ADA, **producer)
    assert world.node.partitions.find("t", 0).log.log_end_offset == 1
    assert holders(world) == []


def test_copies_of_truncated_records_are_rewritten_and_strays_are_named():
    world = broker()
    write(world, BOB)
    copy = bytes(build_batch([BOB, ADA], timestamp=1))
    stray = f"t-0.{'0' * 32}-stray"
    for effect in (Write("t-0/cut-0-5", 0, [copy, copy[:-3]]), MakeDir(stray), MakeDir(f"t-0-{stray[2:]}")):
        world.disk.perform(effect)
    erase(world, ADA.key)
    assert settle(world) == {"other files of broker 1": f"remove these directories if they stay: {stray}"}
    assert holders(world) == []
    assert "t-0/cut-0-5" in holders(world, BOB.value)


def test_a_batch_that_cannot_be_read_keeps_its_replica_pending():
    world = broker()
    batch = build_batch([ADA, BOB], timestamp=world.now.wall)
    batch[61] = 0x7F
    partitions = world.node.partitions
    partitions.append(partitions.find("t", 0), [(memoryview(batch), stamp(batch, world.now.wall))], world.now)
    write(world, Record(ADA.key, b"readable"))
    erase(world, ADA.key)
    assert "the records of the batch at offset 0 cannot be read" in settle(world)["t-0 on broker 1"]
    assert holders(world, b"readable") == []


def test_it_tells_which_keys_had_no_record():
    world = broker(partitions=2)
    write(world, ADA, BOB)
    for expected in ([False, True], [False, False]):
        found = erased(world, b"ada-kye", ADA.key)
        assert settle(world) == {}
        assert found() == expected


@pytest.mark.pure
def test_no_key_is_denied_before_the_search_has_ended(stalled):
    world = broker()
    write(world, ADA)
    found = erased(world, ADA.key)
    assert settle(world)
    assert found() == [None]


@pytest.mark.parametrize("is_repeated", [False, True])
def test_no_key_is_denied_after_a_restart_or_a_repeated_request(is_repeated):
    world = broker()
    write(world, ADA)
    found = erased(world, ADA.key, b"other")
    assert settle(world) == {}
    if is_repeated:
        erase(world, ADA.key, b"other")
    else:
        world.restart()
    assert settle(world) == {}
    assert found() == [is_repeated or None, None]


def test_a_legal_hold_refuses_it():
    world = broker(legal_hold="no-erasure")
    write(world, ADA)
    replaced = AlterConfigsResource(resource_type=2, resource_name="t", configs=[])
    assert not world.connect().ask(AlterConfigsRequest(resources=[replaced])).responses[0].error_code
    refused = erase(world, ADA.key)
    assert (refused.error_code, "legal hold" in refused.error_message) == (ErrorCode.POLICY_VIOLATION, True)
    assert keys(world) == {0: ADA.key}
    assert alter(world.connect(), legal_hold="false") is None
    assert erase(world, ADA.key).count == 1


@pytest.mark.parametrize(
    "adopted", [["nonsense"], [Erasure(1 << 31, 1, bytes(16), bytes(16), 0).text], [""] * 1001]
)
def test_a_malformed_list_is_refused(adopted):
    assert erase(broker(), adopted=adopted).error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.pure
def test_the_list_outlasts_settings_snapshots_and_recordings():
    world = broker()
    write(world, ADA, BOB)
    erase(world, ADA.key, b"other")
    alter(world.connect(), rafka_erasure_1=None)
    thaw(freeze(world.server, world.chance), world.chance)
    image = world.node.image
    entries = list(image.erasures["t"].entries)
    restore(image, list(records_of_image(image)), image.offset)
    assert image.erasures["t"].entries == entries
    assert image.changes.configured == ["t"]
    assert erase(world, adopted=[one.text for one in entries]).count == 2
    assert settle(world) == {}
    assert keys(world) == {1: b"bob"}


def test_a_partition_that_is_added_later_is_not_covered():
    world = broker()
    erase(world, ADA.key)
    erasures = world.node.image.erasures["t"]
    assert [erasures.erased([ADA.key], *place) for place in ((0, 0), (0, 1), (1, 0))] == [
        {ADA.key},
        set(),
        set(),
    ]
    assert erasures.epoch_of(1) == -1


def test_an_audited_broker_erases_and_logs_only_how_many_keys():
    world = World(
        audit_log_enable="true",
        authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        super_users="User:ANONYMOUS",
    )
    world.create("t")
    write(world, ADA)
    assert erase(world, ADA.key).count == 1
    assert settle(world) == {}
    request = EraseRecordsRequest(topic="t", key_hashes=[bytes(range(16))])
    assert json.loads(request_summary(request))["key_hashes"] == 1
