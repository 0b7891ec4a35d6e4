"""Whatever a topic's settings are, a plain produce has the results of one that is decoded in full."""

import pytest

from rafka.core.config.setting import ConfigType
from rafka.core.config.topic import MIRROR_MARKS, TOPIC_SETTINGS
from rafka.core.record.compression import LZ4
from rafka.net.compression import Compression
from tests.core.node.datapath.batches import DAY_MS, EDITS, doctored, made
from tests.core.node.datapath.producing import producing
from tests.core.node.datapath.twins import Twin
from tests.core.node.world import WALL_MS
from tests.net.native.commands import on_both_paths, record, sequenced
from tests.net.native.world import NativeWorld

KEYS = {"encryption_keys": "orders=" + "a" * 64}
CHOSEN = {
    "compression.gzip.level": ["1"],
    "diskless.enable": [],  # it needs a store, and tests/core/node/tiering has one
    "encryption.key": ["orders"],
    "encryption.key.ids": [],  # the controller sets it from encryption.key
    "follower.replication.throttled.replicas": ["*"],
    "leader.replication.throttled.replicas": ["*"],
    "legal.hold": ["no-erasure"],
    "max.message.bytes": ["150"],
    **{name: [] for name in MIRROR_MARKS},  # likewise; a mirrored topic is read-only
    "min.insync.replicas": ["2"],
    "preferred.leader.rack": ["a"],
    "remote.storage.enable": [],  # it needs a store, and tests/core/node/tiering has one
    "restore.in.progress": [],  # only a new topic can have it, and is read-only then
    "retention.bytes": ["1"],
    "segment.jitter.ms": [str(7 * DAY_MS)],
}
"""For the settings whose choices and bounds give no value that makes a difference."""


def other_values(setting):
    if setting.name in CHOSEN:
        return CHOSEN[setting.name]
    if setting.kind is ConfigType.BOOLEAN:
        found = [] if setting.fixed else ["true", "false"]
    else:
        found = setting.choices or [str(one) for one in (setting.low, setting.low + 1)]
    return [one for one in found if one != setting.default][: None if setting.choices else 1]


CASES = [(name, text) for name, setting in TOPIC_SETTINGS.items() for text in other_values(setting)]
GOOD = made([b"one", b"two"], key=b"k")
BATCHES = [
    GOOD,
    *(doctored(GOOD, edit) for edit in EDITS),
    made([b"no key"]),
    made([bytes(range(200))], key=b"k"),
    made([bytes(100)], key=b"k", codec=LZ4, codecs=Compression()),
    *(made([b"v"], WALL_MS + shift, b"k") for shift in (-DAY_MS, 3_000_000, DAY_MS)),
    *(made([b"v"], key=b"k", producer_id=1, producer_epoch=0, base_sequence=one) for one in (0, 1, 1, 5)),
    GOOD,
]


@pytest.mark.parametrize(("name", "text"), CASES)
def test_a_produce_has_the_same_effects_in_both_forms(name, text):
    pair = Twin(has_plain=True, **KEYS), Twin(has_plain=False, **KEYS)
    for twin in pair:
        twin.create("t", **{name: text})
        client = twin.connect()
        twin.wait(1000)
        for records in BATCHES:
            client.send(producing("t", records), 9)
            twin.run()
    assert pair[0].heard == pair[1].heard
    assert pair[0].sent() == pair[1].sent()


@pytest.mark.parametrize(("name", "text"), CASES)
def test_native_appends_have_the_same_answers_in_both_forms(name, text):
    def prepare():
        world = NativeWorld(**KEYS)
        world.create("t", **{name: text})
        return world, world.dial()

    odd = record(key=None), record(time=0), record(bytes(200)), record(time=WALL_MS + DAY_MS)
    plain = [[b"%b APPEND t/0 %b" % pair for pair in ((b"a", record()), (b"b", one))] for one in odd]
    window = [sequenced(number, one) for number, one in enumerate((record(), *odd), 1)]
    on_both_paths(prepare, *plain, [sequenced(0)], window)
