"""Reads the erasures that a restore must apply although the backup does not contain them.

An erasure is a request of `rafka erase` to remove records from a topic. Those made after the backup ended come from
files written by `rafka erase --export`, or from the running cluster.
"""

import json
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import click

from rafka.cli.network.admin import admin_of
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import explained_errors, perform
from rafka.client.erasure import list_erasures
from rafka.client.errors import NotThere
from rafka.core.backup.erasures import SavedErasures
from rafka.core.config.security.erasures import erasure_in
from rafka.core.errors import RafkaError
from rafka.core.metadata.image import TopicImage
from rafka.core.metadata.topics.erasures import EPOCH_MAX
from rafka.core.types import Uuid

with_erasures = click.option(
    "--erasures",
    "saved",
    multiple=True,
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    callback=lambda _ctx, _param, files: [_parsed(*read_list(file)) for file in files],
    help="Also apply this list of `rafka erase --export`, to its topic and its forks. Repeatable.",
)


def read_list(file: Path) -> tuple[Uuid, list[str]]:
    """Return the topic id and the erasures of an exported list. Raises RafkaError."""
    try:
        saved = json.loads(file.read_bytes())
        topic_id, erasures = bytes.fromhex(saved["topic_id"]), saved["erasures"]
        if not isinstance(erasures, list) or not all(map(_is_erasure, erasures)):
            raise ValueError("an entry is malformed")  # noqa: TRY301
    except OSError as error:
        raise RafkaError(f"{file}: {error.strerror}") from error
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise RafkaError(f"{file} is not the output of `rafka erase --export`: {error}") from error
    return Uuid(topic_id), erasures


def _is_erasure(text: str) -> bool:
    return (erasure := erasure_in(text)) is not None and erasure.epoch <= EPOCH_MAX


def _parsed(topic_id: Uuid, texts: list[str]) -> SavedErasures:
    return SavedErasures(topic_id, list(filter(None, map(erasure_in, texts))))


def live_erasures(bootstrap: str, topics: Iterable[TopicImage]) -> list[SavedErasures]:
    """Return the erasures of those restored topics that still exist, with the same id, in a running cluster."""
    erasures = []
    with explained_errors(), admin_of(bootstrap) as admin:
        for topic in topics:
            try:
                with suppress(NotThere):
                    if admin.describe_topic(topic.name).topic_id == topic.topic_id:
                        with ConnectionPool(bootstrap, [topic.name]) as cluster:
                            erasures.append(_parsed(*perform(cluster, list_erasures, topic.name)))
            except RafkaError as error:
                click.echo(
                    f"erasures of {topic.name} that the backup lacks are not applied: {error}", err=True
                )
    return erasures
