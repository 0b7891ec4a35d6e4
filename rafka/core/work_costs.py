"""The estimated CPU time of a node's work, in nanoseconds of the compiled build, for `scheduler.py`.

The figures are round and need only be in proportion: on a slower machine, every turn takes longer alike. The costs of
reading single records are in `record/stream.py`. Request quotas have their own, fixed prices (`quota/cost.py`).
"""

from typing import Final

DATA_REQUEST_NS: Final = 10_000
"""A Produce or a Fetch with its response, not counting its partitions."""
REQUEST_NS: Final = 100_000
"""Any other request."""
LOGIN_MESSAGE_NS: Final = 300_000
MESSAGE_BYTE_NS: Final = 50
"""A byte that a generated codec decodes or encodes."""
MESSAGE_NS_MAX: Final = 5_000_000
"""A very large message is mostly opaque bytes, which cost little."""
PARSED_ITEM_NS: Final = 500
"""An item in a command of the native protocol."""

APPENDED_BATCH_NS: Final = 5_000
APPENDED_BYTES_A_NS: Final = 2
FETCH_UNIT_NS: Final = 400
"""One unit of a fetch's `work`, which is a look at a partition without new records."""
RESULT_NS: Final = 2_000
"""A partition in the response to a Fetch."""
SENT_BYTES_A_NS: Final = 8

DISK_READ_NS: Final = 100_000
READ_BYTES_A_NS: Final = 2
LOADED_BYTE_NS: Final = 1
"""A byte of a response that passes through memory."""
CHECKED_BATCH_NS: Final = 2_000
"""A stored batch whose checksums are verified."""
VISITED_BATCH_NS: Final = 2_000
"""A stored batch that a search or a scan looks at."""

LOADED_RECORD_NS: Final = 8_000
"""A record that a coordinator applies while it loads."""

LARGE_STEP_NS = 1_500_000
"""The work after which a long job gives way to the scheduler."""
