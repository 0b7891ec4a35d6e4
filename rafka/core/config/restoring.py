"""The topic setting that closes a topic to other clients while `rafka restore --topic` fills it."""

import re
from typing import Final, NamedTuple

from rafka.core.config.setting import ConfigType, Setting
from rafka.core.types import Uuid

RESTORE_MARK: Final = "restore.in.progress"
RESTORE_CLIENT_ID: Final = "rafka-restore"
"""The only client that may use a closed topic. The id prevents accidents; it grants nothing that ACLs deny."""
FIRST_EPOCH_MAX: Final = 1 << 29
_FORM: Final = (
    r"topic=([0-9a-f]{32}) point=(\d{1,18}) erasures=(\d{1,9}) retention=(none|-1|\d{1,19}) "
    r"epoch=(\d{1,9}) history=((?:[0-9a-f]{32}){0,32})(?: failover=(\d{1,9}))?"
)


class RestoreMark(NamedTuple):
    """The value of RESTORE_MARK: what is being restored, so that an interrupted restore can be continued."""

    topic_id: Uuid
    """The id of the backed-up topic."""
    point_ms: int
    """The time of the restore point."""
    erasures: int
    """The number of erasures that the restore applies. With another number, it would write other records."""
    retention_ms: int | None = None
    """The retention time that the topic had before the restore suspended it; None until then."""
    first_epoch: int = 0
    """The topic's first leader epoch if its records keep their offsets and epochs, and 0 otherwise."""
    earlier_ids: tuple[Uuid, ...] = ()
    """The ids of the topics that the backed-up topic had continued (`metadata/topics/histories.py`)."""
    failover_epoch: int = 0
    """The first leader epoch after the backed-up topic's last failover, or 0."""

    @property
    def keeps_offsets(self) -> bool:
        """Whether each batch brings its own offsets and leader epoch, as the batches of a mirror do."""
        return self.first_epoch > 0

    @property
    def text(self) -> str:
        """The mark as the value of the setting."""
        retention = "none" if self.retention_ms is None else self.retention_ms
        failover = f" failover={self.failover_epoch}" if self.failover_epoch else ""
        return (
            f"topic={self.topic_id.hex()} point={self.point_ms} erasures={self.erasures} retention={retention} "
            f"epoch={self.first_epoch} history={b''.join(self.earlier_ids).hex()}{failover}"
        )


def restore_mark_in(text: str | None) -> RestoreMark | None:
    """Parse a value of RESTORE_MARK. Return None if it is missing, empty or malformed."""
    parts = re.fullmatch(_FORM, text, re.ASCII) if text else None
    if parts is None or int(parts[5]) > FIRST_EPOCH_MAX:
        return None
    topic_id, point_ms, erasures, retention, first_epoch, history, failover_epoch = parts.groups()
    return RestoreMark(
        Uuid(bytes.fromhex(topic_id)),
        int(point_ms),
        int(erasures),
        None if retention == "none" else int(retention),
        int(first_epoch),
        tuple(Uuid(bytes.fromhex(history[start : start + 32])) for start in range(0, len(history), 32)),
        int(failover_epoch or 0),
    )


def _wrong_with_mark(text: str) -> str | None:
    return "Only `rafka restore --topic` sets it" if text and restore_mark_in(text) is None else None


RESTORE_MARK_ROW: Final = Setting(
    RESTORE_MARK,
    ConfigType.STRING,
    "",
    "Set by `rafka restore --topic` while it fills the topic. Other clients get a retriable error until "
    "the setting is removed. Rafka only.",
    check=_wrong_with_mark,
)
