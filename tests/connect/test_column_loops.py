"""The compiled passes over columns give what plain expressions give."""

from itertools import product

from rafka.connect.column_loops import field_columns, has_one_layout
from rafka.connect.typed.view_keys import PrimaryKey

EQUAL_NAME = b"name".decode()
ROWS = [{}, {"name": 1}, {"name": 2, "b": None}, {"b": 3, EQUAL_NAME: 4}, PrimaryKey({EQUAL_NAME: 5}), {7: 6}]


def test_rows_with_any_fields_become_columns():
    for rows in map(list, product(ROWS, repeat=3)):
        names = dict.fromkeys(name for row in rows for name in row)
        expected = [(name, [row.get(name) for row in rows]) for name in names]
        assert list(field_columns(rows, len(names)).items()) == expected
        assert not names or field_columns(rows, len(names) - 1) is None
        assert has_one_layout(rows) == (len(set(map(tuple, rows))) == 1)
