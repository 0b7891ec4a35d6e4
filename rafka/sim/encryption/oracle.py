"""Watches every write of every broker, in a run whose topics are all encrypted.

EN1  No batch with records is written to a topic's log in plain, not even to a temporary file.
EN2  No salt, and so no AES key and nonce, encrypts two different messages.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from rafka.core.config.security.encryption import KEY_BYTES
from rafka.core.effects import Write
from rafka.core.errors import CorruptRecord
from rafka.core.log.compaction.swap import CLEANED
from rafka.core.log.formats.journal import FRAME, entries_in
from rafka.core.machine import Entropy
from rafka.core.record.batch import CRC_STARTS, ENCRYPTED, check, split
from rafka.core.record.encryption import DecryptionError, Keyring
from rafka.core.types import Now
from rafka.sim.oracles.journals import is_journal_file
from rafka.sim.oracles.ledger import Violation
from rafka.sim.world.broker import CheckedBroker
from rafka.sim.world.process import Boot

ENCRYPTION_KEYS: Final = {name: name.encode() * KEY_BYTES for name in "abc"}
_FINGERPRINT_AND_SALT: Final = slice(63, 87)
"""The bytes of an encrypted batch that hold its key's fingerprint and its salt."""
_IN_RECORDS: Final = b"producer-"
"""Text that occurs in the values of the simulated producers, and so reveals records in plain."""


class EncryptionOracle:
    """Checks the writes of all brokers. `count` is called with an invariant's code each time that it is checked."""

    def __init__(self, count: Callable[[str], None]) -> None:
        self._count = count
        self._messages: dict[bytes, bytes] = {}
        """The encrypted bytes of each batch, by its key fingerprint and salt."""

    def watching(self, boot: Boot) -> Boot:
        """Return a boot function whose brokers report their writes."""

        def watched(entropy: Entropy, now: Now) -> CheckedBroker:
            broker = boot(entropy, now)
            assert isinstance(broker, CheckedBroker)
            broker.on_write = self._written
            return broker

        return watched

    def _written(self, write: Write) -> None:
        data = b"".join(write.buffers)
        if is_journal_file(write.file):
            for segment, _, batches in entries_in(memoryview(data)[FRAME.size :]):
                self._check(segment, bytes(batches))
        else:
            self._check(write.file, data)

    def _check(self, file: str, data: bytes) -> None:
        if file.startswith("__") or not (data and file.endswith((".log", CLEANED))):
            return
        for batch, header in split(memoryview(data)):
            if header.is_control or not header.count:
                continue
            where, message = f"offset {header.base_offset} of {file}", bytes(batch[CRC_STARTS:])
            if header.codec != ENCRYPTED or _IN_RECORDS in message:
                raise Violation("EN1", f"{where} is written in plain")
            if self._messages.setdefault(bytes(batch[_FINGERPRINT_AND_SALT]), message) != message:
                raise Violation("EN2", f"{where} has the salt of another batch")
            self._count("EN1")
            self._count("EN2")


def decrypted_segment(data: bytes) -> bytes:
    """Return the batches of a segment in plain, up to the first damaged one."""
    keyring, rest, plain = Keyring(ENCRYPTION_KEYS), memoryview(data), bytearray()
    with suppress(CorruptRecord, DecryptionError):
        while rest:
            header = check(rest)
            plain += keyring.decrypt((rest[: header.size_bytes], header))[0]
            rest = rest[header.size_bytes :]
    return bytes(plain)
