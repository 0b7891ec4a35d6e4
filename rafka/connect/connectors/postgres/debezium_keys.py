"""Chooses the keys of a source with `[source.debezium]`.

Debezium takes a table's primary key, or else its first unique index, whatever the replica identity is. A table that a
pipeline has already read with `CapturedTable.own_key` keeps that key, since its topic has it.
"""

from collections.abc import Mapping
from typing import Any

from rafka.connect.connectors.postgres.tables import CapturedTable


class DebeziumKeys:
    """The keys of one pipeline. `known_tables` are the stored descriptions of the tables that it has read, by label."""

    def __init__(self, known_tables: Mapping[str, Any]) -> None:
        self._known_tables = known_tables

    def key_of(self, table: CapturedTable) -> tuple[str, ...]:
        has_kept_own_key = False
        if description := self._known_tables.get(table.label):
            has_kept_own_key = tuple(description.get("keys", [table.own_key])[0]) == table.own_key
        return table.own_key if has_kept_own_key or _obstacle(table) else _debezium_key(table)


def key_difference(table: CapturedTable) -> str | None:
    """Return a sentence if a table's records get another key than they would in Debezium."""
    wanted = _debezium_key(table)
    if table.key == wanted:
        return None
    own = f"the key ({', '.join(table.key)})" if table.key else "no key"
    reason = _obstacle(table) or "the pipeline has always written it so"
    return f"{table.label} has {own} here, but ({', '.join(wanted)}) in Debezium, because {reason}"


def _debezium_key(table: CapturedTable) -> tuple[str, ...]:
    return tuple(table.first_unique_index.columns) if table.first_unique_index else ()


def _obstacle(table: CapturedTable) -> str | None:
    """Return why Debezium's key cannot identify a table's rows, with the remedy."""
    index = table.first_unique_index
    if index is None:
        return None
    if not index.is_strict:
        return (
            f"the index {index.name} is deferrable or partial, or has included or nullable columns:"
            " give the table a plain primary key"
        )
    if table.kind == "p" and not table.primary_key and _debezium_key(table) != table.own_key:
        return "its next partition would have no replica identity: give the table a primary key"
    if table.identifying and not set(table.identifying).issuperset(index.columns):
        return "its deletions lack that key in the log: set REPLICA IDENTITY FULL"
    return None
