"""Interrupts the first snapshot of the source `postgres` when it holds up the application's queries."""

from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.postgres.connection import reading_options
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.sql.lock_guard import LockGuard

END_IF_BLOCKING = """
WITH RECURSIVE waiting AS (
    SELECT pid, locktype, mode, pg_blocking_pids(pid) AS blockers FROM pg_locks WHERE NOT granted
), blocked AS (
    SELECT * FROM waiting WHERE %(pid)s = ANY (blockers)
    UNION SELECT waiting.* FROM waiting JOIN blocked ON blocked.pid = ANY (waiting.blockers)
)
SELECT pg_terminate_backend(%(pid)s)
WHERE EXISTS (SELECT FROM blocked WHERE locktype = 'relation' AND mode <> 'ShareUpdateExclusiveLock')
"""
"""Ends the snapshot if it delays, even indirectly, a table lock behind which reads or writes would queue.

CREATE INDEX CONCURRENTLY and similar statements wait for the snapshot's transaction, and VACUUM may wait for them with
a ShareUpdateExclusiveLock. Neither holds up a query. Any user may see the locks, and may end their own sessions.
"""


class PostgresLockGuard(LockGuard):
    """The guard of the server process `pid`."""

    def __init__(self, settings: PostgresSourceSettings, context: ConnectorContext, pid: int) -> None:
        super().__init__(context.log)
        self._pid = pid
        self._settings = settings
        self._pipeline = context.pipeline

    def _connect(self) -> None:
        self._connection = self._settings.connect(self._pipeline, options=reading_options())

    def _end_if_blocking(self) -> bool:
        return self._connection.execute(END_IF_BLOCKING, {"pid": self._pid}).fetchone() is not None

    def _disconnect(self) -> None:
        self._connection.close()
