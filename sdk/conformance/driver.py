"""The kit's side of the driver's contract."""

import json
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from queue import Empty, SimpleQueue
from threading import Thread

from sdk.conformance.expectations import PATIENCE_S, Violation, require
from sdk.conformance.records import TOPIC, Json, Record, encoded

PATIENCE_MS = int(PATIENCE_S * 1000)


class Refusal(Violation):
    """The driver has replied with a failure where none was expected."""

    def __init__(self, op: str, reply: Json) -> None:
        super().__init__(f"{op} failed with {reply['error']}: {reply.get('message')}")
        self.code: str = reply["error"]
        self.records: list[Json] = reply.get("records") or []
        self.maybe_stored = bool(reply.get("maybe_stored"))


class Driver:
    """A driver's process. is_sound: false once it has ended, hung or written anything but a reply."""

    def __init__(self, command: Sequence[str]) -> None:
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)  # noqa: S603
        self._lines: SimpleQueue[bytes] = SimpleQueue()
        self._numbers = count(1)
        self._open: list[tuple[str, str]] = []
        self.is_sound = True
        Thread(target=self._listen, daemon=True).start()

    def call(self, op: str, **fields: object) -> Json:
        """Return the reply to a request without its fields that are None. Raises Refusal."""
        assert self._process.stdin is not None
        request = {"op": op} | {name: one for name, one in fields.items() if one is not None}
        self.is_sound = False
        try:
            self._process.stdin.write(json.dumps(request).encode() + b"\n")
            self._process.stdin.flush()
            line = self._lines.get(timeout=2 * PATIENCE_S)
        except BrokenPipeError:
            line = b""
        except Empty:
            raise Violation(f"the driver did not reply to {op} within {2 * PATIENCE_S:.0f} s") from None
        require(line, f"the driver ended instead of replying to {op}")
        reply = None
        with suppress(ValueError):
            reply = json.loads(line)
        if not isinstance(reply, dict):
            raise Violation(f"the driver's reply to {op} is no JSON object: {line[:200]!r}")
        self.is_sound = True
        if "error" in reply:
            raise Refusal(op, reply)
        return reply

    def connect(self, *servers: str, timeout: int = PATIENCE_MS, **options: object) -> "Client":
        return Client(self, self.open("client", "connect", servers=servers, timeout=timeout, **options))

    def open(self, kind: str, op: str, **fields: object) -> str:
        """Open a client or a reader, and return its name."""
        name = f"{kind}{next(self._numbers)}"
        self.call(op, **{kind: name}, **fields)
        self._open.append((kind, name))
        return name

    def close(self, kind: str, name: str) -> None:
        self._open.remove((kind, name))
        self.call("close", **{kind: name})

    def close_all(self) -> None:
        """Close what a check has left open. After its faults, that may fail."""
        while self._open and self.is_sound:
            with suppress(Refusal):
                self.close(*self._open[-1])

    def end(self) -> None:
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):
            self._process.stdin.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(PATIENCE_S if self.is_sound else 0)
        self._process.kill()
        self._process.wait()

    def _listen(self) -> None:
        assert self._process.stdout is not None
        with self._process.stdout as lines:
            for line in lines:
                self._lines.put(line)
        self._lines.put(b"")


class Client:
    """A client of the SDK, inside the driver."""

    def __init__(self, driver: Driver, name: str) -> None:
        self._driver = driver
        self._name = name

    def append(
        self, *batches: Sequence[Record], topic: str = TOPIC, partition: int | None = 0, **options: object
    ) -> list[Json]:
        """Return the result for each batch, failures too."""
        listed = [[record.as_json() for record in batch] for batch in batches]
        results: list[Json] = self._driver.call(
            "append", client=self._name, topic=topic, partition=partition, batches=listed, **options
        )["results"]
        require(len(results) == len(batches), f"{len(batches)} batches got {len(results)} results")
        return results

    def append_one(self, batch: Sequence[Record], topic: str = TOPIC, **options: object) -> Json:
        """Append a batch to partition 0. Raises Refusal."""
        (result,) = self.append(batch, topic=topic, partition=0, **options)
        if "error" in result:
            raise Refusal("append", result)
        return result

    def fetch(
        self, start: str = "0", limit: int = 1000, topic: str = TOPIC, partition: int = 0
    ) -> list[Json]:
        place = {"topic": topic, "partition": partition, "from": start}
        records: list[Json] = self._driver.call("fetch", client=self._name, limit=limit, **place)["records"]
        return records

    def search(
        self, start: int = 0, limit: int = 1000, topic: str = TOPIC, key: bytes | None = None, **times: int
    ) -> list[int]:
        """Return the offsets that are found in partition 0. times: `since` and `before`."""
        place = {"topic": topic, "partition": 0, "from": str(start)}
        reply = self._driver.call(
            "search", client=self._name, limit=limit, key=encoded(key), **place, **times
        )
        return list(map(int, reply["offsets"]))

    def subscribe(self, start: str = "0", topic: str = TOPIC, partition: int = 0) -> "Reader":
        place = {"topic": topic, "partition": partition, "from": start}
        return Reader(self._driver, self._driver.open("reader", "subscribe", client=self._name, **place))

    def join(self, group: str, topic: str = TOPIC, *, share: bool = False) -> "Reader":
        name = self._driver.open(
            "reader", "join", client=self._name, group=group, topics=[topic], share=share
        )
        return Reader(self._driver, name)


class Reader:
    """A subscription or a member of a group, inside the driver."""

    def __init__(self, driver: Driver, name: str) -> None:
        self._driver = driver
        self._name = name

    def take(self, count: int, wait: int = PATIENCE_MS) -> list[Json]:
        records: list[Json] = self._driver.call("take", reader=self._name, count=count, wait=wait)["records"]
        return records

    def store(self) -> None:
        self._driver.call("store", reader=self._name)

    def settle(self, action: str, *records: Json) -> None:
        self._driver.call("settle", reader=self._name, action=action, hashes=[one["hash"] for one in records])

    def close(self) -> None:
        self._driver.close("reader", self._name)
