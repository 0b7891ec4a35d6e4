"""Looks up who has written the rows in a source's topic. The read is bounded, since the source waits for it."""

from contextlib import suppress
from typing import Final

from rafka.client.errors import NotAuthorized, NotThere
from rafka.connect.records import GENERATION_HEADER
from rafka.connect.worker.ports import SourceOutput

RECORDS_MAX: Final = 100_000
"""The most records that are read."""


def row_writers(output: SourceOutput, topic: str) -> set[str]:
    """Return the pipelines that have rows in a topic. An empty name stands for any other producer.

    A topic that is missing, or that the source may not read, has no rows.
    """
    writer_by_key: dict[int, str] = {}
    count = 0
    with suppress(NotThere, NotAuthorized):
        for records in output.read_back(topic):
            for record in records:
                if record.value is None:
                    writer_by_key.pop(hash(record.key), None)
                elif record.key is not None:
                    header = dict(record.headers).get(GENERATION_HEADER) or b""
                    writer_by_key[hash(record.key)] = header.partition(b"/")[0].decode(errors="replace")
            if (count := count + len(records)) > RECORDS_MAX:
                break
    return set(writer_by_key.values())
