"""Detects the changes to a PostgreSQL table that logical replication does not report.

The log says nothing about a table that was replaced or was temporarily out of its publication, about a partition that
was attached, detached or truncated, or about rows that an ALTER has changed. So the source's position holds a
description of each table, which is compared with the system catalogue at every start and every heartbeat. A
stored description may lack every entry but the table's oid. What it lacks counts as unchanged.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import attrs

from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.postgres.alterations import alteration, column_traces
from rafka.connect.connectors.postgres.publication import Publication
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.tables import CapturedTable
from rafka.connect.connectors.postgres.values import ColumnReaders
from rafka.connect.connectors.sql.gaps import GONE_ROWS_ADVICE, KEYLESS_ADVICE, gap_id, needs_snapshot
from rafka.connect.connectors.sql.keys import KeyForm, is_same_key, key_form
from rafka.connect.connectors.sql.snapshots import GoneRows
from rafka.connect.errors import FatalError


class SnapshotOrder(NamedTuple):
    """A request to take a snapshot of a table."""

    table: CapturedTable
    partition: CapturedTable | None = None
    """The one partition to read; None for the whole table."""
    is_altered: bool = False
    """Whether the reason is an ALTER that has changed the rows."""
    gone_rows: GoneRows | None = None
    """How the snapshot deletes the rows that are gone, if the settings allow that."""


@attrs.frozen
class TableComparison:
    """Describes tables for the position, and compares them with `earlier` descriptions."""

    _publication: Publication
    _readers: ColumnReaders
    _settings: PostgresSourceSettings
    _context: ConnectorContext

    def describe(
        self, table: CapturedTable, keys: list[tuple[str, ...]], earlier: Mapping[str, Any]
    ) -> dict[str, Any]:
        """Return the description to store. `keys` has the table's current key and its earlier ones."""
        return {
            "oid": table.oid,
            "columns": column_traces(table, self._publication.columns(table), earlier.get("columns", {})),
            "keys": list(map(list, keys)),
            "key_form": self._key_form(table),
            "published": self._publication.marks(table),
            "partitions": {
                str(partition.oid): [partition.attachment, partition.file]
                for partition in table.tree()
                if partition is not table
            },
        }

    def compare(self, table: CapturedTable, earlier: Mapping[str, Any]) -> Iterator[SnapshotOrder]:
        """Compare a table with its stored description, report what was lost, and yield the snapshots that it needs."""
        gone_rows = GoneRows.DELETE_FIRST if self._has_other_key(table, earlier) else GoneRows.DELETE_LAST
        repair = SnapshotOrder(table, gone_rows=gone_rows)
        if earlier["oid"] != table.oid:
            event = f"{table.label} was replaced by another table"
            self.check_key(event, table.key)
            self.lose_rows(event, is_deleted=self._can_delete(table))
            if self._settings.snapshot or self._report_gap(table, earlier):
                yield repair
            return
        marks = self._publication.marks(table)
        # A mark identifies one way in which the table is published. If none has lasted, changes may be missing.
        if set(marks).isdisjoint(earlier.get("published", marks)) and self._report_gap(table, earlier):
            yield repair
        if "partitions" in earlier:
            yield from self._compare_partitions(table, earlier["partitions"])
        if "columns" in earlier and self._report_alteration(table, earlier):
            yield repair._replace(is_altered=True)

    def _key_form(self, table: CapturedTable) -> KeyForm:
        types = {
            column.name: self._readers[column.type_oid, column.modifier].type
            for column in table.columns
            if column.name in table.key
        }
        return key_form(types, table.key)

    def _has_other_key(self, table: CapturedTable, earlier: Mapping[str, Any]) -> bool:
        """Return whether the bytes of a table's keys have changed."""
        if "key_form" not in earlier:
            return tuple(earlier.get("keys", [table.key])[0]) != table.key
        has_schema = self._context.keys_have_schema or self._settings.adds_key_schemas
        return not is_same_key(earlier["key_form"], self._key_form(table), has_schema=has_schema)

    def _can_read_again(self, table: CapturedTable) -> bool:
        """Return whether a snapshot may repair a topic. Otherwise consumers would take its rows for new ones."""
        return self._settings.snapshot and bool(table.key) and "update" in self._settings.wanted

    def _can_delete(self, table: CapturedTable) -> bool:
        return self._settings.deletes_gone_rows and self._can_read_again(table)

    def _report_alteration(self, table: CapturedTable, earlier: Mapping[str, Any]) -> bool:
        """Report an ALTER that has changed rows, and return whether a snapshot should repair the topic.

        No snapshot is taken where consumers would mistake its rows for new events.
        """
        settings = self._settings
        if settings.format == "outbox":
            return False
        event = alteration(table, self._publication.columns(table), earlier["columns"])
        if self._has_other_key(table, earlier):
            event = f"the key of {table.label} was changed"
            earlier_key = tuple(earlier["keys"][0])
            if earlier_key == table.key:
                change = "to another type"
            else:
                change = f"from ({', '.join(earlier_key)}) to ({', '.join(table.key)})"
            self.lose_rows(f"{event} {change}", is_deleted=self._can_delete(table))
        if not event:
            return False
        if self._can_read_again(table):
            self._context.log(f"{event}, so its rows are read again")
            return True
        self._context.report_gap(f"{event}; its topic keeps the rows as they were")
        return False

    def _report_gap(self, table: CapturedTable, earlier: Mapping[str, Any]) -> bool:
        """Report that changes of a table may be missing, and return whether a snapshot should repair the topic."""
        problem = (
            f"changes of {table.label} may be missing, since it was out of the publication"
            f" {self._publication.name}, or that was altered"
        )
        gap = gap_id(earlier.get("published"), table.oid)
        return needs_snapshot(problem, gap, self._settings, self._context)

    def _compare_partitions(
        self, table: CapturedTable, earlier: Mapping[str, Any]
    ) -> Iterator[SnapshotOrder]:
        """Report the partitions that have lost rows, and yield the snapshots for those and for newly attached ones."""
        parts = {str(partition.oid): partition for partition in table.tree() if partition is not table}
        kept = set()
        rewritten = []
        for oid, (attachment, file) in sorted(earlier.items()):
            if oid in parts and parts[oid].attachment == attachment:
                kept.add(oid)
                if parts[oid].file != file:
                    rewritten.append(parts[oid].label)
        losses = []
        if len(kept) < len(earlier):
            losses.append(f"a partition of {table.label} was detached or dropped")
        if rewritten:
            losses.append(f"the partition {rewritten[0]} of {table.label} was truncated or rewritten")
        for event in losses:
            self.check_key(event, table.key)
            self.lose_rows(event, is_deleted=self._can_delete(table))
        if losses and self._can_delete(table):
            yield SnapshotOrder(table, gone_rows=GoneRows.DELETE_LAST)
            return
        attached = [
            partition for oid, partition in parts.items() if oid not in kept and not partition.is_untouched
        ]
        new_leaves = {leaf.oid: leaf for partition in attached for leaf in partition.leaves}
        for leaf in new_leaves.values():
            if self._settings.snapshot:
                yield SnapshotOrder(table, leaf)
            else:
                self._context.log(
                    f"{leaf.label} was attached to {table.label}; without snapshots its rows are left out"
                )

    def check_key(self, event: str, key: Sequence[object]) -> None:
        """Raise FatalError if a table has lost rows that the topic must lose too, but cannot for lack of a key."""
        if not key and self._settings.deletes_gone_rows and self._settings.format == "rows":
            raise FatalError(f"{event}, and {KEYLESS_ADVICE}")

    def lose_rows(self, event: str, *, is_deleted: bool = False) -> None:
        """Report that rows were removed without a deletion in the log. Raises FatalError if `truncate` is "stop".

        `is_deleted` says that the caller goes on to delete them from the topic.
        """
        if self._settings.truncate == "stop":
            raise FatalError(f"{event}: {GONE_ROWS_ADVICE}")
        if is_deleted:
            self._context.log(f"{event}; the rows that are gone are deleted from its topic")
        else:
            self._context.report_gap(f"{event}; its topic keeps the rows")
