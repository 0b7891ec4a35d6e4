"""The settings of the source `postgres`."""

import hashlib
import re
from datetime import timedelta
from typing import Literal

import attrs

from rafka.connect.connectors.debezium.settings import DebeziumSettings
from rafka.connect.connectors.postgres.connection import PostgresAccess
from rafka.connect.connectors.sql.changes import ChangeFormat
from rafka.connect.connectors.sql.selection import TableSelection
from rafka.connect.errors import SettingError
from rafka.connect.settings import check_range

SLOT_NAME = re.compile(r"[a-z0-9_]{1,63}")


@attrs.frozen(kw_only=True, slots=False)
class PostgresSourceSettings(PostgresAccess):
    """The settings of the source `postgres`: the connection, the tables, and how their changes become records."""

    tables: tuple[str, ...]
    """As "orders" in the schema public, else as "shop.orders" or "shop.*"; unquoted, in their real letter case."""
    exclude: tuple[str, ...] = ()
    """The names or patterns of tables that are left out."""
    format: ChangeFormat = "rows"
    debezium: DebeziumSettings | None = None
    """Debezium's `topic_prefix` and modes. Records then have Debezium's topics, key bytes, schemas and encodings."""
    operations: tuple[Literal["insert", "update", "delete"], ...] | None = None
    """The changes that are read; by default all. For inserts alone, a table needs no replica
    identity.
    """
    snapshot: bool = True
    """Whether the rows that exist are read too, or only changes."""
    interrupt_snapshot: bool = True
    """Whether the first snapshot gives way to a statement such as ALTER TABLE, at the cost of repeated rows."""
    toast: Literal["read", "omit", "placeholder"] = "read"
    """Whether a large value that an update has not changed is read from the table, left out of the record, or replaced
    by Debezium's placeholder."""
    decimals: Literal["text", "number"] = "text"
    """The JSON type of numeric columns. Both keep all digits, but many readers round numbers."""
    generated: bool | None = None
    """With false, records leave out all generated columns, as by default with [source.debezium]; with true, only the
    virtual ones. By default the source stops at one that PostgreSQL does not send. Version 18 sends the stored ones.
    """
    truncate: Literal["delete", "skip", "stop"] | None = None
    """What to do when rows disappear without a logged deletion, as with TRUNCATE or a dropped partition. The default is
    delete. An existing pipeline keeps the default that it started with."""
    gaps: Literal["stop", "snapshot", "skip"] = "stop"
    """What to do when changes may be missing, because the slot was lost or the publication has changed."""
    accepted_gaps: tuple[str, ...] = ()
    """The ids of single gaps that are skipped. The error for a gap has its id."""
    heartbeat: timedelta = timedelta(seconds=10)
    """How often the source checks for changed tables, and advances the slot while the tables are idle."""
    chunk_rows: int = 5000
    """The most rows in one batch of a snapshot, which is also bounded in bytes."""
    slot: str | None = None
    """The replication slot; by default rafka_ and the pipeline's name."""
    publication: str | None = None
    """By default the slot's name."""
    failover: bool = False
    """Whether standbys may keep a copy of the slot, which needs PostgreSQL 17."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        check_range("chunk_rows", self.chunk_rows, 1, 100_000)
        if self.debezium is not None and self.format != "debezium":
            raise SettingError("debezium", 'it needs format = "debezium"')
        if not self.tables:
            raise SettingError("tables", "name at least one")
        if self.operations is not None and (
            not self.operations or (self.format == "outbox" and "insert" not in self.operations)
        ):
            raise SettingError("operations", "name at least one, and for an outbox insert")
        if self.slot is not None and not SLOT_NAME.fullmatch(self.slot):
            raise SettingError("slot", "its name has up to 63 lower-case letters, digits and '_'")

    @property
    def selection(self) -> TableSelection:
        return TableSelection(self.tables, self.exclude, "public", self.debezium)

    @property
    def adds_key_schemas(self) -> bool:
        return self.debezium is not None and self.debezium.key_schemas

    @property
    def reads_generated(self) -> bool:
        """Whether records have the generated columns. Those of Debezium and of an outbox have none by default."""
        return self.debezium is None and self.format != "outbox" if self.generated is None else self.generated

    @property
    def wanted(self) -> tuple[str, ...]:
        """The operations that become records."""
        return ("insert",) if self.format == "outbox" else self.operations or ("insert", "update", "delete")

    @property
    def deletes_gone_rows(self) -> bool:
        """Whether rows that have gone without a deletion in the log get tombstones."""
        return self.truncate != "skip" and "delete" in self.wanted

    def slot_of(self, pipeline: str) -> str:
        """Return the slot's name. Pipelines with different names get different slots."""
        name = f"rafka_{pipeline}"
        if not SLOT_NAME.fullmatch(name):
            name = (
                f"{re.sub(r'[.-]', '_', name.lower())[:54]}_{hashlib.sha256(name.encode()).hexdigest()[:8]}"
            )
        return self.slot or name
