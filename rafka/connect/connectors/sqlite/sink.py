"""The sink `sqlite`."""

import re
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import attrs

from rafka.connect.connectors.sql.database import SqlDatabase, UpsertSettings
from rafka.connect.connectors.sql.sink import UpsertSink
from rafka.connect.connectors.sqlite.database import SqliteDatabase, inode_of, is_passing
from rafka.connect.errors import FatalError, RetriableError, UnexplainedError

ALREADY_CREATED = re.compile("table .* already exists|duplicate column name: .*")
"""The errors for a table or column that another worker may just have created. They have no codes of their own."""


@attrs.frozen(kw_only=True)
class SqliteSinkSettings(UpsertSettings):
    """The settings of the sink `sqlite`."""

    path: Path
    """The database, which is created if it is missing."""


class SqliteSink(UpsertSink):
    """Upserts records into the tables of a SQLite file, exactly once."""

    settings: SqliteSinkSettings
    errors: type[Exception] = sqlite3.Error
    _inode: int | None = None

    def has_database(self) -> bool:
        return self.settings.path.exists()

    def check(self) -> None:
        if self.has_database() or not self.settings.create:
            super().check()

    def connect(self) -> SqlDatabase:
        if self.context.is_dry_run:
            return SqliteDatabase(self.settings.path, "ro", may_round=self.settings.rounding == "allow")
        self.settings.path.parent.mkdir(parents=True, exist_ok=True)
        database = SqliteDatabase(self.settings.path, "rwc", may_round=self.settings.rounding == "allow")
        self._inode = inode_of(self.settings.path)
        return database

    @contextmanager
    def connection(self) -> Iterator[SqlDatabase]:
        # The connection would go on with the old file, which nobody else sees.
        if self._inode not in (None, inode_of(self.settings.path)):
            raise RetriableError(f"{self.settings.path} was replaced")
        with super().connection() as database:
            yield database

    def is_retriable(self, error: Exception) -> bool:
        return is_passing(error)

    def sorted_error(self, error: Exception) -> RetriableError | FatalError:
        if ALREADY_CREATED.fullmatch(str(error)):
            return UnexplainedError(str(error))
        return super().sorted_error(error)
