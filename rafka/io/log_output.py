"""Writes the broker's log to standard error, as text or JSON. Each `Note` (a log entry) becomes one line.

Text: `2026-03-01T12:00:00.123Z info  partition opened topic=orders partition=0`. A value with a space or a quote is
written as a JSON string, so a line can always be parsed.

JSON: one object with `time`, `level`, `name` and the note's own fields. A field with one of those three names gets
a trailing underscore.

Logging never blocks the broker. A closed stream is ignored. For a slow reader up to `HELD_BYTES_MAX` are buffered;
further lines are dropped, and a note says how many.
"""

import atexit
import json
import os
import select
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import TextIO

from rafka.core.config.loggers import LEVEL_CHANGED, NOTE_LEVELS, ROOT, LoggerLevels, logger_of
from rafka.core.effects import Note
from rafka.core.errors import ConfigError

HELD_BYTES_MAX = 1 << 20
ATOM_BYTES = 4096
"""Bytes that a writable pipe accepts without blocking (PIPE_BUF on Linux; a page)."""

RECENT_LINES: deque[str] = deque(maxlen=300)
"""The process's latest log lines, until the web console takes them."""
LAST_LINES: deque[str] = deque(maxlen=300)
"""The same lines, which stay for `rafka bundle`."""
RECENT_LINE_CHARS = 1000

LogOutput = Callable[[Note], None]
"""Writes a note; never raises and never blocks."""


def open_log_output(
    level: str = "info",
    form: str = "text",
    stream: TextIO | None = None,
    wall_ns: Callable[[], int] = time.time_ns,
    loggers: str = "",
) -> LogOutput:
    """Create a log writer for notes of `level` and above. A LEVEL_CHANGED note changes the levels later.

    `form` is "text" or "json". `stream` defaults to standard error, and `wall_ns` is the clock for the timestamps.
    `loggers` is the value of the setting logger.levels, which overrides `level`.

    Raises ConfigError for an unknown level or form.
    """
    if level not in NOTE_LEVELS:
        raise ConfigError("log.level", level, "no such level", "debug, info, warning or error")
    if form not in ("text", "json"):
        raise ConfigError("log.format", form, "no such format", "text or json")
    levels = LoggerLevels(f"{ROOT}={NOTE_LEVELS[level]},{loggers}".rstrip(","))
    line = _json_line if form == "json" else _text_line
    write = _writer(stream if stream is not None else sys.stderr, lambda note: line(note, _stamp(wall_ns())))

    def take(note: Note) -> None:
        if note.name == LEVEL_CHANGED:
            levels.change(str(note.fields["logger"]), str(note.fields["to"]))
        if note.name == LEVEL_CHANGED or levels.shows(logger_of(note.name), note.level):
            write(text := line(note, _stamp(wall_ns())))
            keep_recent(text)

    return take


def keep_recent(line: str) -> None:
    """Add a line to RECENT_LINES and LAST_LINES."""
    kept = line[:RECENT_LINE_CHARS].rstrip()
    RECENT_LINES.append(kept)
    LAST_LINES.append(kept)


def _writer(stream: TextIO, line: Callable[[Note], str]) -> Callable[[str], None]:
    try:
        if hasattr(select, "poll"):
            return NonblockingWriter(stream.fileno(), line).write
    except (OSError, ValueError, AttributeError):  # an in-memory or GUI stream has no descriptor
        pass

    def write(text: str) -> None:
        try:
            stream.write(text)
            stream.flush()
        except (OSError, ValueError):  # the stream is closed
            return

    return write


class NonblockingWriter:
    """Writes text to a descriptor whose reader may be slow or gone. `line` formats the note about dropped lines.

    Text is written at once while the descriptor is writable. Otherwise it is buffered, and a thread blocks instead of
    the caller until the buffer is empty.
    """

    def __init__(self, fd: int, line: Callable[[Note], str]) -> None:
        self._fd = fd
        self._line = line
        self._poll = select.poll()
        self._poll.register(fd, select.POLLOUT)
        self._lock = threading.Lock()
        self._held: deque[memoryview] = deque()
        self._held_bytes = 0
        self._dropped = 0
        self._is_waiting = False
        """Whether the writer thread is running."""
        self._thread: threading.Thread | None = None
        """The most recent writer thread."""

    def write(self, text: str) -> None:
        """Write, buffer or drop a line; never blocks."""
        data = memoryview(text.encode("utf-8", "backslashreplace"))
        with self._lock:
            if not self._is_waiting and not self._held:
                data = self._write(data, timeout_ms=0)
                if not data:
                    return
            elif self._held_bytes + len(data) > HELD_BYTES_MAX:
                self._dropped += 1
                return
            self._held.append(data)
            self._held_bytes += len(data)
            if not self._is_waiting:
                self._start_thread()

    def _start_thread(self) -> None:
        """Start the writer thread. If the process has too many threads, the next line retries."""
        thread = threading.Thread(target=self._write_held, name="log output", daemon=True)
        try:
            thread.start()
        except RuntimeError:
            return
        self._is_waiting = True
        if self._thread is None:
            atexit.register(self._flush_at_exit)
        self._thread = thread

    def _flush_at_exit(self) -> None:
        """Give a slow reader time to receive the last lines."""
        assert self._thread is not None
        self._thread.join(0.5)

    def _write(self, data: memoryview, timeout_ms: int | None) -> memoryview:
        """Write until the descriptor stays unwritable for `timeout_ms`; return the rest."""
        try:
            while data:
                if not self._poll.poll(timeout_ms):
                    return data
                data = data[os.write(self._fd, data[:ATOM_BYTES]) :]
        except OSError:  # closed, or the disk is full: drop the text
            return data[:0]
        return data

    def _write_held(self) -> None:
        while True:
            with self._lock:
                if not self._held and self._dropped:
                    note = Note("warning", "notes dropped", {"count": self._dropped})
                    self._held.append(memoryview(self._line(note).encode()))
                    self._dropped = 0
                if not self._held:
                    self._held_bytes = 0
                    self._is_waiting = False
                    return
                data = self._held.popleft()
                self._held_bytes = max(0, self._held_bytes - len(data))
            self._write(data, timeout_ms=None)


def text_line(note: Note, wall_ns: int) -> str:
    """Return a note as the text format writes it."""
    return _text_line(note, _stamp(wall_ns))


def _stamp(wall_ns: int) -> str:
    seconds, rest = divmod(wall_ns, 1_000_000_000)
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)) + f".{rest // 1_000_000:03d}Z"


def _text_line(note: Note, stamp: str) -> str:
    fields = "".join(f" {key}={_plain(value)}" for key, value in note.fields.items())
    return f"{stamp} {note.level:7} {note.name}{fields}\n"


def _json_line(note: Note, stamp: str) -> str:
    line: dict[str, object] = {"time": stamp, "level": note.level, "name": note.name}
    for key, field in note.fields.items():
        line[key + "_" if key in line else key] = field
    text = json.dumps(line, default=str, ensure_ascii=False)
    if not text.isprintable():  # some readers end a line at U+0085 or U+2028, which JSON leaves as they are
        text = json.dumps(line, default=str)
    return text + "\n"


def _plain(field: object) -> str:
    text = str(field)
    if text and text.isprintable() and not any(mark in text for mark in ' "='):
        return text
    return json.dumps(text, ensure_ascii=not text.isprintable())
