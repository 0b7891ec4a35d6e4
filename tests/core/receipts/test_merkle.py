"""The tree functions against the recursive definitions of RFC 9162, section 2.1."""

from hashlib import sha256

import pytest

from rafka.core.receipts import merkle
from rafka.core.record.hashing import record_hash

LEAVES = [sha256(b"\0" + bytes([n])).digest() for n in range(34)]


def split(n):
    return max(1 << power for power in range(8) if 1 << power < n)


def mth(d):
    if len(d) < 2:
        return d[0] if d else sha256().digest()
    k = split(len(d))
    return sha256(b"\1" + mth(d[:k]) + mth(d[k:])).digest()


def path(m, d):
    if len(d) == 1:
        return []
    k = split(len(d))
    return [*path(m, d[:k]), mth(d[k:])] if m < k else [*path(m - k, d[k:]), mth(d[:k])]


def subproof(m, d, b):
    if m == len(d):
        return [] if b else [mth(d)]
    k = split(len(d))
    return [*subproof(m, d[:k], b), mth(d[k:])] if m <= k else [*subproof(m - k, d[k:], False), mth(d[:k])]


def roots(spans):
    return [merkle.joined([merkle.root_of(LEAVES[a:b]) for a, b in merkle.perfect_parts(s)]) for s in spans]


def spoiled(proof):
    yield [*proof, LEAVES[0]]
    for at in range(len(proof)):
        yield proof[:at] + proof[at + 1 :]
        yield [*proof[:at], bytes(32), *proof[at + 1 :]]


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5, 6, 7, 8, 9, 13, 16, 17, 33])
def test_proofs_are_those_of_the_rfc_and_no_other_passes(size):
    d = LEAVES[:size]
    root = mth(d)
    assert merkle.root_of(d) == root
    for m in range(size):
        proof = roots(merkle.inclusion_spans(m, size))
        assert proof == path(m, d)
        assert merkle.is_included(d[m], m, size, proof, root)
        assert not merkle.is_included(d[m], m + 1, size, proof, root)
        assert not any(merkle.is_included(d[m], m, size, one, root) for one in spoiled(proof))
    for m in range(size + 1):
        proof, old = roots(merkle.consistency_spans(m, size)), mth(d[:m])
        assert proof == (subproof(m, d, True) if m else [])
        assert merkle.is_consistent(m, old, size, root, proof)
        assert not merkle.is_consistent(m, bytes(32), size, root, proof)
        assert not any(merkle.is_consistent(m, old, size, root, one) for one in spoiled(proof))


def test_a_record_hash_covers_the_documented_bytes():
    expected = "00 0000000000000007 ffffffffffffffff ffffffff 00000001 76 00000001 00000002 c3a9 00000000"
    assert record_hash(7, -1, None, b"v", [("é", b"")]) == sha256(bytes.fromhex(expected)).digest()
