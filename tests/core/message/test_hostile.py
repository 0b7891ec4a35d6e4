"""Requests that promise more than they are: in every version of every API an error, and no memory worth speaking of."""

import tracemalloc

import pytest

from rafka.core.api import APIS
from rafka.core.api.offset_commit_request import OffsetCommitRequest
from rafka.core.errors import RemoteProtocolError
from rafka.core.message import codec, decode, encode, wire

PROMISES = {
    "an array of 2^31 - 1": bytes.fromhex("7fffffff") * 256,
    "a compact array of 2^31 - 1": bytes.fromhex("ffffffff07") * 256,
    "a compact array of 2^32 - 1": bytes.fromhex("ffffffff0f") * 256,
    "a million elements and one": (wire.ARRAY_LENGTH_MAX + 1).to_bytes(4, "big") * 256,
    "10,001 tags": bytes.fromhex("914e") * 512,
    "a varint that never ends": b"\xff" * 1024,
    "nothing at all": b"",
}
MEMORY_MAX = 1 << 20
"""Bytes. All promises are a kibibyte at most."""


@pytest.mark.parametrize("key", APIS)
def test_what_is_only_promised_costs_nothing(key: int) -> None:
    cls = APIS[key].request
    for version in cls.VERSIONS:
        assert codec(cls, version).decode  # compiled here: its names may make Python's table of names grow
        for what, body in PROMISES.items():
            for start in range(3):  # the leading bytes are read as another field each time
                tracemalloc.start()
                try:
                    decode(cls, version, memoryview(body)[start:])
                except RemoteProtocolError:
                    pass
                finally:
                    _, peak = tracemalloc.get_traced_memory()
                    tracemalloc.stop()
                assert peak < MEMORY_MAX, (version, what)


@pytest.mark.parametrize("length", [32767, 32768])
def test_a_string_has_32767_bytes_at_most_in_every_version(length: int) -> None:
    """Only compact lengths can express longer strings, and stored records use two-byte lengths."""
    said = encode(OffsetCommitRequest(group_id="g" * length), 9)
    if length == 32767:
        assert len(decode(OffsetCommitRequest, 9, said).group_id) == length
    else:
        with pytest.raises(RemoteProtocolError, match="impossible length 32768"):
            decode(OffsetCommitRequest, 9, said)
