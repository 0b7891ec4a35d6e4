"""The loggers, their levels, and the logger that each note belongs to.

A note is a line that the core wants logged; it has a name, a level and fields. Levels have Kafka's names (KIP-412).
"""

from typing import Final

from rafka.core.config.setting import entries

ROOT: Final = "root"
REQUEST_LOGGER: Final = "rafka.request"
LEVEL_CHANGED: Final = "log level changed"
"""The note that tells the log output of a change. Its fields are `logger` and `to`."""
INHERITED: Final = "inherited"
SEVERITIES: Final = {"TRACE": 0, "DEBUG": 10, "INFO": 20, "WARN": 30, "ERROR": 40, "FATAL": 50}
NOTE_LEVELS: Final = {"debug": "DEBUG", "info": "INFO", "warning": "WARN", "error": "ERROR"}
NOTE_PREFIXES: Final = {
    "rafka.cluster": ("broker", "controll", "cut off", "fenced", "let in", "no controller", "not cut off"),
    "rafka.groups": ("group ", "member ", "offsets "),
    "rafka.network": ("accepting", "connection", "no room", "peer", "protocol violation", "slice"),
    "rafka.quorum": ("another directory", "decision", "election", "quorum", "snapshot"),
    "rafka.replication": ("in-sync", "lead", "log begins anew", "log cut", "log not cut", "replica"),
    REQUEST_LOGGER: ("request completed", "request failed"),
    "rafka.security": (
        "access",
        "audit",
        "authentication",
        "certificate",
        "issuer",
        "login",
        "tenant",
        "TLS",
    ),
    "rafka.storage": (
        "checkpoint",
        "corrupt",
        "disk hangs",
        "disk works",
        "index",
        "log ",
        "records deleted",
        "the disk",
        "torn tail",
    ),
    "rafka.topics": ("setting changed", "topic "),
}
"""The beginnings of the names of each logger's notes. The first match counts; other notes belong to the root."""
LOGGERS: Final = (ROOT, *NOTE_PREFIXES)


def logger_of(note_name: str) -> str:
    """Return the logger of a note."""
    return next(
        (logger for logger, prefixes in NOTE_PREFIXES.items() if note_name.startswith(prefixes)), ROOT
    )


def wrong_with_level(logger: str, level: str | None) -> str | None:
    """Return the error in a logger's name or level, or None."""
    if logger not in LOGGERS:
        return f"there is no logger {logger[:100]!r}; the loggers are {', '.join(LOGGERS)}"
    if level not in SEVERITIES:
        return f"the level of {logger} must be one of {', '.join(SEVERITIES)}"
    return None


def level_pairs(text: str) -> list[tuple[str, str]]:
    """Split a list of `logger=level`."""
    parts = (entry.partition("=") for entry in entries(text))
    return [(logger.strip(), level.strip().upper()) for logger, _, level in parts]


class LoggerLevels:
    """The current level of each logger. A logger without a level of its own has the root's.

    The initial levels come from `text`, a validated list of `logger=level`.
    """

    def __init__(self, text: str) -> None:
        self._levels = {ROOT: "INFO", REQUEST_LOGGER: "WARN", **dict(level_pairs(text))}

    def of(self, logger: str) -> str:
        """Return the level in effect."""
        return self._levels.get(logger, self._levels[ROOT])

    def change(self, logger: str, level: str) -> None:
        """Set a level, or remove it with INHERITED."""
        if level == INHERITED:
            self._levels.pop(logger, None)
        else:
            self._levels[logger] = level

    def shows(self, logger: str, note_level: str) -> bool:
        """Return whether a logger writes notes of a level."""
        return SEVERITIES[NOTE_LEVELS.get(note_level, "ERROR")] >= SEVERITIES[self.of(logger)]
