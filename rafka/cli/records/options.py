"""Option parsing that `produce` and `consume` share."""

import os
import re
from collections.abc import Mapping

import click

ESCAPE = re.compile(rb"\\(x[0-9a-fA-F]{2}|[tnr0\\])")
ESCAPED = {b"t": b"\t", b"n": b"\n", b"r": b"\r", b"0": b"\0", b"\\": b"\\"}


def unescape(text: str) -> bytes:
    r"""Return the bytes of an argument with \t, \n, \r, \0, \\ and \xNN replaced. Other backslashes stay."""
    return ESCAPE.sub(
        lambda match: ESCAPED.get(match[1]) or bytes([int(match[1][1:], 16)]), os.fsencode(text)
    )


def at_most_one(options: Mapping[str, object]) -> None:
    """Raise a usage error if two of these options were given. None and False mean not given."""
    given = [name for name, value in options.items() if value is not None and value is not False]
    if len(given) > 1:
        raise click.UsageError(f"{given[0]} and {given[1]} cannot be used together")
