"""The migration's tables know every new or renamed field and class.

This is the quick check: it migrates snapshots that the releases once wrote (`samples.py`), so it needs neither a child
process nor the git history. `test_migration.py` runs the releases themselves, and replays their recordings.
"""

import pytest

from rafka.core.events import Unanswered
from rafka.core.log.segment import Segment
from rafka.core.node.datapath.delayed_fetch import DelayedFetch
from rafka.core.recording.frozen import SnapshotUnpickler, freeze
from rafka.sim.random_streams import RandomStream
from rafka.sim.replay.replayer import ReplayEntropy
from rafka.sim.snapshots.converter import CHANGES, Converter, MissingRow, name_of
from rafka.sim.snapshots.initial_values import initial_value
from rafka.sim.snapshots.migration import ADDED, MIGRATED_SOURCES, RELEASED_SOURCE, THIRD_SOURCE, migrate
from rafka.sim.snapshots.stand_ins import StandIn
from tests.sim.snapshots.stored import stored_snapshots
from tools.migrate_snapshots import fields_in, renamed_fields


def migrated_classes(source):
    """Migrate the stored snapshots of a release, and return the names of the classes in the results."""
    entropy = ReplayEntropy()
    names = set()
    for data, settings in stored_snapshots(source):
        unpickler = SnapshotUnpickler(freeze(migrate(data, entropy, source, settings), entropy), entropy)
        unpickler.load()  # refuses any stand-in that is left
        names |= {type(loaded).__name__ for loaded in unpickler.memo.copy().values()}
    return names


@pytest.mark.parametrize("source", MIGRATED_SOURCES, ids=["d79be88", "cd8a2fb", "56d6f019"])
def test_stored_snapshots_get_all_of_todays_fields(source):
    assert migrated_classes(source) >= {"Log", "Traffic", "DelayedFetch", "LeaderState", "ReplicaFetcher"}


@pytest.mark.parametrize("source", MIGRATED_SOURCES, ids=["d79be88", "cd8a2fb", "56d6f019"])
def test_the_parts_of_the_data_path_stay_connected(source):
    data, settings = stored_snapshots(source)[0]
    node = migrate(data, ReplayEntropy(), source, settings).node
    produces, fetches = node.produces, node.fetches
    assert node.router.handle_plain == produces.handle_plain
    assert produces.waiters.on_plain_failed == node.router.translate_errors
    assert produces.waiters.errors is produces.errors
    assert produces.waiters.hints is produces.appender.hints is produces.hints
    assert fetches._responder.errors is fetches.errors
    assert fetches._responder.repeats is fetches.repeats
    assert fetches._responder.throttle is fetches._reader.throttle


def test_a_new_field_needs_no_row(monkeypatch):
    monkeypatch.delitem(ADDED, Segment)
    assert "Segment" in migrated_classes(RELEASED_SOURCE)


def test_a_new_field_that_only_the_caller_knows_names_the_tool(monkeypatch):
    monkeypatch.setitem(
        CHANGES["fields"][name_of(DelayedFetch)], "until_ns", ""
    )  # as if the release lacked it
    with pytest.raises(MissingRow, match=r"DelayedFetch.until_ns: run `python -m tools.migrate_snapshots`"):
        migrated_classes(RELEASED_SOURCE)
    monkeypatch.setitem(CHANGES["initial"], name_of(DelayedFetch), {"until_ns": "0"})
    assert "DelayedFetch" in migrated_classes(RELEASED_SOURCE)


class Example:
    def __init__(self, size, unknown, limit=7):
        self._size = size
        self.queue, self.offset = [], -1
        self.free = [size - limit for _ in range(2)]
        self.unknown = unknown


def test_a_new_field_gets_what_the_constructor_assigns():
    example = Example.__new__(Example)
    example._size = 10
    assert [initial_value(example, name) for name in ("queue", "offset", "free")] == [[], -1, [3, 3]]
    with pytest.raises(LookupError):
        initial_value(example, "unknown")


def test_a_row_carries_the_value_of_a_renamed_field(monkeypatch):
    old = StandIn.__new__(type("Segment", (StandIn,), {"name": name_of(Segment)}))
    old.fields = {"first_offset": 42, "obsolete": 1}
    monkeypatch.setitem(CHANGES["fields"], old.name, {"first_offset": "base_offset", "obsolete": ""})
    assert Converter({}).convert(old).base_offset == 42


@pytest.mark.parametrize(
    ("fields", "renames"),
    [
        ("a: int; waiters: list; c: int", {"b": "waiters"}),
        ("x: int; y: list; c: int; new: int", {"a": "x", "b": "y"}),
        ("a: int; new: str; waiters: list; c: int", {"b": "waiters"}),
        ("a: int; other: str; c: int", {}),
        ("a: int; either: list; neither: list; c: int", {}),
        ("b: list; a: int; c: int", {}),
    ],
)
def test_the_tool_pairs_only_fields_of_the_same_position_and_type(fields, renames):
    released = fields_in("class C: a: int; b: list; c: int", "C")
    assert renamed_fields(released, fields_in(f"class C: {fields}", "C")) == renames


def test_every_request_in_flight_still_has_an_asker_that_takes_its_outcome():
    kinds = set()
    for data, settings in stored_snapshots(THIRD_SOURCE):
        node = migrate(data, RandomStream(0, "migrated"), THIRD_SOURCE, settings).node
        local_askers = {token: asker for token, (asker, _) in node.context.brokers._open.items()}
        for token, asker in (node.out.askers | local_askers).items():
            kinds.add(type(asker).__name__)
            asker.answered(Unanswered(token, "the peer is gone"), node.router.stages.now)
    assert kinds & {"RetriedRequest", "_AwaitedRequest"}
