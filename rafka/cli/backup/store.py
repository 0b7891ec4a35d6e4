"""The options with which commands name a backup and one of its restore points."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import click

from rafka.cli.options import read_pairs, with_settings
from rafka.cli.settings.sources import read_settings, with_config
from rafka.cli.timestamps import read_moment
from rafka.core.config.remote.store import BACKUP_STORE_URL, STORE_URL, backup_url_setting

F = TypeVar("F", bound=Callable[..., Any])


def with_store(command: F) -> F:
    """Give a command `--store`, `--config`, `--set` and `--source`."""
    url = click.option(
        "--store",
        "url",
        metavar="URL|DIR",
        help=f"The object store. [default: {BACKUP_STORE_URL}, or {STORE_URL}]",
    )
    source = click.option(
        "--source",
        metavar="ID",
        help="The backup to use, if the store has several; `rafka backup list` shows them.",
    )
    settings = with_settings("One broker setting, such as a key of the store; wins over --config.")
    return url(with_config(settings(source(command))))


def with_time(command: F) -> F:
    """Give a command `--at`, as `at_ms`."""
    return click.option(
        "--at",
        "at_ms",
        callback=read_moment,
        metavar="TIME",
        help="Take the last restore point up to this time, such as 2026-03-01T12:00:00Z or 15m. [default: the last]",
    )(command)


def given_settings(url: str | None, sources: tuple[str, ...], pairs: tuple[str, ...]) -> dict[str, str]:
    """Return the broker settings that the options give. Raises RafkaError."""
    return settings_and_store(url, sources, pairs)[0]


def settings_and_store(
    url: str | None, sources: tuple[str, ...], pairs: tuple[str, ...]
) -> tuple[dict[str, str], str | None]:
    """Return the broker settings that the options give, and the URL of the backup's store that they had before
    `--store` replaced it.
    """
    settings = read_settings(sources, read_pairs(pairs, "--set"), partial(click.echo, err=True))
    url_setting = backup_url_setting(settings)
    configured_url = settings.get(url_setting)
    if url is not None:
        settings[url_setting] = url if "://" in url else str(Path(url).absolute())
    if url_setting not in settings:
        raise click.UsageError(f"name the object store: give --store, or a --config that has {STORE_URL}")
    return settings, configured_url
