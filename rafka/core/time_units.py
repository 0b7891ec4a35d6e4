"""Units of time in nanoseconds, which is what the monotonic clock counts: `now.mono + timeout_ms * MS`."""

from typing import Final

MS: Final = 1_000_000
SECOND: Final = 1_000_000_000
