"""Orders the snapshot of a table that refers to itself, so that a copy with the same foreign keys accepts its rows.

For example, employee 1 has the manager 900, and the first chunk has the employees 1 to 100. Row 900 is then fetched
ahead and emitted before row 1, and the chunk to which it belongs leaves it out.
"""

from collections.abc import Sequence
from typing import NamedTuple, TypeAlias

from rafka.connect.connectors.postgres.reading import (
    RowTexts,
    copy_rows,
    listed,
    matching,
)
from rafka.connect.connectors.postgres.tables import CapturedTable, TableCatalogue
from rafka.connect.connectors.sql.chunks import BATCH_BYTES, parents_first

ANCESTORS_DEPTH = 1000
"""The most generations of parent rows that are fetched ahead for a table that refers to itself."""
EARLY_ROWS_MAX = 100_000
"""The most keys of such rows that are remembered. Forgetting one only causes a repeat."""
KeyTexts: TypeAlias = tuple[str | None, ...]


class _SelfReference(NamedTuple):
    """A foreign key from a table to itself. Its columns are given as indices into a row."""

    child_columns: list[int]
    parent_columns: list[int]


def _values_at(row: RowTexts, indices: Sequence[int]) -> KeyTexts:
    return tuple(row[index] for index in indices)


def _self_references(table: CapturedTable, names: Sequence[str]) -> list[_SelfReference]:
    """Return the table's foreign keys to itself whose columns are all among `names`."""
    index_by_number = {
        column.number: names.index(column.name) for column in table.columns if column.name in names
    }
    references = []
    for foreign_key in table.references:
        is_readable = index_by_number.keys() >= {*foreign_key.columns, *foreign_key.targets}
        if foreign_key.parent == table.oid and is_readable:
            child_columns = [index_by_number[number] for number in foreign_key.columns]
            parent_columns = [index_by_number[number] for number in foreign_key.targets]
            references.append(_SelfReference(child_columns, parent_columns))
    return references


class ParentOrder:
    """Completes and sorts one chunk, whose rows have the columns `names`.

    `emitted_early` has the keys of the rows that were fetched ahead. All chunks of a snapshot share and update it.
    """

    def __init__(
        self,
        catalogue: TableCatalogue,
        table: CapturedTable,
        names: Sequence[str],
        emitted_early: set[KeyTexts],
    ) -> None:
        self._catalogue = catalogue
        self._table = table
        self._names = names
        self._emitted_early = emitted_early
        self._references = _self_references(table, names)
        self._key_columns = [names.index(name) for name in table.key]
        self._rows: dict[KeyTexts, RowTexts] = {}
        """The rows to emit, by key."""
        self._remaining_bytes = BATCH_BYTES
        """How much may still be fetched ahead."""

    def ordered(self, rows: list[RowTexts], later_condition: str) -> list[RowTexts]:
        """Return a chunk's rows with their ancestors, parents first.

        `later_condition` is the SQL that selects the rows of later chunks. It is empty for the last chunk.
        """
        if not self._references:
            return rows
        self._rows = self._not_yet_emitted(rows)
        self._emitted_early.difference_update(map(self._key_of, rows))  # the scan has passed these keys
        if later_condition:
            self._add_ancestors(later_condition)
        return self._sorted_rows()

    def _key_of(self, row: RowTexts) -> KeyTexts:
        return _values_at(row, self._key_columns)

    def _not_yet_emitted(self, rows: list[RowTexts]) -> dict[KeyTexts, RowTexts]:
        return {self._key_of(row): row for row in rows if self._key_of(row) not in self._emitted_early}

    def _add_ancestors(self, later_condition: str) -> None:
        """Add the parents of the chunk's rows, then their parents, and so on."""
        children = list(self._rows.values())
        for _ in range(ANCESTORS_DEPTH):
            added = []
            for reference in self._references:
                parents = self._not_yet_emitted(self._fetch_parents(children, reference, later_condition))
                added += [row for key, row in parents.items() if key not in self._rows]
                self._rows |= parents
                if len(self._emitted_early) < EARLY_ROWS_MAX:
                    self._emitted_early.update(parents)
            if not added:
                return
            children = added

    def _fetch_parents(
        self, children: list[RowTexts], reference: _SelfReference, later_condition: str
    ) -> list[RowTexts]:
        referred = {_values_at(row, reference.child_columns) for row in children}
        wanted = [values for values in referred if None not in values]
        if not wanted or self._remaining_bytes <= 0:
            return []
        parent_names = [self._names[index] for index in reference.parent_columns]
        values_list, is_match = matching(self._catalogue, self._table, parent_names, wanted)
        query = (
            f"SELECT {listed(self._names)} FROM {self._table.target} t WHERE {later_condition}"
            f" AND EXISTS (SELECT FROM {values_list} WHERE {is_match})"
        )
        copied = copy_rows(self._catalogue, query, self._remaining_bytes)
        self._remaining_bytes -= copied.size_bytes
        return copied.rows

    def _sorted_rows(self) -> list[RowTexts]:
        parent_keys: dict[KeyTexts, list[KeyTexts]] = {key: [] for key in self._rows}
        for reference in self._references:
            key_by_values = {
                _values_at(row, reference.parent_columns): key for key, row in self._rows.items()
            }
            for key, row in self._rows.items():
                parent_key = key_by_values.get(_values_at(row, reference.child_columns))
                if parent_key is not None:
                    parent_keys[key].append(parent_key)
        return [self._rows[key] for key in parents_first(parent_keys)]
