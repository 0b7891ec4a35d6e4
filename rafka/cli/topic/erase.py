"""`rafka erase`: remove the records of some keys from every copy of a topic, and report the progress of each copy.

An erasure is one stored request to remove records, which the brokers then carry out. A copy is any place where the
cluster keeps the topic's records, such as a replica or the object store. The lineage, the graph of what reads and
writes each topic, shows where else the records have gone.
"""

import binascii
import os
import time
from base64 import b64decode
from pathlib import Path

import click

from rafka.cli.backup.erasures import read_list
from rafka.cli.command import Command
from rafka.cli.lineage import known_lineage, warn_of_failed_lookups
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import perform
from rafka.cli.options import suggested, with_broker
from rafka.cli.terminal.output import json_of, show_json, show_rows
from rafka.cli.terminal.text import printable
from rafka.client.erasure import (
    ErasedCopy,
    adopt_erasures,
    erase_keys,
    erasure_status,
    keys_found,
    list_erasures,
)
from rafka.client.reports.lineage.graph import LineageGraph
from rafka.formats.timestamps import duration_ms

PENDING = 3
"""The exit code while a copy may still have the records."""
POLL_S_MAX = 1.0


def _read_wait(_ctx: click.Context, _param: click.Parameter, text: str | None) -> int | None:
    ms = None if text is None else duration_ms(text)
    if text is not None and ms is None:
        raise click.BadParameter(f"{text!r} is not a duration such as 0s, 90s or 15m")
    return None if ms is None else round(ms)


@click.command(
    cls=Command,
    short_help="Remove a key's records from every copy of a topic.",
    examples=[
        "rafka erase visits --key p-17",
        "rafka erase visits --status",
        "rafka erase visits --export > visits.erasures",
        "rafka erase visits --import visits.erasures",
    ],
)
@click.argument("topic", shell_complete=suggested("topics"))
@click.option("-k", "--key", "keys", multiple=True, help="Erase the records with this key. Repeatable.")
@click.option("--base64", "is_base64", is_flag=True, help="Decode the keys from base64.")
@click.option("--status", "is_status", is_flag=True, help="Only report the progress of the topic's erasures.")
@click.option(
    "--export", "is_export", is_flag=True, help="Print the list of erasures, to keep beside backups."
)
@click.option(
    "--import",
    "saved",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Apply an exported list: after a restore, or at a mirror.",
)
@click.option(
    "--wait",
    "wait_ms",
    metavar="DURATION",
    callback=_read_wait,
    help="How long to wait for pending copies.  [default: 60s; 0s with --status]",
)
@with_broker
def erase(  # noqa: PLR0913 – one parameter for each option
    *,
    topic: str,
    keys: tuple[str, ...],
    is_base64: bool,
    is_status: bool,
    is_export: bool,
    saved: Path | None,
    wait_ms: int | None,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Remove the records with a given key from all partitions of TOPIC. This cannot be undone.

    Offsets do not change, and records that are written later with the key are kept. A key that matches no record is
    reported on standard error. The brokers continue erasing if the command ends. The exit code is 0 if every copy is
    done, and 3 while one is pending. The command also lists the known topics, outside systems and groups that got
    records from TOPIC, because the erasure does not reach them.
    """
    chosen_modes = [bool(keys), is_status, is_export, saved is not None]
    if chosen_modes.count(True) != 1:
        raise click.UsageError("give exactly one of --key, --status, --export and --import")
    wanted = [_decoded(key) if is_base64 else os.fsencode(key) for key in keys]
    listed = None if saved is None else read_list(saved)
    if wait_ms is None:
        wait_ms = 0 if is_status else 60_000
    with ConnectionPool(bootstrap, [topic]) as cluster:
        if is_export:
            topic_id, erasures = perform(cluster, list_erasures, topic)
            click.echo(json_of({"topic": topic, "topic_id": topic_id.hex(), "erasures": erasures}))
            return
        count = 0
        accepted = None
        if listed is not None:
            count = perform(cluster, adopt_erasures, topic, *listed)
        elif wanted:
            accepted = perform(cluster, erase_keys, topic, wanted)
            count = accepted.count
        count, copies = _await_copies(cluster, topic, count, wait_ms)
        matches = {} if accepted is None else perform(cluster, keys_found, accepted)
    verdicts = [(text, matches[key]) for text, key in zip(keys, wanted, strict=True)]
    graph = known_lineage(bootstrap) if count else LineageGraph()
    _report(topic, count, copies, verdicts, graph, as_json=as_json)


def _decoded(key: str) -> bytes:
    try:
        return b64decode(key, validate=True)
    except (binascii.Error, ValueError) as error:
        raise click.UsageError(f"a key is not base64: {error}") from error


def _await_copies(
    cluster: ConnectionPool, topic: str, count: int, wait_ms: int
) -> tuple[int, list[ErasedCopy]]:
    """Wait until no copy is pending for the topic's first `count` erasures, or the time is up.

    Return the number of erasures that the status covers, and the state of each copy.
    """
    deadline = time.monotonic() + wait_ms / 1000
    pause_s = 0.05
    while True:
        count, copies = perform(cluster, erasure_status, topic, count)
        if not any(copy.pending for copy in copies) or time.monotonic() >= deadline:
            return count, copies
        time.sleep(max(0, min(pause_s, deadline - time.monotonic())))
        pause_s = min(1.5 * pause_s, POLL_S_MAX)


def _report(
    topic: str,
    count: int,
    copies: list[ErasedCopy],
    keys: list[tuple[str, bool | None]],
    graph: LineageGraph,
    *,
    as_json: bool,
) -> None:
    """Print the state of each copy, and exit with PENDING unless all are done.

    `keys` has each key of the command, with whether a record had it, or None if that is not known.
    """
    rows = [
        {"copy": copy.name, "state": "pending" if copy.pending else "done", "why": copy.pending or None}
        for copy in copies
    ]
    pending = sum(bool(copy.pending) for copy in copies)
    derived = graph.derived_copies(topic)
    if as_json:
        found_field = {"found": [is_found for _, is_found in keys]} if keys else {}
        unreached = [{"kind": copy.kind, "name": copy.name, "through": part.title} for copy, part in derived]
        report = {"topic": topic, "erasures": count, "done": not pending, "copies": rows, **found_field}
        optional = {"not_reached": unreached, "unchecked": graph.gaps}
        show_json(report | {name: content for name, content in optional.items() if content})
    elif not rows:
        click.echo(f"{topic} has no erasures")
    else:
        show_rows(rows, rare=["why"])
    for key, is_found in keys:
        if is_found is None:
            why = "the search has not ended" if pending else "a leader epoch has changed meanwhile"
            click.echo(f"it is not known whether a record of {topic} had the key {key!r}: {why}", err=True)
        elif not is_found:
            advice = "check its spelling, and use --base64 for a key that is not plain text"
            click.echo(f"no record of {topic} had the key {key!r}: {advice}", err=True)
    if not as_json:
        # Scripts recognise the warning about a missing key at the start of standard error, so this list follows it.
        if derived:
            click.echo(f"the erasure does not reach these copies of records from {topic}:", err=True)
        for copy, part in derived:
            line = (
                f"whatever {part.title} has stored"
                if copy is part
                else f"{copy.title}, written by {part.title}"
            )
            click.echo(f"  {printable(line)}", err=True)
        warn_of_failed_lookups(graph)
    if pending:
        later = f"`rafka erase {topic} --status` reports them later"
        click.echo(f"{pending} of {len(copies)} copies are pending: {later}", err=True)
        raise click.exceptions.Exit(PENDING)
