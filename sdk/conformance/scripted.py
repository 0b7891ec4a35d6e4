"""A broker that plays a script.

An SDK is free in its tags, its quoting, its connections and its small talk. So the broker itself answers the
commands that change nothing, and a script names only those that matter, by their meaning.
"""

import socket
import time
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from io import BufferedIOBase, BufferedReader
from itertools import count
from threading import Condition, Lock, Thread
from typing import Final

from sdk.conformance.expectations import PATIENCE_S, Violation, require
from sdk.conformance.listener import Listener, cut
from sdk.conformance.records import TOPIC, Record, string
from sdk.conformance.wire import InflatingStream, Item, parse_command, read_frame, text_of

CREDIT_MAX: Final = 16_384
PARTITIONS: Final = 2
QUIET_S: Final = 0.02
"""The silence that ends a burst of commands. A slower SDK makes smaller bursts, and no check fails for that."""
_OF_A_PARTITION: Final = ("APPEND", "FETCH", "IDLE", "STORE", "POSITION", "HEAD", "PROVE", "CONSIST")


class Peer:
    """A connection of the SDK. credit: what its IDLEs may still send; standing: by tag."""

    def __init__(self, broker: "ScriptedBroker", connection: socket.socket) -> None:
        self.broker = broker
        self.credit = 0
        self.selected = ""
        self.standing: dict[str, Command] = {}
        self.is_cut = False
        self.has_left = False
        self.is_logged_in = not broker.mechanisms
        self.sasl_lines: list[bytes] | None = None
        self.deflater: zlib._Compress | None = None
        self._connection = connection
        self._sending = Lock()

    def send(self, content: bytes) -> None:
        """Send bytes, unless the connection has ended."""
        with self._sending, suppress(OSError):
            if self.deflater:
                content = self.deflater.compress(content) + self.deflater.flush(zlib.Z_SYNC_FLUSH)
            if not self.broker.dribbles:
                self._connection.sendall(content)
                return
            for index in range(len(content)):
                self._connection.sendall(content[index : index + 1])
                if content[index] in b"\r\n{}\\" or index % 32 == 0:
                    time.sleep(0.0003)  # invites the SDK to read just here

    def cut(self) -> None:
        self.is_cut = True
        cut(self._connection)


class Command:
    """A command of the SDK, and the means to answer it. A partition that was selected is among the items."""

    def __init__(self, peer: Peer, frame: bytes) -> None:
        self.peer = peer
        self.tag, self.name, self.items = parse_command(frame)
        if self.name in _OF_A_PARTITION and peer.selected and "/" not in text_of(self.items[:1]):
            self.items.insert(0, peer.selected)
        self.words = [text_of(item) for item in self.items]
        self.is_complete = False

    def __str__(self) -> str:
        return " ".join([self.name, *self.words])[:300]

    def option(self, name: str, length: int = 1) -> list[str] | None:
        """Return the items after a keyword; None if it is absent."""
        keywords: list[Item] = [item.upper() if isinstance(item, str) else None for item in self.items]
        return self.words[keywords.index(name) + 1 :][:length] if name in keywords else None

    def line(self, content: str | bytes) -> bytes:
        """Return a data line with this command's tag."""
        return b"* %b %b\r\n" % (self.tag.encode(), content.encode() if isinstance(content, str) else content)

    def data(self, *contents: str | bytes) -> None:
        self.peer.send(b"".join(map(self.line, contents)))

    def complete(self, completion: str = "OK") -> None:
        self.is_complete = True
        self.peer.standing.pop(self.tag, None)
        self.peer.send(f"{self.tag} {completion}\r\n".encode())

    def push(self, contents: Iterable[Record | str | bytes]) -> None:
        """Send the data lines of an IDLE as the credit allows, until it ends."""
        peer = self.peer
        for content in contents:
            line = self.line(content.as_line() if isinstance(content, Record) else content)
            peer.broker.wait(lambda: peer.credit > 0 or peer.has_left or self.is_complete, "credit")
            if peer.has_left or self.is_complete:
                return
            with peer.broker.changed:
                peer.credit -= 1 + len(line) // 1024
            peer.send(line)

    def challenge(self, base64: bytes) -> bytes:
        """Send a challenge of SASL, and return the client's line; b"*" if it has left."""
        peer, lines = self.peer, list[bytes]()
        peer.sasl_lines = lines
        peer.send(b"+ %b\r\n" % base64)
        peer.broker.wait(lambda: lines or peer.has_left, "an answer to the challenge")
        return lines[0] if lines else b"*"


