"""A store that throttles, stays silent or demands checksums."""

import base64
import hashlib
import itertools
import os
import threading

import pytest

from rafka.core.backoff import Backoff
from rafka.core.backup.names import new_chain
from rafka.core.effects import GetObject, ListObjects, ObjectSlice, PutObject
from rafka.core.events import Done, Failed
from rafka.core.record.crc32c import crc32c
from rafka.io.storage import silent_requests
from rafka.io.storage.object_store import StoreClient
from rafka.objects import cloud
from rafka.objects.errors import StoreRequestError
from tests.objects.servers import FakeBucket, store_at

SLOW_DOWN = (503, "SlowDown")


@pytest.fixture
def bucket():
    with FakeBucket() as server:
        yield server


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(silent_requests, "PATIENCE_S", Backoff(0.01, 0.01))


def refuse_every(bucket, period):
    numbers = itertools.count(1)
    bucket.trouble = lambda _: None if next(numbers) % period else SLOW_DOWN


@pytest.mark.parametrize("scheme", ["s3", "az", "gs"])
@pytest.mark.parametrize("part_bytes", [4096, pytest.param(cloud.PART_BYTES, marks=pytest.mark.long)])
def test_a_refused_part_is_all_that_is_sent_again(bucket, monkeypatch, scheme, part_bytes):
    monkeypatch.setattr(cloud, "PART_BYTES", part_bytes)
    refuse_every(bucket, 10)
    parts = [os.urandom(part_bytes) for _ in range(32)]
    assert isinstance(StoreClient(store_at(bucket, scheme), "").perform(PutObject("o", parts)), Done)
    is_intact = bucket.objects["/lake/a/o"] == b"".join(parts)
    sent_share = sum(bucket.received_bytes) / (32 * part_bytes)
    print(f"{scheme}: {sent_share:.3f} bytes were sent per byte stored")
    assert is_intact
    assert 1.05 < sent_share <= 1.25


def test_a_copy_survives_a_refused_read(bucket):
    bucket.objects["/lake/a/source"] = b"abc"
    refuse_every(bucket, 3)
    pieces = [ObjectSlice("source", 0, 3, crc32c(b"abc"))] * 3
    assert isinstance(StoreClient(store_at(bucket), "").perform(PutObject("copy", pieces)), Done)
    assert bucket.objects["/lake/a/copy"] == b"abc" * 3


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(
    "effect",
    [
        PutObject("bundle", [b"1"], is_awaited=True),
        PutObject(new_chain("0" * 16, 1, 0, 0).bundle(1), [b"1"]),
        GetObject("o", 0, 1),
        ListObjects("o"),
    ],
)
def test_a_silent_request_is_repeated(bucket, effect):
    numbers = itertools.count()

    def first_is_silent(_request):
        if next(numbers) == 0:
            bucket.ended.wait()
            return SLOW_DOWN
        return None

    bucket.objects["/lake/a/o"], bucket.trouble = b"1", first_is_silent
    assert not isinstance(StoreClient(store_at(bucket), "").perform(effect), Failed)


@pytest.mark.usefixtures("impatient")
def test_a_slow_first_attempt_still_counts():
    attempts, all_begun, ended = itertools.count(), threading.Barrier(3, timeout=30), threading.Event()

    def attempt():
        number = next(attempts)
        all_begun.wait()
        if number:
            ended.wait()
        return number

    assert silent_requests.RequestRepeater().perform(attempt, 0) == 0
    ended.set()
    assert next(attempts) == 1 + silent_requests.REPEATS_MAX


@pytest.mark.parametrize("is_enabled", [True, False])
def test_puts_and_parts_carry_a_checksum(bucket, monkeypatch, is_enabled):
    monkeypatch.setattr(cloud, "PART_BYTES", 4)
    checksums = []
    bucket.trouble = lambda request: checksums.append(request.headers["x-amz-checksum-sha256"])
    store = store_at(bucket, **({} if is_enabled else {"remote.storage.checksum.enable": "FALSE"}))
    for count in (1, 2):
        store.put("o", iter([b"abcd"] * count), 4 * count, is_exclusive=False)
    expected = base64.b64encode(hashlib.sha256(b"abcd").digest()).decode()
    assert checksums.count(expected) == (3 if is_enabled else 0)


def test_a_store_that_refuses_checksums_gets_only_one(bucket, monkeypatch):
    monkeypatch.setattr(cloud, "PART_BYTES", 4)
    refused = []

    def refuse_checksums(request):
        if any(name.lower().startswith("x-amz-checksum") for name in request.headers):
            refused.append(request)
            return 501, "NotImplemented"
        return None

    bucket.trouble = refuse_checksums
    store = store_at(bucket)
    for count in (1, 1, 2):
        store.put("o", iter([b"abcd"] * count), 4 * count, is_exclusive=False)
    assert len(refused) == 1


@pytest.mark.parametrize("refused_request", ["uploads", "partNumber"])
def test_a_store_that_refuses_checksums_only_for_parts_gets_large_objects(
    bucket, monkeypatch, refused_request
):
    monkeypatch.setattr(cloud, "PART_BYTES", 4)
    monkeypatch.setattr(cloud, "PART_RETRIES", 0)
    with_checksum = []

    def refuse_checksums(request):
        if not any(name.lower().startswith("x-amz-checksum") for name in request.headers):
            return None
        with_checksum.append(request.path)
        return (501, "NotImplemented") if refused_request in request.path else None

    bucket.trouble = refuse_checksums
    store = store_at(bucket)
    chunks = [b"%04d" % number for number in range(30)]
    for name, count in {"probe": 1, "first": 30, "second": 30, "small": 1}.items():
        store.put(name, iter(chunks[:count]), 4 * count, is_exclusive=False)
        assert store.get(name, 0, 4 * count) == b"".join(chunks[:count])
    assert not any("second" in path for path in with_checksum)
    assert "small" in with_checksum[-1]


def test_a_refusal_with_another_cause_leaves_the_checksums_of_parts_on(bucket, monkeypatch):
    monkeypatch.setattr(cloud, "PART_BYTES", 4)
    store = store_at(bucket)
    bucket.trouble = lambda _: (403, "AccessDenied")
    with pytest.raises(StoreRequestError, match="AccessDenied"):
        store.put("o", iter([b"abcd"] * 2), 8, is_exclusive=False)
    checksums = []
    bucket.trouble = lambda request: checksums.append(request.headers["x-amz-checksum-sha256"])
    store.put("o", iter([b"abcd"] * 2), 8, is_exclusive=False)
    assert any(checksums)


def test_an_error_keeps_the_explanation_but_no_token(bucket):
    token = "FwoGZXIvYXdz" * 9
    message = (
        f"<Message>Object Lock needs &apos;Content-MD5&apos;,\n not {token}</Message><Token-0>echo</Token-0>"
    )
    bucket.error = (400, "InvalidRequest", message)
    answer = StoreClient(store_at(bucket), "").perform(PutObject("o", [b"1"]))
    assert answer.text.endswith("Bad Request: InvalidRequest (Object Lock needs 'Content-MD5', not [hidden])")
