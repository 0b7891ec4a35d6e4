"""Decides whether and when a task is retried after a failure. `errors.py` defines the kinds of failure.

An UnexplainedError is tried at most ATTEMPTS_MAX times in a row. If it happens while a sink writes, the batch's
records become "suspects", and are bisected at each further failure until one is left. If that record breaks the
connection every time although the server is reachable, it is a "culprit" and becomes a dead letter. Otherwise the
task fails, and a person must look at the record.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeAlias

from rafka.client.errors import ClientError
from rafka.connect.connector import ConnectorBase
from rafka.connect.errors import ConnectionBroken, FatalError, RetriableError, UnexplainedError
from rafka.connect.records import RecordOrigin
from rafka.core.backoff import Backoff

BACKOFF_S = Backoff(0.2, 30.0)
ATTEMPTS_MAX = 10
"""With the pauses between them, they last 81 s."""
CULPRITS_MAX = 3
"""If more records than this in a row break the connection, the records are probably not the cause."""
RecordPlace: TypeAlias = tuple[str, int, int]
"""A record's topic, partition and offset."""


def _coordinates_of(read: RecordOrigin) -> RecordPlace:
    return read.topic, read.partition, read.offset


@contextmanager
def closed_afterwards(connector: ConnectorBase) -> Iterator[None]:
    """Close a connector after the block, and raise RetriableError for the errors that it calls retriable."""
    try:
        yield
    except (RetriableError, FatalError, ClientError):
        raise
    except Exception as error:
        if connector.is_retriable(error):
            raise RetriableError(" ".join(str(error).split()) or type(error).__name__) from error
        raise
    finally:
        try:
            connector.close()
        except Exception as error:  # noqa: BLE001 – it must not hide the error that led here
            connector.context.log(f"closing failed: {error}")


@contextmanager
def connecting() -> Iterator[None]:
    """Turn ConnectionBroken into a plain RetriableError, for a block in which a connector connects.

    There, a broken connection means that the server is down: a proxy may accept connections for a dead server.
    """
    try:
        yield
    except ConnectionBroken as error:
        raise RetriableError(str(error)) from error


class FailurePolicy:
    """Remembers a task's failures from one life of its connector to the next."""

    def __init__(self) -> None:
        self._pause_s = BACKOFF_S.first
        self._attempts = self._rejections = 0
        self._writing: list[RecordOrigin] = []
        """The records that the sink is writing now, or was writing when it failed."""
        self._suspects: set[RecordPlace] = set()
        self.culprits: dict[RecordPlace, str] = {}
        """The records to reject, with the reasons."""

    def parts(self, polled: list[RecordOrigin]) -> Iterator[list[RecordOrigin]]:
        """Yield a batch in the parts to write one by one. A part counts as written when the next is asked for."""
        parts = [polled]
        if self._suspects:  # they are the first unwritten records of their partitions, so the order is kept
            suspects = [record for record in polled if _coordinates_of(record) in self._suspects]
            others = [record for record in polled if _coordinates_of(record) not in self._suspects]
            parts = [suspects[: len(suspects) // 2], suspects[len(suspects) // 2 :], others]
        for part in filter(None, parts):
            self._writing = part
            yield part
            self._writing = []
            if self._suspects:
                self._suspects.difference_update(map(_coordinates_of, part))
            if not self.culprits.pop(_coordinates_of(part[0]), ""):
                self._rejections = 0

    def note_progress(self) -> None:
        """Forget the failures so far, unless they are those of a record that is still to be written."""
        self._pause_s = BACKOFF_S.first
        if not self._suspects or self._suspects != set(map(_coordinates_of, self._writing)):
            self._attempts = 0

    def pause_after(self, error: RetriableError) -> float:
        """Return the seconds until the next attempt. Raises FatalError if there is to be none."""
        if not isinstance(error, UnexplainedError):
            self._attempts = 0
        # Bisecting makes progress, so it does not use up the attempts.
        elif len(self._writing) > 1:
            self._suspects = set(map(_coordinates_of, self._writing))
            self._attempts, self._pause_s = 0, BACKOFF_S.first
        else:
            self._suspects = set(map(_coordinates_of, self._writing)) or self._suspects
            self._attempts += 1
            if self._attempts >= ATTEMPTS_MAX:
                self._give_up(error)
        self._writing = []
        pause_s = self._pause_s
        self._pause_s = BACKOFF_S.after(pause_s)
        return pause_s

    def _give_up(self, error: UnexplainedError) -> None:
        """Make a culprit of the one record that was being written, or raise FatalError if it cannot be blamed."""
        if not self._writing:
            raise FatalError(f"{ATTEMPTS_MAX} attempts in a row have failed: {error}") from error
        topic, partition, offset = coordinates = _coordinates_of(self._writing[0])
        if not isinstance(error, ConnectionBroken) or self._rejections >= CULPRITS_MAX:
            raise FatalError(
                f"{ATTEMPTS_MAX} attempts to write offset {offset} of {topic}-{partition} have failed: {error}"
            ) from error
        self.culprits[coordinates] = f"the connection broke each time that it was written: {error}"
        self._rejections += 1
        self._attempts, self._pause_s = 0, BACKOFF_S.first
