"""The laws of the store's effects, on the simulated store and on each real one."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import pytest

from rafka.core.config.settings import Settings
from rafka.core.effects import (
    OBJECTS_MAX,
    DeleteObjects,
    GetObject,
    ListObjects,
    ObjectSlice,
    PutObject,
    Write,
)
from rafka.core.errors import RafkaError
from rafka.core.events import Done
from rafka.core.record.crc32c import crc32c
from rafka.core.store.failures import StoreFailure, failure_of
from rafka.core.types import FileSlice
from rafka.io.storage.object_store import StoreClient, check_at_start, store_of
from rafka.objects.cloud import PART_BYTES
from rafka.objects.store import check_store
from rafka.sim.world.disk import SimDisk
from rafka.sim.world.world import World
from tests.connect.services import MARKS
from tests.matrix.support import needs
from tests.objects.servers import AZURE_KEY, azurite, store_settings

SERVERS = [
    pytest.param("s3", marks=MARKS),
    pytest.param("az", marks=[pytest.mark.long, needs("node", "npm")]),
]


class Real:
    def __init__(self, settings, folder):
        self.perform = StoreClient(store_of(Settings.from_pairs(settings)), str(folder)).perform
        self.folder = folder

    def write(self, name, data):
        Path(self.folder, name).write_bytes(data)

    def at_once(self, effects):
        with ThreadPoolExecutor(8) as pool:
            return list(pool.map(self.perform, effects))


class Simulated:
    def __init__(self):
        self.world, self.disk = World(1, []), SimDisk()

    def write(self, name, data):
        self.disk.perform(Write(name, 0, [data]))

    def perform(self, effect):
        return self.at_once([effect])[0]

    def at_once(self, effects):
        answers = {}
        for number, effect in enumerate(effects):
            keep = lambda answer, number=number: answers.update({number: answer})  # noqa: E731
            self.world.store.submit(effect, "host", self.disk, lambda: True, keep)
        self.world.pass_time(10_000)
        return [answers[number] for number in range(len(effects))]


@pytest.fixture(scope="module")
def azure():
    with azurite() as endpoint:
        yield endpoint


def settings_of(request, kind, folder):
    if kind == "az":
        return store_settings(f"az://lake/{folder}", request.getfixturevalue("azure"), secret_key=AZURE_KEY)
    given = request.getfixturevalue("s3").settings
    return store_settings(f"s3://lake/{folder}", given["endpoint"], secret_key=given["secret_key"])


@pytest.fixture(params=["simulated", "directory", *SERVERS])
def store(request, tmp_path):
    if request.param == "simulated":
        return Simulated()
    if request.param == "directory":
        (tmp_path / "store").mkdir()
        return Real({"remote.storage.url": str(tmp_path / "store")}, tmp_path)
    return Real(settings_of(request, request.param, f"laws/{os.urandom(6).hex()}"), tmp_path)


def names(store, folder="", after=""):
    return [entry.name for entry in store.perform(ListObjects(folder, after)).entries]


def test_an_object_is_its_pieces_and_is_read_by_range(store):
    store.write("file", b"0123456789")
    put = PutObject("a/b=c+d", [b"<", FileSlice("file", 2, 3), memoryview(b">")], token=7)
    assert store.perform(put) == Done("a/b=c+d", 7)
    ranges = {(0, 5): b"<234>", (1, 2): b"23", (3, 100): b"4>", (5, 1): b"", (100, 1): b""}
    assert {one: store.perform(GetObject("a/b=c+d", *one)).data for one in ranges} == ranges
    assert failure_of(store.perform(GetObject("a/other", 0, 1))) is StoreFailure.NOT_FOUND


def test_an_empty_object_is_one(store):
    store.perform(PutObject("empty", []))
    assert (names(store), store.perform(GetObject("empty", 0, 1)).data) == (["empty"], b"")


def test_a_large_object_comes_back(store):
    data = Random(1).randbytes(PART_BYTES + 12345)
    store.write("file", data)
    assert isinstance(store.perform(PutObject("large", [FileSlice("file", 0, len(data)), b"end"])), Done)
    assert store.perform(GetObject("large", 0, 2 * len(data))).data == data + b"end"


@pytest.mark.parametrize("length", [11, PART_BYTES + 1])
@pytest.mark.parametrize("file", ["short", "missing"])
def test_a_put_that_cannot_read_its_file_stores_nothing(store, file, length):
    store.write("short", b"0123456789")
    assert (
        failure_of(store.perform(PutObject("a", [b"x", FileSlice(file, 0, length)]))) is StoreFailure.SOURCE
    )
    assert names(store) == []


@pytest.mark.parametrize("length", [10, PART_BYTES])
def test_a_put_takes_slices_of_other_objects_only_if_they_are_intact(store, length):
    data = Random(1).randbytes(length + 1)
    store.perform(PutObject("a", [data]))
    piece = ObjectSlice("a", 1, length, crc32c(data[1:]))
    for wrong in (ObjectSlice("a", 0, length, piece.crc), ObjectSlice("missing", 1, length, piece.crc)):
        assert failure_of(store.perform(PutObject("b", [b"x", wrong]))) is StoreFailure.SOURCE
    assert names(store) == ["a"]
    assert isinstance(store.perform(PutObject("b", [piece, b"end"])), Done)
    assert store.perform(GetObject("b", 0, 2 * length)).data == data[1:] + b"end"


def test_only_a_put_that_is_not_exclusive_replaces(store):
    puts = [PutObject("a", [b"1"], True), PutObject("a", [b"2"]), PutObject("a", [b"3"], True)]
    assert [failure_of(store.perform(put)) for put in puts] == [None, None, StoreFailure.EXISTS]
    assert store.perform(GetObject("a", 0, 9)).data == b"2"


def test_one_of_several_exclusive_puts_wins(store):
    answers = store.at_once([PutObject("a", [bytes([number])], True) for number in range(3)])
    (winner,) = (number for number, answer in enumerate(answers) if isinstance(answer, Done))
    assert store.perform(GetObject("a", 0, 9)).data == bytes([winner])


def test_a_listing_has_a_folder_at_any_depth_in_the_order_of_full_names(store):
    given = ["a-b", "a.c/x", "a/b/c", "a/b0", "a/z", "a0", "ab/c"]
    store.at_once([PutObject(name, [name.encode()]) for name in given])
    assert [(one.name, one.size) for one in store.perform(ListObjects("")).entries] == [
        (name, len(name)) for name in given
    ]
    assert names(store, "a") == ["a/b/c", "a/b0", "a/z"]
    assert names(store, "a", after="a/b/c") == ["a/b0", "a/z"]
    assert names(store, after="a/b/a") == given[2:]
    assert names(store, "none") == []


def test_deleting_a_missing_object_is_no_error(store):
    store.at_once([PutObject(name, [b"1"]) for name in ("a", "b/c", "d")])
    for gone in (["a", "b/missing", "b/c", "e/f"], ["a"]):
        assert list(store.perform(DeleteObjects(gone)).entries) == []
    assert names(store) == ["d"]


@pytest.mark.long
def test_listings_and_deletions_go_by_pages(store):
    given = [f"many/{number:04}" for number in range(OBJECTS_MAX + 5)]
    answers = store.at_once([PutObject(name, [b"1"]) for name in given])
    for name, answer in zip(given, answers, strict=True):
        if not isinstance(answer, Done):  # the client makes one attempt, and leaves retries to its caller
            assert failure_of(answer) is StoreFailure.UNAVAILABLE, answer
            assert isinstance(store.perform(PutObject(name, [b"1"])), Done)
    first = names(store, "many")
    assert (first, names(store, "many", first[-1])) == (given[:OBJECTS_MAX], given[OBJECTS_MAX:])
    assert list(store.perform(DeleteObjects(first)).entries) == []
    assert names(store) == given[OBJECTS_MAX:]


@pytest.mark.parametrize("kind", SERVERS)
def test_a_server_passes_the_check_only_with_the_right_key_and_bucket(request, kind):
    good = settings_of(request, kind, "checked")
    store = store_of(Settings.from_pairs(good))
    check_store(store)
    assert store.entries("", "", 1) == []
    for wrong in ({"remote.storage.secret.key": "d3Jvbmc="}, {"remote.storage.url": f"{kind}://no_such/a"}):
        with pytest.raises(RafkaError, match=r"^remote.storage.url cannot be used; [^\n]*$"):
            check_at_start(store_of(Settings.from_pairs(good | wrong)), print, timeout_s=60)
