"""Decoding the values of many records as columns."""

import json

from hypothesis import given
from hypothesis import strategies as st

from rafka.sql.column_reader import read_all_fields
from rafka.sql.records import encode

CELLS = st.sampled_from([None, 1, 2.5, "a", [1], {"b": None}])
FIELDS = dict.fromkeys(["a", "b"], CELLS)
ROWS = st.fixed_dictionaries(FIELDS) | st.fixed_dictionaries({"b": CELLS}, optional={"a": CELLS, 'c"': CELLS})


@given(st.lists(ROWS, min_size=1, max_size=4), st.sets(st.sampled_from(["a", "b", 'c"'])))
def test_the_wanted_fields_are_read_and_the_others_are_named(rows, wanted):
    names = list(dict.fromkeys(name for row in rows for name in row))
    records = [(None, json.dumps(row).encode(), (), 0, 0) for row in rows]
    try:
        columns, objects = read_all_fields(records, None, wanted.__contains__)
    except ValueError:  # the caller then reads one record at a time
        assert 'c"' in wanted
        return
    assert list(columns.cells.items()) == [
        (name, [row.get(name) for row in rows] if name in wanted else []) for name in names
    ]
    for row, kept in zip(rows, json.loads(encode(objects)), strict=True):
        assert kept.keys() <= wanted
        assert all(kept.get(name) == row.get(name) for name in wanted)
