"""The table to which a SQL sink writes, and the matching of field names with its columns."""

from rafka.connect.connectors.sql.database import (
    SqlDatabase,
    TableShape,
)


class TargetTable:
    """A table as the database last described it. `shape` is None while the table does not exist."""

    def __init__(self, database: SqlDatabase, name: str) -> None:
        self.database = database
        self.name = name
        self.shape: TableShape | None = None
        self._columns: dict[str, str] = {}
        """Each column's name, by that name and by its case-folded form."""
        self.reload()

    def reload(self) -> None:
        """Read the table's definition again."""
        self.shape = self.database.describe(self.name)
        self._columns = {name.casefold(): name for name in self.column_names}
        self._columns |= {name: name for name in self.column_names}

    @property
    def column_names(self) -> list[str]:
        return list(self.shape.columns) if self.shape else []

    @property
    def primary_key(self) -> tuple[str, ...]:
        return self.shape.key if self.shape else ()

    def column_for(self, field: str) -> str | None:
        """Return the column with a field's exact name, or else one whose name differs only in case."""
        return self._columns.get(field) or self._columns.get(field.casefold())
