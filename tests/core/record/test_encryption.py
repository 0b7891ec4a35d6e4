"""The format of encrypted batches."""

import hmac

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.record.batch import Header, check
from rafka.core.record.builder import build_batch
from rafka.core.record.encryption import DecryptionError, Keyring, MissingKey
from rafka.net.compression import Compression

KEY = bytes(range(32))
KEYRING = Keyring({"a": KEY})


def encrypted(value=b"secret", log=b"log", **fields):
    return KEYRING.encrypt(build_batch([value], timestamp=1, **fields), KEYRING.ids["a"], log)


@given(st.lists(st.binary(), min_size=1), st.integers(0, 4), st.integers(0, 1 << 62), st.booleans())
def test_a_batch_comes_back_byte_for_byte(values, codec, offset, transactional):
    plain = build_batch(
        values,
        timestamp=1,
        base_offset=offset,
        codec=codec,
        codecs=Compression(),
        transactional=transactional,
    )
    stored, _ = KEYRING.encrypt(plain, KEYRING.ids["a"], b"log")
    assert len(stored) == len(plain) + 42
    assert KEYRING.decrypt((stored, check(stored)))[0] == plain


def test_the_stored_format_is_the_documented_one():
    stored = bytes(encrypted()[0])
    assert stored[61:71] == b"\1\0" + hmac.digest(KEY, b"rafka fingerprint", "sha256")[:8]
    cipher = AESGCM(hmac.digest(hmac.digest(KEY, b"rafka batch key", "sha256"), stored[71:87], "sha256"))
    assert b"secret" in cipher.decrypt(stored[71:83], stored[87:], stored[:8] + stored[21:71])


def test_any_difference_gives_another_salt():
    variants = [{}, {"value": b"secreT"}, {"log": b"loG"}, {"base_offset": 1}, {"producer_id": 1}]
    assert len({bytes(encrypted(**one)[0][71:87]) for one in variants}) == len(variants)


def test_a_changed_or_shortened_batch_is_refused():
    stored = bytes(encrypted()[0])
    changed = [
        stored[:at] + bytes([stored[at] ^ 16]) + stored[at + 1 :]
        for at in (*range(8), *range(21, len(stored)))
    ]
    for one in changed + [stored[:end] for end in range(61, len(stored))]:
        with pytest.raises(DecryptionError):
            KEYRING.decrypt((memoryview(one), Header(one)))


def test_a_key_is_known_by_its_content():
    assert b"secret" in bytes(Keyring({"renamed": KEY}).decrypt(encrypted())[0])
    with pytest.raises(MissingKey):
        Keyring({"a": bytes(32)}).decrypt(encrypted())
