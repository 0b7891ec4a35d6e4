"""The free disk space below which a broker refuses producers (`core/node/free_space.py`)."""

from typing import Final

MIN_FREE_BYTES: Final = "log.min.free.bytes"
AUTOMATIC: Final = -1
AUTOMATIC_BYTES_MAX: Final = 256 << 20
HEADROOM_BYTES_MAX: Final = 2 << 30


def threshold_bytes(setting: int, volume_bytes: int) -> int:
    """Return the threshold for a value of log.min.free.bytes on a volume of this size.

    The automatic threshold is a share, so that a small volume stays usable. It has an upper bound, so that a large
    disk which other programs have nearly filled stays usable too.
    """
    return min(volume_bytes // 100, AUTOMATIC_BYTES_MAX) if setting == AUTOMATIC else setting


def headroom_bytes(volume_bytes: int) -> int:
    """Return the space above the threshold that local copies of stored records must leave free.

    Producers use it up while the next records are being uploaded, so it must last for some seconds.
    """
    return min(volume_bytes // 3, HEADROOM_BYTES_MAX)
