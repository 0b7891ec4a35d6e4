"""Converts the positions that earlier releases have stored, as they are loaded.

A position without an identity needs no conversion: `positions.py` trusts it, and gives it one when it next advances.
"""

import json
from collections.abc import Mapping
from typing import Any, Final, Literal

from rafka.connect.positions import position_in, split_position
from rafka.connect.records import RecordOrigin, SourcePositions

_FULL_POSITION_HEADER: Final = "rafka.position"
DEFAULT_TRUNCATE: Final = "default_truncate"
"""The entry among a database source's positions that stores its default for the setting `truncate`."""


def full_position(record: RecordOrigin) -> Any:
    """Return the position in a record of a positions topic. Raises ValueError.

    Releases 0.3.0 to 0.5.0 stored it in a header if 0.1.0 could not read it. The value then has only a part of it.
    """
    return json.loads(dict(record.headers).get(_FULL_POSITION_HEADER) or record.value or b"")


def default_truncate(positions: SourcePositions) -> Literal["delete", "skip"]:
    """Return the default for `truncate` of a database source with these positions. The source stores it with them.

    A pipeline from before 0.3.0 has positions without that entry, and has never deleted rows. It must not begin to:
    its topics may be the only copy of dropped partitions.
    """
    return "delete" if not positions or positions.get(DEFAULT_TRUNCATE) == "delete" else "skip"


def postgres_catalogue(catalogue: Mapping[str, Any] | None, wal: Mapping[str, Any]) -> dict[str, Any]:
    """Return a PostgreSQL source's description of its tables, given the positions "catalogue" and "wal".

    Release 0.1.0 stored only the tables' oids, together with the position in the log.
    """
    if catalogue:
        return dict(catalogue)
    oids = wal.get("tables")
    return {"tables": {label: {"oid": oid} for label, oid in oids.items()}} if oids else {}


def unfiltered_transactions(progress: Mapping[str, Any]) -> list[str]:
    """Return the GTIDs of the unfinished MySQL transactions whose stored counts include rolled-back changes.

    Release 0.2.0 counted those of every transaction, and stored no such list.
    """
    return list(progress.get("unfiltered", progress.get("partial", ())))


def jetstream_position(stored: Any) -> Any:
    """Return a JetStream position with its identity, which is the time of a message, and with "seen".

    Release 0.1.0 stored that time together with the sequence number.
    """
    identity, progress = split_position(stored)
    if progress is None:
        return None
    sequence = progress["sequence"]
    time = progress["time"] if identity is None else identity
    began = {"began": progress["began"]} if "began" in progress else {}
    return position_in(time, {"sequence": sequence, "seen": progress.get("seen", sequence), **began})


def checkpoint_epoch(checkpoint: Mapping[str, Any]) -> int:
    """Return the leader epoch in a checkpoint of the mirror connector, or -1 if it is missing or out of date.

    Release 0.2.0 advanced `next` without `epoch`, which is why `epoch` repeats the offset that it belongs to.
    """
    offset, leader_epoch = checkpoint.get("epoch", (-1, -1))
    return int(leader_epoch) if offset == checkpoint["next"] else -1


def start_history(start: Any, history: Any) -> dict[str, Any]:
    """Return the history id and the leader epochs that belong to a start of `start = "latest"`, or unknown ones.

    Release 0.2.0 stored and changed a start without them, which is why their entry repeats the start.
    """
    if isinstance(history, dict) and history.get("start") == start:
        return history
    return {"history": None, "epochs": [-1] * len(split_position(start)[1])}
