"""`rafka backup`: enable, disable and monitor the continuous backup, and list and verify the backups in a store.

A backup is a series of restore points, each of which is a state that the cluster can be restored to. A chain is a
full backup with the incremental restore points that follow it. A restore point has a cut for each partition, which
gives the range of offsets that it includes. An object store may hold the backups of several clusters, each
identified by its source id.
"""

import time
from contextlib import suppress
from typing import Final

import click

from rafka.admin.backup.point_search import advising_earlier_point
from rafka.admin.backup.reader import BackupReader, gap_notes, point_at
from rafka.cli.backup.folders import folders
from rafka.cli.backup.store import given_settings, with_store, with_time
from rafka.cli.broker.configs import ConfigTarget, alter
from rafka.cli.command import CommandGroup
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.retry import persist
from rafka.cli.network.scripts import run
from rafka.cli.options import Seconds, refuse_idle, with_broker, with_json
from rafka.cli.terminal.output import show_json, show_listing
from rafka.cli.terminal.progress import ProgressLine
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.cli.terminal.text import printable
from rafka.cli.timestamps import read_duration
from rafka.client.reports.storage.backup import backup_text, backup_warnings, describe_backup, is_late
from rafka.client.safety import refuse
from rafka.common.formats.timestamps import iso
from rafka.common.formats.units import counted, size_text
from rafka.core.api.describe_backup_response import DescribeBackupResponse
from rafka.core.backup.metadata import image_of
from rafka.core.backup.names import PointId
from rafka.core.backup.points import read_state
from rafka.core.backup.replay import plan_replay, replay
from rafka.core.backup.rows import Cut, LogKey
from rafka.core.backup.segments import read_pins
from rafka.core.config.remote import store
from rafka.core.config.resource_types import BROKER
from rafka.core.config.setting import entries
from rafka.core.errors import RafkaError
from rafka.core.record.batch import Batch
from rafka.core.script import Script

POLL_S: Final = 0.1
SEGMENT_BYTES: Final = 16 << 20
_ALL_BROKERS: Final = ConfigTarget(BROKER, "")


@click.group(
    cls=CommandGroup,
    examples=["rafka backup enable", "rafka backup status", "rafka backup list --store /mnt/store"],
)
def backup() -> None:
    """Back up a running cluster to an object store. `rafka restore` restores it."""


