"""The settings of the source `postgres`."""

import hashlib
import re
from datetime import timedelta
from typing import Literal

import attrs

from rafka.connect.connectors.postgres.connection import PostgresAccess
from rafka.connect.connectors.sql.changes import ChangeFormat
from rafka.connect.errors import SettingError
from rafka.connect.settings import check_range

SLOT_NAME = re.compile(r"[a-z0-9_]{1,63}")


@attrs.frozen(kw_only=True, slots=False)
class PostgresSourceSettings(PostgresAccess):
    tables: tuple[str, ...]
    """As "orders" in the schema public, else as "shop.orders"; without quotes, and in their real letter case."""
    format: ChangeFormat = "rows"
    snapshot: bool = True
    """Whether the rows that exist are read too, or only changes."""
    toast: Literal["read", "omit", "placeholder"] = "read"
    """What stands for a large value that an update has not changed."""
    decimals: Literal["text", "number"] = "text"
    """The JSON type of numeric columns. Both keep all digits, but many readers round numbers."""
    truncate: Literal["skip", "stop"] = "skip"
    """What happens at a TRUNCATE, which names no rows."""
    heartbeat: timedelta = timedelta(seconds=10)
    """How often the position moves on while the tables are idle."""
    chunk_rows: int = 2000
    """The rows in one batch of a snapshot."""
    slot: str | None = None
    """The replication slot; by default rafka_ and the pipeline's name."""
    publication: str | None = None
    """By default the slot's name."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        check_range("chunk_rows", self.chunk_rows, 1, 100_000)
        if not self.tables:
            raise SettingError("tables", "name at least one")
        if self.slot is not None and not SLOT_NAME.fullmatch(self.slot):
            raise SettingError("slot", "its name has up to 63 lower-case letters, digits and '_'")

    def slot_of(self, pipeline: str) -> str:
        """Return the slot's name. Pipelines with different names get different slots."""
        name = f"rafka_{pipeline}"
        if not SLOT_NAME.fullmatch(name):
            name = (
                f"{re.sub(r'[.-]', '_', name.lower())[:54]}_{hashlib.sha256(name.encode()).hexdigest()[:8]}"
            )
        return self.slot or name
