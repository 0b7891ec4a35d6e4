"""What the upsert sink needs of a database, and the settings that all such sinks share."""

from collections.abc import Mapping, Sequence
from typing import Any, Literal, NamedTuple, Protocol

import attrs

from rafka.connect.errors import SettingError

ColumnKind = Literal[
    "bool", "integer", "float", "decimal", "text", "json", "binary", "array", "time", "generated"
]
OFFSETS_TABLE = "rafka_offsets"


def _check_table(_settings: object, _field: object, table: str) -> None:
    if "{" in table.replace("{topic}", ""):
        raise SettingError("table", "only {topic} can be filled in; the transform route sets it from fields")


@attrs.frozen(kw_only=True, slots=False)
class UpsertSettings:
    table: str = attrs.field(default="{topic}", validator=_check_table)
    """The table. {topic} in it stands for each record's topic."""
    key: tuple[str, ...] = ()
    """The columns that identify a row. By default the table's primary key; for a new table, the fields of the key."""
    mode: Literal["upsert", "insert"] = "upsert"
    """With insert, every record is a new row, and tombstones are ignored."""
    create: bool = True
    """Whether a missing table is created."""
    new_fields: Literal["add", "ignore", "refuse"] = "add"
    """What happens when a record has a field for which the table has no column."""


class TableShape(NamedTuple):
    columns: Mapping[str, ColumnKind]
    key: tuple[str, ...]
    unique: Sequence[set[str]] | None = None
    """The columns of each unique index, if the database would insert where an upsert's key has none."""


class SqlDatabase(Protocol):
    """A connection in autocommit mode, and its dialect. In statements, `%s` is a parameter and `%%` a percent sign."""

    def execute(self, statement: str, parameters: Sequence[object] = ()) -> Any:
        """Run a statement, and return its cursor."""

    def quoted(self, name: str) -> str:
        """Return an identifier for a statement."""

    def table(self, name: str) -> str:
        """Return a table's name for a statement."""

    def is_name(self, name: str) -> bool:
        """Whether a table or a column can have this very name."""

    def describe(self, name: str) -> TableShape | None:
        """Return a table's shape; None if there is no such table."""

    def column_type(self, kind: ColumnKind, *, is_key: bool) -> str:
        """Return the type of a new column."""

    def before_values(self) -> str:
        """Return what stands between the columns of an INSERT and VALUES."""

    def on_conflict(self, key: Sequence[str], others: Sequence[str]) -> str:
        """Return the end of an INSERT that updates these columns of an existing row."""

    def begin(self) -> None:
        """Begin a transaction in which each statement checks its own constraints."""

    def bound(self, content: Any, kind: ColumnKind) -> object:
        """Return a parameter for a field that is not null. Raises ValueError."""

    def refusal(self, error: Exception) -> str:
        """Return why the database refuses a row; "" if the error is not the row's fault."""

    def close(self) -> None: ...