@backup.command(
    short_help="Enable the backup, or change its schedule.",
    examples=["rafka backup enable", "rafka backup enable --every 1m --keep 30d --full-every 7d"],
)
@click.option(
    "--every",
    callback=read_duration,
    metavar="DURATION",
    help="The interval between restore points. [initially: 10s]",
)
@click.option(
    "--keep",
    callback=read_duration,
    metavar="DURATION",
    help="How long restore points are kept. [initially: 7d]",
)
@click.option(
    "--full-every",
    callback=read_duration,
    metavar="DURATION",
    help="The interval between full backups. [initially: 1d]",
)
@click.option(
    "--segments/--no-segments",
    default=None,
    help="Store large topics so that `rafka restore --as-tiered` needs no download; new records are then "
    "uploaded up to twice. [initially: no]",
)
@click.option(
    "--topics",
    metavar="REGEX,…",
    help="Back up the records of only these topics. Others are restored without records. [initially: .*]",
)
@click.option(
    "--exclude-topics",
    metavar="REGEX,…",
    help="Leave out the records of these topics; '' leaves out none. [initially: none]",
)
@click.option(
    "--with-programs",
    is_flag=True,
    help="Add to --topics the positions, state and definitions of the programs that now write those topics.",
)
@click.option("--force", is_flag=True, help="Allow a choice of topics that leaves out what a program needs.")
@with_broker
def enable(  # noqa: PLR0913
    *,
    every: int | None,
    keep: int | None,
    full_every: int | None,
    segments: bool | None,
    topics: str | None,
    exclude_topics: str | None,
    with_programs: bool,
    force: bool,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Start backing up the cluster: a full backup first, and incremental backups from then on.

    Every node needs the same remote.storage.url, and the same backup.storage.url if the backup has a store of its own.
    """
    if with_programs and topics is None:
        raise click.UsageError("--with-programs needs --topics")
    times = {
        store.BACKUP_INTERVAL: every,
        store.BACKUP_RETENTION: keep,
        store.BACKUP_FULL_INTERVAL: full_every,
    }
    changes = {name: str(ms) for name, ms in times.items() if ms is not None}
    if segments is not None:
        changes[store.BACKUP_SEGMENT] = str(SEGMENT_BYTES if segments else 0)
    if topics is not None:
        if not entries(topics):
            raise click.BadParameter("name at least one topic, or give '.*' for all", param_hint="--topics")
        changes[store.BACKUP_INCLUDE] = topics
    if exclude_topics is not None:
        changes[store.BACKUP_EXCLUDE] = exclude_topics
    with BrokerConnection(bootstrap) as connection:
        if topics is not None or exclude_topics is not None:
            from rafka.cli.backup.choice import harm_of_choice, stored_choice, topics_with_programs

            stored = stored_choice(bootstrap) if with_programs or not force else {}
            if with_programs:
                changes[store.BACKUP_INCLUDE] = topics_with_programs(bootstrap, stored | changes)
            if not force:
                way_on = "Choose these topics too, with --topics and --with-programs, or add --force"
                refuse(harm_of_choice(bootstrap, stored | changes), way_on)
        alter(connection, _ALL_BROKERS, {store.BACKUP_ENABLE: "true", **changes})
    if as_json:
        show_json({"enabled": True})
    else:
        click.echo("the backup is on")


@backup.command(short_help="Stop the backup, and keep its restore points.", examples=["rafka backup disable"])
@with_broker
def disable(*, bootstrap: str, as_json: bool) -> None:
    """Stop the backup. Its restore points stay in the store, and do not expire until it is enabled again."""
    with BrokerConnection(bootstrap) as connection:
        alter(connection, _ALL_BROKERS, {store.BACKUP_ENABLE: None})
    if as_json:
        show_json({"enabled": False})
    else:
        click.echo("the backup is off; its restore points stay in the store")
        click.echo("they will lack later erasures: restore them with --erasures", err=True)


@backup.command(
    short_help="Show the age of the last restore point.",
    examples=["rafka backup status", "rafka backup status --wait 60"],
)
@click.option(
    "--wait",
    "wait_s",
    type=Seconds(),
    default=0,
    metavar="SECONDS",
    help="Wait this long for a restore point that includes every record acknowledged so far.",
)
@with_broker
@click.pass_context
def status(ctx: click.Context, *, wait_s: float, bootstrap: str, as_json: bool) -> None:
    """Show the age of the last restore point, and why the last attempt has failed.

    The exit code is 1 if the backup is off, has no restore point, is more than a minute late or lacks tiered
    records, or if a broker has the wrong store.
    """
    response = _awaited(bootstrap, wait_s) if wait_s else _described(bootstrap)
    if as_json:
        show_json(_as_data(response))
    else:
        click.echo(
            backup_text(response) if response.is_enabled else "the backup is off: run `rafka backup enable`"
        )
        for warning in backup_warnings(response):
            click.echo(warning)
        if response.is_enabled:
            from rafka.cli.backup.choice import harm_of_choice, stored_choice

            # Programs may have been added since the topics were chosen.
            with suppress(RafkaError):  # the user may not see the choice
                for harm in harm_of_choice(bootstrap, stored_choice(bootstrap)):
                    click.echo(printable(f"warning: {harm}"), err=True)
    is_current = response.is_enabled and response.point_ms >= 0 and not is_late(response)
    ctx.exit(0 if is_current and not response.store_problem and not response.gap_count else 1)


@backup.command(
    "list",
    short_help="List the backups in a store, or their restore points.",
    examples=[
        "rafka backup list --store /mnt/store",
        "rafka backup list --config server.properties --points",
    ],
)
@with_store
@click.option("--points", "lists_points", is_flag=True, help="List every restore point.")
@with_json
def list_(
    *,
    url: str | None,
    sources: tuple[str, ...],
    pairs: tuple[str, ...],
    source: str | None,
    lists_points: bool,
    as_json: bool,
) -> None:
    """List the backups in a store, each with its first and last restore point. It needs no running cluster."""
    reader = BackupReader(given_settings(url, sources, pairs))
    catalogues = reader.catalogues(source)
    if lists_points:
        points = [
            (iso(point.time_ms), catalogue.source, point.chain.number)
            for catalogue in catalogues
            for point in catalogue.points
        ]
        show_listing(["time", "source", "full_copy"], points, as_json=as_json)
        return
    rows = [
        (
            catalogue.source,
            reader.cluster_id(catalogue),
            len(catalogue.points),
            *(iso(catalogue.points[index].time_ms) for index in (0, -1)),
        )
        for catalogue in catalogues
    ]
    show_listing(["source", "cluster_id", "points", "first", "last"], rows, as_json=as_json)
    # A pin is an object by which a restored cluster marks that it still reads segments from this backup.
    for pin in (name for catalogue in catalogues for name in reader.run(read_pins(catalogue.source))):
        click.echo(
            f"a restored cluster still needs this backup; if that cluster is gone, delete {pin}", err=True
        )


backup.add_command(folders)


@backup.command(
    short_help="Download and check everything that a restore would need.",
    examples=[
        "rafka backup verify --store /mnt/store",
        "rafka backup verify --config server.properties --at 2d",
        "rafka backup verify --config server.properties --start",
    ],
)
@with_store
@with_time
@click.option(
    "--start",
    "starts",
    is_flag=True,
    help="Restore the point into a temporary directory, start a broker on loopback, read every partition and "
    "group, and report the time that this took.",
)
@click.option(
    "--work-dir",
    type=click.Path(exists=True, file_okay=False, writable=True),
    metavar="DIR",
    help="Where --start makes its temporary directory, which needs room for all records. [default: $TMPDIR]",
)
@with_json
@click.pass_context
def verify(  # noqa: PLR0913 – one parameter for each option
    ctx: click.Context,
    *,
    url: str | None,
    sources: tuple[str, ...],
    pairs: tuple[str, ...],
    source: str | None,
    at_ms: int | None,
    starts: bool,
    work_dir: str | None,
    as_json: bool,
) -> None:
    """Download a restore point and check every batch. It needs no running cluster, and only reads the store.

    The exit code is 1 if an object is missing or damaged, or if the broker of --start cannot serve the point.
    """
    if not starts:
        refuse_idle(ctx, ("work_dir",), "--start")
    settings = given_settings(url, sources, pairs)
    reader = BackupReader(settings)
    catalogue = reader.catalogue(source)
    point = point_at(catalogue, at_ms)
    with advising_earlier_point(reader, catalogue, point):
        state = reader.run(read_state(point))
        if starts:
            from rafka.admin.backup.trial import run_trial

            with exit_on_sigterm():
                trial = run_trial(settings, catalogue, point, work_dir, ProgressLine)
            size_bytes = trial.size_bytes
        else:
            trial, size_bytes = None, _check_batches(reader, point, state.cuts)
        gaps = gap_notes(reader, point, state.cuts, image_of(state.metadata))
    if gaps:
        raise RafkaError(f"the restore point of {iso(point.time_ms)} can be restored, but {'; '.join(gaps)}")
    if as_json:
        summary = {"time": iso(point.time_ms), "partitions": len(state.cuts), "bytes": size_bytes}
        show_json(summary | (trial.as_data() if trial else {}))
        return
    what = f"{counted(len(state.cuts), 'partition')}, {size_text(size_bytes)}"
    click.echo(f"the restore point of {iso(point.time_ms)} is whole: {what}")
    if trial:
        click.echo(trial.text())


def _check_batches(reader: BackupReader, point: PointId, cuts: list[Cut]) -> int:
    """Download and check the batches of a restore point, and return their size."""
    plan = reader.run(plan_replay(point, cuts))
    done_bytes = 0
    with ProgressLine("checked") as progress:

        def take(_key: LogKey, batches: list[Batch]) -> Script[None]:
            nonlocal done_bytes
            done_bytes += sum(len(view) for view, _ in batches)
            progress.tell(f"{size_text(done_bytes)} of {size_text(plan.size_bytes)}")
            yield from ()  # `replay` expects a generator, although this callback does no I/O

        reader.run(replay(plan, take))
    return done_bytes


def _described(bootstrap: str) -> DescribeBackupResponse:
    def ask() -> DescribeBackupResponse:
        with BrokerConnection(bootstrap) as connection:
            return run(connection, describe_backup)

    return persist(ask, lambda: None)


def _awaited(bootstrap: str, wait_s: float) -> DescribeBackupResponse:
    """Wait for a restore point that includes every record acknowledged so far.

    This takes two new points, since the contents of the first may have been fixed before the call.
    """
    deadline = time.monotonic() + wait_s
    response = _described(bootstrap)
    latest_ms = response.point_ms
    new_points = 0
    while response.is_enabled and new_points < 2:
        if time.monotonic() > deadline:
            raise RafkaError(
                f"the awaited restore point has not come within {wait_s:g} s; "
                + "; ".join([backup_text(response), *backup_warnings(response)])
            )
        time.sleep(POLL_S)
        response = _described(bootstrap)
        if response.point_ms > latest_ms:
            latest_ms = response.point_ms
            new_points += 1
    return response


def _as_data(response: DescribeBackupResponse) -> dict[str, object]:
    has_point = response.point_ms >= 0
    return {
        "enabled": response.is_enabled,
        "source": response.source,
        "coordinator": response.coordinator_id if response.is_enabled else None,
        "interval_ms": response.interval_ms,
        "last_point": iso(response.point_ms) if has_point else None,
        "age_ms": response.age_ms if has_point else None,
        "full_copy_bytes": response.full_copy_bytes if response.full_copy_bytes >= 0 else None,
        "problem": response.problem or None,
        "stored_bytes": response.stored_bytes if response.stored_bytes >= 0 else None,
        "pinned_bytes": response.pinned_bytes,
        "warnings": backup_warnings(response),
    }
