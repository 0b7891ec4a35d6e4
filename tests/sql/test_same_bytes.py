"""A view writes and stores the same bytes as in the previous release, so that it can continue its work.

That release ran a view with state in several tasks. Such a view must end with the same rows, and with the stores that
the conversion makes of that release's.
"""

import json
import os
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from rafka.sql.views.migrations import merge_store
from rafka.sql.views.steps import DIGEST_BYTES
from rafka.streams.stores import MemoryStore
from tests.releases import PREVIOUS, ROOT, source_of

PROGRAM = Path(__file__).with_name("written_bytes.py")
GROUPED_BY_TIME = ("q7 highest bid", "q17 bids of an auction")
"""These group by an expression of a time, and store the time of whichever row of a group has come first."""
LONG_GROUPS = [pytest.param(group, marks=pytest.mark.long) for group in ("other", "generated", "nexmark")]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("group", ["short", *LONG_GROUPS])
def test_a_view_writes_and_stores_the_bytes_of_the_previous_release(group, tmp_path_factory):
    release = source_of(
        PREVIOUS, tmp_path_factory.getbasetemp(), with_tests=group in ("generated", "nexmark")
    )
    command = [sys.executable, PROGRAM, group, release]
    expected, actual = (
        json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(checkout)}))
        for checkout in (release, ROOT)
    )
    assert actual.keys() == expected.keys()
    for case, old in expected.items():
        new = actual[case]
        assert group == "generated" or "v 0" in old["records"] or "v 1" in old["records"], case
        if new["is_divided"]:
            assert new == old, case
        else:
            assert final_rows(new["records"]) == final_rows(old["records"]), case
            stores = merged(new["stores"], is_old=False), merged(old["stores"], is_old=True)
            for name in [name for name in stores[0] if name.startswith("keys-")]:
                # These keep only the keys of a GROUP BY's rows.
                groups = stores[1].pop(name.replace("keys-", "groups-"))
                keys = {key[1:-DIGEST_BYTES] for key in groups}
                assert {key[1:] for key in stores[0].pop(name)} == keys, case
            for by_name in stores if case in GROUPED_BY_TIME else ():
                by_name["groups-2"] = without_sampled_times(by_name["groups-2"])
            assert stores[0] == stores[1], case


def final_rows(records):
    """Return the last value and headers of each key. A numbered key begins with its task, and is left out."""
    latest = {key: row for place in ("v 0", "v 1") for key, *row, _ in records.get(place, ())}
    return sorted(
        (key if key.startswith("b'[") else "", value, headers)
        for key, (value, headers) in latest.items()
        if value != "None"
    )


def without_sampled_times(entries):
    """Blank the times in each group's partial aggregates, and leave out the digest of that row."""
    return dict(
        (key[:-DIGEST_BYTES], re.sub(rb':"\d{4}-[-\d :.]+"', b"", value)) if key[:1] == b"0" else (key, value)
        for key, value in entries.items()
    )


def merged(stores, *, is_old):
    """Return the entries of each store. The last step's are counts for each task, which are added up."""
    by_name = defaultdict(MemoryStore)
    for name, task, entries in stores:
        entries = {bytes.fromhex(key): bytes.fromhex(value) for key, value in entries.items()}
        if is_old:
            merge_store(name, task, entries.items(), by_name[name])
        else:
            by_name[name].update(entries)
    return {
        name: {
            key: sum(map(int, value.split(b","))) if name.startswith("copies") else value
            for key, value in store.entries.items()
        }
        for name, store in by_name.items()
    }
