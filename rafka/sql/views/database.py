"""The DuckDB database that the continuous queries of a process share. One for each would take 4 MB.

A query keeps the stand-ins for its tables as temporary views, which only its own connection sees.
"""

import os
from functools import lru_cache
from threading import Lock
from typing import Any, Final

import duckdb

from rafka.sql.statement import MACROS

_SETTINGS: Final[dict[str, Any]] = {
    "threads": 1,
    "async_threads": 0,  # these read files
    "autoinstall_known_extensions": False,
    "python_enable_replacements": False,
}
_LOCK: Final = Lock()


@lru_cache(1)
def _database(_process_id: int) -> duckdb.DuckDBPyConnection:
    database = duckdb.connect(config=_SETTINGS)
    database.execute("SET GLOBAL TimeZone = 'UTC'; SET http_proxy = ''; SET enable_external_access = false")
    database.execute(MACROS)
    return database


def connect() -> duckdb.DuckDBPyConnection:
    """Return a new connection. A fatal error ends a database for all its connections, so it is then replaced."""
    with _LOCK:
        try:
            return _database(os.getpid()).cursor().execute("SET TimeZone = 'UTC'")
        except duckdb.FatalException:
            _database.cache_clear()
            return _database(os.getpid()).cursor()
