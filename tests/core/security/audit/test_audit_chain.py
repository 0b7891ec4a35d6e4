"""Verification finds every change to a chain, and the limiter counts every event."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.record.builder import Record
from rafka.core.security.audit.chain import AuditLink, chained, hash_of
from rafka.core.security.audit.entry import DENIED, LOGIN_FAILED, LOST, START, STOP, AuditEntry, parse_entry
from rafka.core.security.audit.limiter import SOURCES_MAX, AuditLimiter
from rafka.core.security.audit.verifier import AuditVerifier

DAY_MS = 86_400_000
ENTRIES = [AuditEntry(DENIED, "User:eve", sequence=number) for number in range(6)]


def chain(entries=ENTRIES, retention_ms=10 * DAY_MS):
    records, previous = [], ("", 0)
    for offset, entry in enumerate(entries):
        records.append(
            chained(offset, offset * DAY_MS, AuditLink(*previous, "node 1", retention_ms), entry.encoded())
        )
        previous = hash_of(records[-1]), records[-1].timestamp
    return records


def verified(records, heads=(), day=6):
    verifier = AuditVerifier({one.offset: hash_of(one) for one in heads})
    for record in records:
        verifier.add(record)
    verifier.finish(day * DAY_MS)
    return verifier


@given(st.lists(st.integers(0, 5), max_size=8), st.booleans())
def test_only_the_whole_log_in_its_order_verifies(kept, is_renumbered):
    whole = chain()
    records = [attrs.evolve(whole[one], offset=at if is_renumbered else one) for at, one in enumerate(kept)]
    assert not verified(whole, whole).problems
    assert bool(verified(records, whole[-1:]).problems) == (records != whole)


@pytest.mark.parametrize("is_rehashed", [False, True])
def test_an_altered_record_is_found(is_rehashed):
    record = chain()[2]
    link = (("link", record.headers[0][1].replace(b"node 1", b"node 2")),)
    for change in ({"value": record.value.replace(b":eve", b":bob")}, {"timestamp": 1}, {"headers": link}):
        records = chain()
        records[2] = attrs.evolve(record, **change)
        if is_rehashed:
            records[2].key = hash_of(records[2]).encode()
        assert verified(records).problems[0].offset == 2 + is_rehashed


def test_a_new_chain_shows_by_a_head_or_by_its_numbers():
    rewritten = chain([one._replace(principal="User:bob") for one in ENTRIES])
    assert not verified(rewritten).problems
    assert "rewritten" in verified(rewritten, chain()[3:4]).problems[0].text
    assert "entries 2 to 3" in verified(chain(ENTRIES[:2] + ENTRIES[4:])).problems[0].text


def test_only_retention_may_remove_the_beginning():
    assert [bool(verified(chain()[3:], day=day).problems) for day in (11, 12)] == [True, False]
    assert verified(chain(retention_ms=-1)[3:], day=1000).problems


def test_crashes_and_drops_are_gaps_and_a_retry_is_nothing():
    steps = [
        (START, "a", 0),
        (STOP, "a", 1),
        (START, "b", 0),
        (LOST, "b", 1),
        (LOST, "b", 1),
        (START, "c", 0),
    ]
    found = verified(chain([AuditEntry(event, incarnation=life, sequence=at) for event, life, at in steps]))
    assert (found.problems, [one.offset for one in found.gaps]) == ([], [3, 5])


@given(
    st.none()
    | st.binary()
    | st.sampled_from([b"[" * 5000, b"[]", b'{"event":1}', b'{"event":"a","times":""}'])
)
def test_any_other_record_is_a_problem(data):
    assert parse_entry(data) is None
    assert verified([Record(data, data, (("link", data),), 0, 0)]).problems


@given(st.text())
def test_any_name_stays_in_its_field(name):
    entry = AuditEntry(DENIED, resource=name)
    assert parse_entry(entry.encoded()) == entry
    assert b"\n" not in entry.encoded()


@pytest.mark.parametrize(
    ("event", "users", "names", "listed"),
    [(DENIED, 1, 1, 1), (DENIED, 1, 5000, 1000), (DENIED, 5000, 1, 4000), (LOGIN_FAILED, 5000, 1, 1000)],
)
def test_a_flood_is_bounded_and_counted(event, users, names, listed):
    limiter = AuditLimiter(1)
    flood = [AuditEntry(event, f"User:{at % users}", "::1", resource=str(at % names)) for at in range(5000)]
    assert sum(limiter.admits(one, 0) for one in flood) == listed
    counted = limiter.flush()
    assert sum(one.times for one in counted) == 5000 - listed
    assert len(counted) <= SOURCES_MAX + 1
    assert limiter.admits(AuditEntry(event, "User:other", "::2"), 0) == (listed < 4000)
