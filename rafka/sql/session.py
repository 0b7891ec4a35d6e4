"""One query with its database and its spools. What does not fit into memory goes to one directory."""

import os
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from difflib import get_close_matches
from glob import glob
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import duckdb

from rafka.core.errors import RafkaError
from rafka.serdes.serde import Serde
from rafka.sql.columns import quoted
from rafka.sql.results import QueryResult
from rafka.sql.spool import TopicSpool
from rafka.sql.statement import SqlStatement

THREAD_BYTES = 250_000_000
"""The memory that one of DuckDB's threads needs to read and sort, however little data there is."""
_UNKNOWN_FIELD = (
    "Referenced column",
    "does not have a column named",
    "Could not find key",
    "Referenced table",
)
"""The words of DuckDB for a name that is no column, or no field of one."""


class UnknownField(RafkaError):
    """The query names a field that no record so far has."""


class SqlSession:
    """spools: by topic, after `choose_topics`."""

    def __init__(self, database: duckdb.DuckDBPyConnection, directory: Path, text: str) -> None:
        self._database = database
        self._directory = directory
        self.statement = SqlStatement(database, text)
        self.spools: dict[str, TopicSpool] = {}

    def choose_topics(self, topics: Collection[str], registry: Serde[Any] | None) -> None:
        """Make a spool for each table that is a topic; any other must be a file. Raises RafkaError."""
        for path in self.statement.tables:
            name = ".".join(path)
            alike = [name] if name in topics else [one for one in topics if one.lower() == name.lower()]
            if len(alike) == 1 and len(path) > 1:
                raise RafkaError(f'write the topic in double quotes: "{alike[0]}"')
            if len(alike) == 1:
                if other := next((one for one in self.spools if one.lower() == name.lower()), None):
                    if other == alike[0]:
                        continue
                    raise RafkaError(f"SQL cannot tell the topics {other} and {alike[0]} apart")
                file = self._directory / f"{len(self.spools)}.jsonl"
                self.spools[alike[0]] = TopicSpool(file, self.statement.columns, registry)
            elif "." not in name or not glob(name):  # noqa: PTH207 – the pattern may be absolute
                near = alike or get_close_matches(name, topics)
                hint = f"did you mean {' or '.join(near)}?" if near else "`rafka topic list` shows the topics"
                raise RafkaError(f"there is no topic {name}: {hint}")

    def result(self) -> QueryResult:
        """Return the query's result over what the spools hold. It is computed as it is fetched."""
        with suppress(duckdb.BinderException, UnknownField):
            return self._bound(has_untyped_nulls=False)
        # The query may take such a field for a number or an object.
        return self._bound(has_untyped_nulls=True)

    def _bound(self, *, has_untyped_nulls: bool) -> QueryResult:
        for topic, spool in self.spools.items():
            select = spool.select(has_untyped_nulls=has_untyped_nulls)
            self._database.execute(f"CREATE OR REPLACE VIEW {quoted(topic)} AS {select}")
        try:
            return QueryResult(self._database, self._database.sql(self.statement.text))
        except duckdb.BinderException as error:
            if any(words in str(error) for words in _UNKNOWN_FIELD):
                raise UnknownField(str(error)) from None
            raise

    def has_reached_limit(self) -> bool:
        """Return whether more records could not add a row to the result."""
        if self.statement.limit is None or not self.statement.is_filter:
            return False
        try:
            return self.result().count() == self.statement.limit
        except (UnknownField, duckdb.BinderException):
            return False  # later records may bring the field, or its type


@contextmanager
def sql_session(text: str, memory_bytes: int) -> Iterator[SqlSession]:
    """Parse a query. Inside the block, DuckDB's errors become RafkaError."""
    with TemporaryDirectory(prefix="rafka-sql-") as directory:
        settings: dict[str, Any] = {
            "memory_limit": f"{memory_bytes}B",
            "temp_directory": str(Path(directory, "overflow")),
            "threads": max(1, min(os.cpu_count() or 1, memory_bytes // THREAD_BYTES)),
            "autoinstall_known_extensions": False,
            "python_enable_replacements": False,
        }
        try:
            with duckdb.connect(config=settings) as database:
                database.execute("SET TimeZone = 'UTC'; SET enable_progress_bar = false")
                yield SqlSession(database, Path(directory), text)
        except duckdb.OutOfMemoryException:
            raise RafkaError("the query needs more memory: raise --memory, or read fewer records") from None
        except duckdb.Error as error:
            raise RafkaError(str(error)) from None
        except RuntimeError as error:
            if str(error) == "Query interrupted":  # all that DuckDB tells of a signal
                raise KeyboardInterrupt from None
            raise
