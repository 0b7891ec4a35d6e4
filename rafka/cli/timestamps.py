"""The options that take a time."""

import click

from rafka.formats.timestamps import moment_of


def read_moment(_ctx: click.Context, _param: click.Parameter, text: str | None) -> int | None:
    """Return ms since 1970 of an ISO 8601 time or an age. Raises a usage error."""
    try:
        return None if text is None else moment_of(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
