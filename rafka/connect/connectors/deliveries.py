"""The base of the sources that listen on a port and receive data from senders: webhooks and MLLP.

A "delivery" is one request or message of a sender. Its connection's thread queues it and waits; the worker's thread
polls the queue and commits a batch; only then is the sender answered. A sender that got no answer sends the
delivery again, so the names of recent deliveries are remembered, and a repeat is stored only once.
"""

import errno
import socket
import ssl
import threading
import time
from collections import OrderedDict
from typing import TypeVar

import attrs

from rafka.common.formats.address import split_address
from rafka.common.hosting.listener import ThreadedListener
from rafka.connect.batches import SourceBatch
from rafka.connect.connector import ConnectorContext, SourceConnector
from rafka.connect.errors import FatalError, RetriableError, SettingError, UnexplainedError
from rafka.connect.positions import position_in, split_position
from rafka.connect.records import ConnectRecord, SourcePositions

COMMIT_S = 30.0
"""How long a sender's thread waits for the commit of its delivery."""
BATCH_BYTES = 16 << 20
BATCH_RECORDS = 10_000
GATHER_S_MAX = 0.02
"""The longest time that a batch waits for more senders. It never waits longer than the last commit took.

Senders that were just answered usually send again at once, and waiting lets them share one commit.
"""
ListenerT = TypeVar("ListenerT", bound=ThreadedListener)


def listened_host(listen: str) -> str:
    """Return the host of the setting `listen`. Raises SettingError."""
    try:
        return split_address(listen)[0]
    except ValueError:
        raise SettingError("listen", 'expected host:port, such as "127.0.0.1:8090"') from None


@attrs.define(eq=False)
class InboundDelivery:
    """The records of one request or message, waiting to be committed."""

    records: list[ConnectRecord]
    size_bytes: int
    name: str | None = None
    """Identifies the delivery, and is the same for a repeat; None if repeats cannot be recognised."""
    content: str | None = None
    """A digest of the content, which a true repeat must also have; None if the content is not compared."""
    problem: str = ""
    """Why the records are dead letters; "" if they are not."""
    is_stored: bool = False
    """Set once the delivery is committed, or has been recognised as a repeat."""
    is_misnamed: bool = False
    """Set if an earlier delivery had the same name but a different content."""


class ListeningSource(SourceConnector):
    """A source that receives deliveries from senders, and answers each one after its commit.

    Its positions are the names of recent deliveries, each with its content digest and a running number. A
    subclass's settings derive from TlsFiles, and have `listen` (the address) and `remember` (how many names are
    kept).
    """

    def __init__(self, settings: object, context: ConnectorContext) -> None:
        super().__init__(settings, context)
        lock = threading.Lock()
        self._arrived, self._stored = threading.Condition(lock), threading.Condition(lock)
        self._waiting: list[InboundDelivery] = []
        self._senders = 0
        """How many deliveries the next batch waits for: those that the last commit answered, plus those queued
        then.
        """
        self._polled_at = self._gather_until = 0.0
        self._recent = OrderedDict[str, str | None]()
        """The content digests of the remembered deliveries, by name, the oldest first."""
        self._count = 0
        """The running number of the latest remembered delivery. It restores the order of `_recent` after a restart."""
        self._is_closed = False
        self._listener: ThreadedListener | None = None

    @classmethod
    def record_names(cls, _settings: object) -> list[str]:
        return [""]

    def check(self) -> None:
        self._tls()
        host = listened_host(self.settings.listen)
        try:  # the port itself may be taken by the running pipeline
            socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET).close()
        except OSError as error:
            raise FatalError(f"cannot listen on {host}: {error.strerror}") from error

    def listen(self, kind: type[ListenerT], positions: SourcePositions) -> ListenerT:
        """Restore the remembered deliveries, and return a listener that is closed together with the source."""
        remembered = {name: split_position(stored) for name, stored in positions.items()}
        self._recent.update(
            (name, remembered[name][0]) for name in sorted(remembered, key=lambda name: remembered[name][1])
        )
        self._count = max((number for _, number in remembered.values()), default=0)
        tls = self._tls()
        try:
            self._listener = listener = kind(split_address(self.settings.listen), tls, is_ipv6_only=True)
        except OSError as error:
            failure = RetriableError if error.errno == errno.EADDRINUSE else UnexplainedError
            raise failure(f"cannot listen on {self.settings.listen}: {error.strerror}") from error
        return listener

    def _tls(self) -> ssl.SSLContext | None:
        return None if self.settings.cert_file is None else self.settings.server_context(self.context.log)

    def deliver(self, delivery: InboundDelivery) -> None:
        """Queue a delivery, and block until it is committed. This is called from a connection's thread.

        If `is_stored` is still false on return, the delivery may or may not have been stored.
        """
        with self._stored:
            self._waiting.append(delivery)
            # Wake the worker for the first delivery, and again when all the senders that it waits for have arrived.
            if len(self._waiting) in (1, self._senders):
                self._arrived.notify()
            self._stored.wait_for(lambda: delivery.is_stored or self._is_closed, COMMIT_S)
            if not delivery.is_stored and delivery in self._waiting:
                self._waiting.remove(delivery)

    def poll(self, timeout_s: float) -> SourceBatch | None:
        batch, size_bytes = SourceBatch(), 0
        with self._arrived:
            if self._arrived.wait_for(lambda: self._waiting, timeout_s):
                gather_s = self._gather_until - time.monotonic()
                self._arrived.wait_for(lambda: len(self._waiting) >= self._senders, gather_s)
            self._polled_at = time.monotonic()
            while self._waiting and size_bytes < BATCH_BYTES and len(batch.records) < BATCH_RECORDS:
                batch.receipts.append(delivery := self._waiting.pop(0))
                if delivery.name is not None and delivery.name in self._recent:
                    # A repeat adds no records. It is in `receipts`, so its sender is answered after this batch.
                    earlier_content = self._recent[delivery.name]
                    delivery.is_misnamed = (
                        None not in (earlier_content, delivery.content)
                        and earlier_content != delivery.content
                    )
                    continue
                size_bytes += delivery.size_bytes
                if delivery.problem:
                    batch.rejected += [(record, delivery.problem) for record in delivery.records]
                else:
                    batch.records += delivery.records
                    self._remember(delivery, batch)
        return batch if batch.receipts else None

    def _remember(self, delivery: InboundDelivery, batch: SourceBatch) -> None:
        if delivery.name is not None:
            self._count += 1
            self._recent[delivery.name] = delivery.content
            batch.positions[delivery.name] = position_in(delivery.content, self._count)
        while len(self._recent) > self.settings.remember:
            oldest, _ = self._recent.popitem(last=False)
            batch.positions[oldest] = None

    def forget(self, name: str, batch: SourceBatch) -> None:
        """Forget a delivery of this batch, so that it is not taken for a repeat if it is sent again."""
        self._recent.pop(name, None)
        batch.positions[name] = None

    def acknowledge(self, batch: SourceBatch) -> None:
        with self._stored:
            now = time.monotonic()
            self._senders = len(batch.receipts) + len(self._waiting)
            self._gather_until = now + min(now - self._polled_at, GATHER_S_MAX)
            for delivery in batch.receipts:
                delivery.is_stored = True
            self._stored.notify_all()

    def close(self) -> None:
        with self._stored:
            self._is_closed = True
            self._stored.notify_all()
        if self._listener is not None:
            self._listener.close()
