"""Selects the tables that a change data capture source reads, by names and patterns."""

import re
from collections.abc import Container, Iterable, Sequence

import attrs

from rafka.connect.connector import ANY_NAME
from rafka.connect.connectors.debezium.settings import DebeziumSettings
from rafka.connect.connectors.sql.changes import OUTBOX_PREFIX, ChangeFormat, topic_of_table
from rafka.connect.connectors.sql.database import OFFSETS_TABLE
from rafka.connect.errors import FatalError
from rafka.connect.settings import suggestion


def _fits(pattern: str, name: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), name, re.DOTALL) is not None


@attrs.frozen
class TableSelection:
    """The settings `tables` and `exclude` of a source.

    Each entry is "schema.table", or "table" for the default schema. In either part, * matches any characters.
    """

    tables: Sequence[str]
    exclude: Sequence[str]
    default_schema: str
    debezium: DebeziumSettings | None = None

    def label(self, schema: str, name: str) -> str:
        """Return the name of a table in messages, positions and records."""
        return name if schema == self.default_schema else f"{schema}.{name}"

    def topic_of(self, label: str) -> str:
        """Return the `topic` of a table's records."""
        if self.debezium is None:
            return topic_of_table(label)
        return self.debezium.topic_of(label if "." in label else f"{self.default_schema}.{label}")

    def record_names(self, form: ChangeFormat) -> list[str] | None:
        """Return each `topic` that records can have, or None if that depends on the tables that exist."""
        if form == "outbox":
            return [OUTBOX_PREFIX + ANY_NAME]
        if any("*" in entry for entry in self.tables):
            return None
        return [self.topic_of(entry.removeprefix(f"{self.default_schema}.")) for entry in self.tables]

    def _entry_matches(self, entry: str, schema: str, name: str) -> bool:
        if "*" not in entry:
            return entry in (f"{schema}.{name}", self.label(schema, name))
        schemas, names = entry.split(".", 1) if "." in entry else (self.default_schema, entry)
        return _fits(schemas, schema) and _fits(names, name)

    def is_named(self, schema: str, name: str) -> bool:
        """Whether an entry without a * asks for a table."""
        return f"{schema}.{name}" in self.tables or self.label(schema, name) in self.tables

    def is_excluded(self, schema: str, name: str) -> bool:
        return any(self._entry_matches(entry, schema, name) for entry in self.exclude)

    def rank(self, schema: str, name: str) -> int | None:
        """Return the index of the first entry that selects a table, or None if the table is not selected.

        A sink's offsets table is selected only by its name, never by a pattern.
        """
        if name == OFFSETS_TABLE and not self.is_named(schema, name):
            return None
        if self.is_excluded(schema, name):
            return None
        return next(
            (index for index, entry in enumerate(self.tables) if self._entry_matches(entry, schema, name)),
            None,
        )

    def unmatched(self, existing: Sequence[tuple[str, str]]) -> list[str]:
        """Return the patterns that match none of the existing tables. Raises FatalError if a plain name matches
        none.
        """
        entries = [
            entry
            for entry in self.tables
            if not any(self._entry_matches(entry, *table) for table in existing)
        ]
        if missing := [entry for entry in entries if "*" not in entry]:
            hint = suggestion(missing[0], [self.label(*table) for table in existing[:10_000]])
            raise FatalError(f"there is no table {missing[0]}; {hint[:500]}")
        return entries


def check_topics(
    selection: TableSelection, labels: Iterable[str], already_read: Container[str] = ()
) -> list[str]:
    """Raise FatalError if two tables would share a topic, in which one's deletions would remove the other's rows.

    If both tables are in `already_read`, the pipeline has been running like that, and a warning is returned instead.
    """
    owners: dict[str, str] = {}
    warnings = []
    for label in labels:
        topic = selection.topic_of(label)
        if topic in owners:
            problem = (
                f"the tables {owners[topic]!r} and {label!r} would share the topic {topic}:"
                " read one of them by another pipeline, into other topics"
            )
            if label not in already_read or owners[topic] not in already_read:
                raise FatalError(problem)
            warnings.append(problem)
        owners[topic] = label
    return warnings
