"""The defaults that pipelines keep from earlier releases, and the positions that those releases must be able to read.

`worker/position_records.py` writes these positions to a pipeline's positions topic.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from rafka.client.offsets import Position
from rafka.client.positions import StoredPosition, TopicAncestry
from rafka.connect.positions import position_in, split_position
from rafka.connect.records import SourcePositions
from rafka.formats.compatibility import behaves_like_0_1, behaves_like_0_2, selected_release

BASIC_FILE_FIELDS: Final = ("start", "records", "seen", "digest", "header_lines", "lines", "layout")
"""The fields of a file source's position that version 0.1.0 can read."""
DEFAULT_TRUNCATE: Final = "default_truncate"
"""The entry among a database source's positions that stores its default for the setting `truncate`, since 0.3.0.

A source that has positions without this entry was last run by 0.2.0 or earlier, or with that release's behavior, and
goes on without the entry.
"""
_DEFAULTS_OF_0_1: Final[Mapping[tuple[str, str], dict[str, Any]]] = {
    ("source", "file"): {"read_unfinished": True},
    ("source", "rabbitmq"): {"start": "latest"},
    ("source", "s3"): {"folder_columns": False},
    ("transform", "unwrap"): {"decode_connect_types": False},
    ("sink", "s3"): {"rename_folders": False},
    ("sink", "sqlite"): {"rounding": "allow"},
    ("sink", "postgres"): {"rounding": "allow"},
    ("sink", "mysql"): {"rounding": "allow"},
}


def with_selected_defaults(role: str, type_name: str, settings: dict[str, Any]) -> dict[str, Any]:
    """Add the defaults of 0.1.0 to the settings of a source, transform or sink, if RAFKA_COMPATIBILITY selects them."""
    if not behaves_like_0_1():
        return settings
    if (role, type_name) == ("source", "topic") and "registry" in settings:
        return {"decode_connect_types": False} | settings
    return _DEFAULTS_OF_0_1.get((role, type_name), {}) | settings


class CaptureDefaults(NamedTuple):
    """The behavior of a database source that depends on the release which created its pipeline."""

    truncate: Literal["delete", "skip"]
    has_table_headers: bool

    @property
    def positions(self) -> dict[str, str]:
        """The entries from which `capture_defaults` reads these defaults again."""
        return {DEFAULT_TRUNCATE: self.truncate} if self.has_table_headers else {}


def capture_defaults(positions: SourcePositions) -> CaptureDefaults:
    """Return the defaults of a source with these stored positions."""
    if DEFAULT_TRUNCATE in positions:
        return CaptureDefaults(
            "delete" if positions[DEFAULT_TRUNCATE] == "delete" else "skip", has_table_headers=True
        )
    if behaves_like_0_2():
        return CaptureDefaults("skip", has_table_headers=False)
    if not positions:
        return CaptureDefaults("delete", has_table_headers=True)
    # Selecting a later release never deletes rows: the topics may be the only copy of dropped partitions.
    return CaptureDefaults("skip", has_table_headers=selected_release() is not None)


def start_entries(topic: str, history: TopicAncestry, starts: Sequence[Position]) -> SourcePositions:
    """Return the entries that store where a pipeline with `start = "latest"` began to read a topic.

    The first entry has the topic id and the offsets. The second adds the leader epochs and the history id. It is
    separate because version 0.2.0 reads only entries of exactly the first form. It repeats the first entry, and is
    ignored if that has been changed since.
    """
    offsets = position_in(history.topic_id.hex(), [start.offset for start in starts])
    epochs = [start.leader_epoch for start in starts]
    return {
        f"start of {topic}": offsets,
        f"history of {topic}": {"start": offsets, "history": history.history_id.hex(), "epochs": epochs},
    }


def stored_starts(stored: SourcePositions, topic: str) -> list[StoredPosition] | None:
    """Return the start of each partition of a topic; None if the pipeline has not seen the topic before."""
    if (entry := stored.get(f"start of {topic}")) is None:
        return None
    topic_id, offsets = split_position(entry)
    details = stored.get(f"history of {topic}")
    if not isinstance(details, dict) or details.get("start") != entry:
        return [StoredPosition(offset, topic_id) for offset in offsets]
    return [
        StoredPosition(offset, topic_id, details["history"], leader_epoch)
        for offset, leader_epoch in zip(offsets, details["epochs"], strict=True)
    ]
