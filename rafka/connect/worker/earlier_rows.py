"""Looks up which rows a source's topics already have. The reads are bounded, since the source waits for them."""

from contextlib import suppress
from typing import Final

import attrs

from rafka.client.errors import NotAuthorized, NotThere
from rafka.connect.errors import RejectedRecord
from rafka.connect.records import GENERATION_HEADER, ConnectRecord
from rafka.connect.worker.ports import SourceOutput
from rafka.connect.worker.task import ConnectTask

RECORDS_MAX: Final = 100_000
"""The most records that one look reads, and the most keys that are remembered."""


class EarlierRows:
    """The rows in the topics of one source. A topic that is missing, or that the source may not read, has none."""

    def __init__(self, task: ConnectTask, output: SourceOutput) -> None:
        self._pipeline = task.pipeline
        self._encode = task.encoder()
        self._output = output
        self._own_keys: dict[str, set[int]] = {}

    def writers(self, topic: str) -> set[str]:
        """Return the pipelines that have rows in a topic. An empty name stands for any other producer."""
        return set(self._read(topic)[0].values())

    def has_row(self, record: ConnectRecord) -> bool:
        """Whether a record's topic had a row with its key at the first look. False if the topic is too large."""
        try:
            topic, key, *_ = self._encode(attrs.evolve(record, value=None))
        except RejectedRecord:
            return False
        if topic not in self._own_keys:
            has_room = sum(map(len, self._own_keys.values())) < RECORDS_MAX
            writers, is_whole = self._read(topic) if has_room else ({}, False)
            self._own_keys[topic] = {
                row for row, writer in writers.items() if is_whole and writer in ("", self._pipeline)
            }
        return hash(key) in self._own_keys[topic]

    def _read(self, topic: str) -> tuple[dict[int, str], bool]:
        """Return the writer of each row by the hash of its key, and whether these are all rows."""
        writers: dict[int, str] = {}
        count = 0
        with suppress(NotThere, NotAuthorized):
            for records in self._output.read_back(topic):
                for record in records:
                    if record.value is None:
                        writers.pop(hash(record.key), None)
                    elif record.key is not None:
                        header = dict(record.headers).get(GENERATION_HEADER) or b""
                        writers[hash(record.key)] = header.partition(b"/")[0].decode(errors="replace")
                if (count := count + len(records)) > RECORDS_MAX:
                    return writers, False
        return writers, True