Script = Callable[["ScriptedBroker"], None]


class ScriptedBroker:
    """Runs a script in a thread. Once that has ended, commands that need it get `NO [CANNOT]`.

    mechanisms: those of SASL; dribbles: sends byte by byte; keys: the JSON for KEYS;
    compression: the completion of COMPRESS, which is offered if there is one; heard: the names of all commands.
    """

    def __init__(
        self,
        script: Script,
        *,
        mechanisms: Sequence[str] = (),
        dribbles: bool = False,
        keys: bytes = b"",
        compression: str = "",
    ) -> None:
        self.mechanisms = mechanisms
        self.dribbles = dribbles
        self.heard: list[str] = []
        self.violation: Violation | None = None
        self.changed = Condition()
        self._keys = keys
        self._compression = compression
        self._waiting: list[Command] = []
        self._producers = count(2**53 + 1)
        self._is_playing = True
        self._is_ending = False
        self._is_closed = False
        self._listener = Listener(self._serve)
        self.address = self._listener.address
        self.referral = f"NO [REFERRAL {self._listener.port} 127.0.0.1 {self._listener.port}] not here"
        self._thread = Thread(target=self._play, args=(script,), daemon=True)
        self._thread.start()

    # ---- for scripts -------------------------------------------------------------------------------

    def expect(self, beginning: str) -> Command:
        """Wait for the next command of a name, and require that its first items are the words after the name."""
        name, *words = beginning.split()
        self.wait(lambda: self._named(name), f"`{beginning}`")
        with self.changed:
            command = self._named(name)[0]
            self._waiting.remove(command)
        if command.words[: len(words)] != words:
            raise Violation(f"the broker expected `{beginning}`, and got `{command}`")
        return command

    def bursts(self, *names: str, quiet_s: float = QUIET_S) -> Iterator[list[Command]]:
        """Yield the commands of these names that come without waiting for an answer, until the check ends."""
        while True:
            with self.changed:
                self.changed.wait_for(lambda: self._named(*names) or self._is_ending)
                if self._is_ending:
                    return
                while quiet_s and self.changed.wait(quiet_s) and len(self._waiting) < 20:
                    pass
                burst = self._named(*names)
                self._waiting = [command for command in self._waiting if command not in burst]
            if burst:
                yield burst

    def commands(self, *names: str) -> Iterator[Command]:
        """Yield the commands of these names, until the check ends."""
        return (command for burst in self.bursts(*names, quiet_s=0) for command in burst)

    def wait(self, condition: Callable[[], object], subject: str) -> None:
        """Wait until the SDK has brought a condition about. Raises Violation."""
        with self.changed:
            self.changed.wait_for(lambda: condition() or self._is_closed, PATIENCE_S)
            if not condition():
                others = "".join(f"; it got `{command}`" for command in self._waiting[:1])
                raise Violation(f"the broker waited in vain for {subject}{others}")

    # ---- for the kit -------------------------------------------------------------------------------

    def finish(self) -> None:
        """Wait for the end of the script. Raises Violation."""
        with self.changed:
            self._is_ending = True
            self.changed.notify_all()
        self._thread.join(2 * PATIENCE_S)
        require(not self._thread.is_alive(), "the SDK does not read what the broker sends")
        if self.violation:
            raise self.violation

    def close(self) -> None:
        with self.changed:
            self._is_ending = self._is_closed = True
            self.changed.notify_all()
        self._listener.close()

    def _named(self, *names: str) -> list[Command]:
        return [one for one in self._waiting if one.name in names and not one.peer.is_cut]

    def _play(self, script: Script) -> None:
        try:
            script(self)
        except Violation as violation:
            self._give_up(violation)
        except (LookupError, ValueError) as error:
            self._give_up(Violation(f"the broker could not read a command: {error!r}"))
        with self.changed:
            self._is_playing = False
            left, self._waiting = self._waiting, []
        for command in left:
            command.complete("NO [CANNOT] the script has ended")

    def _give_up(self, violation: Violation) -> None:
        self.violation = self.violation or violation
        self._is_playing = False
        self._listener.cut_all()

    def _serve(self, connection: socket.socket) -> None:
        peer = Peer(self, connection)
        offered = "".join(f" AUTH={mechanism}" for mechanism in self.mechanisms)
        offered += " COMPRESS=DEFLATE" if self._compression else ""
        peer.send(f"* OK [CAPABILITY X-FUTURE RAFKA1{offered}] a scripted broker is ready\r\n".encode())
        try:
            with connection.makefile("rb") as plain:
                stream: BufferedIOBase = plain
                while frame := read_frame(stream, lambda: peer.send(b"+ go on\r\n")):
                    self._receive(peer, frame)
                    if peer.deflater and stream is plain:
                        stream = BufferedReader(InflatingStream(plain))
                    with self.changed:
                        self.changed.notify_all()
        except Violation as violation:
            self._give_up(violation)
        finally:
            with self.changed:
                peer.has_left = True
                self.changed.notify_all()

    def _receive(self, peer: Peer, frame: bytes) -> None:
        if peer.sasl_lines is not None:
            lines, peer.sasl_lines = peer.sasl_lines, None
            lines.append(frame.rstrip())
            return
        command = Command(peer, frame)
        self.heard.append(command.name)
        is_allowed = peer.is_logged_in or command.name in (
            "CAPABILITY",
            "NOOP",
            "ID",
            "AUTHENTICATE",
            "LOGOUT",
        )
        if not is_allowed:
            command.complete("NO [LOGIN] log in first")
            return
        if command.name in ("IDLE", "JOIN") or (
            command.name == "LIST" and command.option("FOLLOW") is not None
        ):
            peer.standing[command.tag] = command
        if amount := command.words if command.name == "CREDIT" else command.option("CREDIT"):
            with self.changed:
                peer.credit = min(CREDIT_MAX, peer.credit + int(amount[0]))
        if self._answer_small_talk(command):
            return
        with self.changed:
            if self._is_playing:
                self._waiting.append(command)
                return
        command.complete("NO [CANNOT] the script has ended")

    def _answer_small_talk(self, command: Command) -> bool:
        peer, port, completion = command.peer, self._listener.port, "OK"
        match command.name:
            case "NOOP" | "ID" | "CREDIT":
                pass
            case "CAPABILITY":
                command.data(" ".join(["CAPABILITY RAFKA1", *(f"AUTH={one}" for one in self.mechanisms)]))
            case "LOGOUT":
                peer.send(b"* BYE logged out\r\n")
            case "SELECT":
                peer.selected, completion = command.words[0], "OK [START 0 END 0]"
            case "PRODUCER":
                completion = f"OK [PRODUCER {next(self._producers)} 0]"
            case "LIST":
                topic = f"TOPIC {TOPIC} {'A' * 22} ({' '.join([str(port)] * PARTITIONS)})"
                command.data("RESET", f"BROKER {port} 127.0.0.1 {port}", topic, "VERSION 1")
            case "KEYS" if self._keys:
                command.data(b"KEYS " + string(self._keys))
            case "COMPRESS" if self._compression:
                completion = self._compression
            case "DONE":
                for tag, standing in list(peer.standing.items()):
                    if command.words in ([], [tag]):
                        standing.complete()
            case _:
                return False
        if command.tag and command.tag not in peer.standing:
            command.complete(completion)
        if command.name == "LOGOUT":
            peer.cut()
        elif command.name == "COMPRESS" and completion == "OK":
            peer.deflater = zlib.compressobj(wbits=-zlib.MAX_WBITS)
        return True
