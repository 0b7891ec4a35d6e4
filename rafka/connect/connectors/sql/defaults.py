"""Keeps the defaults of the release that created a pipeline with the source `postgres` or `mysql`.

Since 0.3.0, a source stores its default for the setting `truncate` among its positions. A source that has positions
without that entry was last run by 0.2.0 or earlier, or with that release's behavior, and goes on without the entry.
"""

from typing import Literal, NamedTuple

from rafka.connect.records import SourcePositions
from rafka.formats.compatibility import behaves_like_0_2, selected_release

DEFAULT_TRUNCATE = "default_truncate"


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
