"""The file that a broker writes after a clean shutdown, with all logs on disk.

It is Kafka's `.kafka_cleanshutdown`, `{"version":0,"brokerEpoch":15}`, and is valid for one start. That start removes
it before changing anything, and registers with its epoch. The controller then knows that the broker has every record it
acknowledged, and keeps it as an eligible leader (KIP-966). A broker without the file may have lost records.

Kafka also takes the file to mean that the logs need no recovery, which holds because they are closed first.
Source: Kafka's `CleanShutdownFileHandler`.
"""

import json
from collections.abc import Iterable
from typing import Final

from rafka.core.effects import Sync, SyncDir, Unlink, Write
from rafka.core.events import Entry
from rafka.core.log.directory import ROOT, content, ensure
from rafka.core.log.formats.kafka_checkpoints import CLEAN_SHUTDOWN
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File

FILE: Final = File(CLEAN_SHUTDOWN)
BYTES_MAX: Final = 1024
NO_EPOCH: Final = -1


def write_clean_shutdown(broker_epoch: int) -> Script[None]:
    """Write the file durably. Raises StorageError."""
    text = json.dumps({"version": 0, "brokerEpoch": broker_epoch}, separators=(",", ":"))
    ensure((yield Write(FILE, 0, [text.encode()])))
    ensure((yield Sync(FILE, NO_ANSWER)))
    ensure((yield SyncDir(ROOT)))


def take_clean_shutdown(entries: Iterable[Entry]) -> Script[int]:
    """Remove the file durably and return its epoch; NO_EPOCH if it is missing or invalid.

    `entries` is the listing of the data directory. Raises StorageError.
    """
    marker = next((entry for entry in entries if entry.name == FILE), None)
    if marker is None:
        return NO_EPOCH
    text = yield from content(FILE, min(marker.size, BYTES_MAX))
    ensure((yield Unlink(FILE)))
    ensure((yield SyncDir(ROOT)))
    return epoch_in(text)


def epoch_in(text: bytes) -> int:
    """Parse the broker epoch; NO_EPOCH for content that is not in Kafka's format."""
    try:
        fields = json.loads(text)
    except ValueError:
        return NO_EPOCH
    epoch = fields.get("brokerEpoch") if isinstance(fields, dict) else None
    return epoch if type(epoch) is int and epoch >= 0 else NO_EPOCH
