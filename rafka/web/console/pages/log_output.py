"""The console's page that shows the last lines of a broker's log output."""

import json
import re
from contextlib import suppress
from typing import NamedTuple

from starlette.responses import Response

from rafka.core.security.acl.model import AclOperation
from rafka.web.console.page import PageRequest
from rafka.web.console.permissions import need_cluster_right

LEVELS = ("debug", "info", "warning", "error")
LINE = re.compile(
    r"\[?(\d{4}-[\d-]+[T ][\d:.,]+)(Z?)\]? +(debug|info|warn|error)(?:ing)? +(.*)", re.IGNORECASE
)
"""A log line of Rafka or of Apache Kafka. The groups are the time, a "Z" for UTC, the level and the text."""


class LogLine(NamedTuple):
    """One parsed line of a broker's log output."""

    time: str
    level: str
    text: str
    is_utc: bool = False
    """Whether the time ends in Z, as Rafka's does. Otherwise its zone is unknown."""


async def listing(page: PageRequest) -> Response:
    """Show the lines from a level up, newest first."""
    await need_cluster_right(page, AclOperation.DESCRIBE_CONFIGS)
    hidden = LEVELS[: LEVELS.index(page.choice("level", LEVELS))]
    lines = map(_parsed, reversed(page.settings.log_lines() if page.settings.log_lines else ()))
    shown = page.listed((line for line in lines if line.level not in hidden), lambda line: line.text, 200)
    return page.render("log.html", lines=shown, levels=LEVELS)


def _one_line(field: object) -> str:
    """Return a field of a JSON line as text, with escapes if it has line breaks or other control characters."""
    text = str(field)
    return text if text.isprintable() else json.dumps(text)


def _parsed(line: str) -> LogLine:
    """Parse a log line in text or JSON format. Any other line is returned without a time and a level."""
    if line.startswith("{"):
        with suppress(ValueError, KeyError, RecursionError):
            fields = json.loads(line)
            head = [str(fields.pop(name)) for name in ("time", "level", "name")]
            line = " ".join(head + [f"{name}={_one_line(value)}" for name, value in fields.items()])
    match = LINE.fullmatch(line)
    if match is None:
        return LogLine("", "", line)
    return LogLine(
        match[1].replace("T", " "), match[3].lower().replace("warn", "warning"), match[4], bool(match[2])
    )
