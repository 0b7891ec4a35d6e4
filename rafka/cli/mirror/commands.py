"""`rafka mirror`: manage mirrors, which are sets of read-only topics that follow another cluster.

The followed cluster is the source. The cluster of `--bootstrap`, whose brokers do the copying, is the target. A
partition's cut is the offset at which it stopped following the source. Each change of a mirror raises its revision,
and `synced_revision` is the last one with which the brokers have read the source's settings and group offsets.

The logic is in procedures: generators that yield a request for one of the two clusters (`at`) or a pause
(`Patience`). `MirrorClusters.run` carries them out.
"""

import time
from collections.abc import Iterable

import click

from rafka.admin.mirrors import failover as moves
from rafka.admin.mirrors import omissions, rewind
from rafka.admin.mirrors.consistent import (
    fail_over_consistently,
    fail_over_with_groups,
    may_lack_results,
    need_safe_offsets,
    needs_point,
)
from rafka.admin.mirrors.findings import FOLLOWS
from rafka.admin.mirrors.inventory import ItemKind
from rafka.admin.mirrors.procedure import MirrorProcedure, MirrorSide, Patience, at, status_of
from rafka.admin.mirrors.promotion import PromotionChoices, check_promotion, promote_mirror, run_checks
from rafka.admin.mirrors.rejoin import rejoin as undo_failover
from rafka.admin.mirrors.verify import PartitionComparison
from rafka.admin.mirrors.verify import verify as compare
from rafka.cli.lazy import LazyGroup
from rafka.cli.mirror.check import (
    findings_after,
    findings_json,
    findings_of_reversal,
    move_findings,
    point_finding,
    show_findings,
    warn_of_findings,
    warn_of_uncopied_kinds,
)
from rafka.cli.mirror.failover_report import (
    consistent_report,
    drill_report,
    lag_report,
    moved_groups_report,
    plain_report,
)
from rafka.cli.mirror.output import (
    show_mirror,
    show_mirrors,
    show_rejoined,
    show_rewound,
    show_stopped,
    warn,
    warn_of_lost_settings,
)
from rafka.cli.mirror.programs import programs_at, programs_json, show_programs
from rafka.cli.mirror.source import (
    OtherCluster,
    clusters_of,
    find_source,
    source_settings,
    with_source,
)
from rafka.cli.options import F, Seconds, read_pairs, with_broker
from rafka.cli.terminal.output import show_json, show_listing
from rafka.cli.terminal.text import printable
from rafka.client.mirror_status import MirrorStatus, alter_mirror, describe_mirrors
from rafka.client.offsets import TopicPartition
from rafka.common.formats.units import counted, without_unit
from rafka.core.config.remote.mirror import (
    COPIED_USERS,
    COPIES_ACLS,
    COPIES_MIRRORED,
    COPIES_QUOTAS,
    LOGIN_SETTINGS,
    RATE,
    SERVERS,
    SOURCE_CLUSTER,
    TOPIC_PREFIX,
)
from rafka.core.config.setting import entries
from rafka.core.errors import RafkaError
from rafka.core.metadata.mirrors.model import (
    PAUSED,
    SCHEMAS_LEFT_OUT,
    UNREVERSED,
    MirrorAction,
    recopy_refusal,
)
from rafka.core.regex.pattern import Pattern
from rafka.core.shape import evolve
from rafka.net.compression import Compression

FIRST_ROUND_POLLS = 200
"""The most times that `create` and `alter` poll for the brokers' first contact with the source."""

with_name = click.argument("name")
with_topics = click.option(
    "--topic",
    "topics",
    multiple=True,
    metavar="TOPIC",
    help="Only this topic, by its name in the local cluster. Repeatable.",
)
with_timeout = click.option(
    "--timeout", type=Seconds(), default=120, show_default=True, metavar="SECONDS", help="How long to wait."
)
with_dry_run = click.option(
    "--dry-run", is_flag=True, help="Change nothing, and show what would follow, stay behind or be repeated."
)


def with_mirror_settings(command: F) -> F:
    """Give a command `--rate`, and `--set KEY=VALUE` as `pairs`."""
    rate = click.option(
        "--rate", metavar="SIZE", help="The maximum bytes per second, such as 20MiB; 0 for no limit."
    )
    pairs = click.option(
        "--set", "pairs", multiple=True, metavar="KEY=VALUE", help="A mirror's setting. Repeatable."
    )
    return rate(pairs(command))


def _settings(rate: str | None, pairs: Iterable[str]) -> dict[str, str | None]:
    settings: dict[str, str | None] = dict(read_pairs(pairs, "--set"))
    for name in settings.keys() & {SERVERS, *LOGIN_SETTINGS}:
        raise click.UsageError(f"{name} comes from --from, --from-profile or --from-config")
    if rate is not None:
        settings[RATE] = without_unit(rate)
    return settings


def _change(
    name: str,
    action: MirrorAction,
    settings: dict[str, str | None] | None = None,
    *,
    awaits_source: bool = False,
) -> MirrorProcedure[MirrorStatus]:
    """Alter a mirror, and return its status afterwards.

    With `awaits_source`, wait a while until the brokers have contacted the source with the new settings, so that the
    status shows any problem.
    """
    revision = yield from at(MirrorSide.TARGET, alter_mirror, name, action, settings)
    status = yield from status_of(name, revision=revision)
    for _ in range(FIRST_ROUND_POLLS if awaits_source and status.state == "mirroring" else 0):
        if status.synced_revision >= revision or status.own_problems:
            break
        yield Patience("the brokers are asking the source")
        status = yield from status_of(name, revision=revision)
    return status


def _create(name: str, settings: dict[str, str | None]) -> MirrorProcedure[MirrorStatus]:
    """Create a mirror. One of the same name is replaced if the source has never accepted its login."""
    for existing in (yield from at(MirrorSide.TARGET, describe_mirrors, name)):
        if _is_login_refused(existing) and not existing.topics and SOURCE_CLUSTER not in existing.settings:
            yield from at(MirrorSide.TARGET, alter_mirror, name, MirrorAction.DELETE)
    return (yield from _change(name, MirrorAction.CREATE, settings, awaits_source=True))


def _is_login_refused(status: MirrorStatus) -> bool:
    return any("login refused" in problem for problem in status.own_problems)


def _need_login(status: MirrorStatus) -> None:
    """Raise RafkaError if the source refuses the mirror's login, which unlike an outage does not pass by itself."""
    if _is_login_refused(status):
        raise RafkaError(
            f"the source refuses the login, so the mirror {status.name} copies nothing: "
            "repeat the command with the right credentials"
        )


def _report(status: MirrorStatus, verb: str, *, as_json: bool) -> None:
    if as_json:
        show_mirror(status, as_json=True)
        return
    click.echo(f"{verb} mirror {status.name}: {counted(len(status.topics), 'topic')}")
    warn(status.own_problems)


def _unmatched(status: MirrorStatus) -> list[str]:
    """Return a warning for each topic pattern that matches no topic, once the brokers have asked the source."""
    if status.synced_revision < status.revision or status.own_problems:
        return []
    names = [topic.name.removeprefix(status.settings.get(TOPIC_PREFIX, "")) for topic in status.topics]
    return [
        f"{pattern} selects no topic yet. It must match a whole name; the source hides topics that the mirror's user "
        "may not describe; topics that came from this cluster need `rafka mirror reverse`; and with a prefix, "
        f"those that the source mirrors itself need {COPIES_MIRRORED}=true"
        for pattern in entries(status.settings.get("topics.include", ".*"))
        if not any(map(Pattern(pattern).fullmatch, names))
    ]


def _left_behind(offsets: range) -> str:
    return f"only the source has the offsets {offsets.start} to {offsets.stop - 1}, after the cut"


@click.group(
    cls=LazyGroup,
    elsewhere={"rehearse": "rafka.cli.mirror.rehearse:rehearse"},
    examples=["rafka mirror create east --from east-1:9092", "rafka mirror promote east"],
)
def mirror() -> None:
    """Manage mirrors: read-only topics that follow another Rafka or Apache Kafka cluster, with the same offsets."""


@mirror.command(
    short_help="Start mirroring another cluster.",
    examples=[
        "rafka mirror create east --from east-1:9092",
        "rafka mirror create east --from east-1:9092 --topic 'orders.*' --prefix east. --rate 20MiB",
    ],
)
@with_name
@with_source
@click.option(
    "--topic", "topics", multiple=True, metavar="REGEX", help="Topics to mirror; by default all. Repeatable."
)
@click.option("--prefix", metavar="TEXT", help="Add this prefix to each topic's name.")
@click.option("--acls", is_flag=True, help="Copy the ACLs of topics, groups and transactional ids.")
@click.option(
    "--users", multiple=True, metavar="REGEX", help="Copy these SCRAM users of a Rafka source. Repeatable."
)
@click.option("--quotas", is_flag=True, help="Copy the quotas.")
@with_mirror_settings
@with_broker
def create(  # noqa: PLR0913 – options
    *,
    name: str,
    source: OtherCluster,
    topics: tuple[str, ...],
    prefix: str | None,
    acls: bool,
    users: tuple[str, ...],
    quotas: bool,
    rate: str | None,
    pairs: tuple[str, ...],
    bootstrap: str,
    as_json: bool,
) -> None:
    """Create the mirror NAME. The brokers copy the source's topics, their settings and the offsets of its groups.

    The brokers store the credentials for the source in their metadata. That user needs the permissions Read and
    DescribeConfigs on topics, and Describe on groups.
    """
    from_options = {
        "topics.include": ",".join(topics),
        TOPIC_PREFIX: prefix,
        COPIES_ACLS: "true" if acls else None,
        COPIED_USERS: ",".join(users),
        COPIES_QUOTAS: "true" if quotas else None,
    }
    settings = (
        source_settings(source)
        | {key: text for key, text in from_options.items() if text}
        | _settings(rate, pairs)
    )
    with clusters_of(bootstrap) as clusters:
        status = clusters.run(_create(name, settings))
    _report(status, "created", as_json=as_json)
    warn([*_unmatched(status), *(notice for notice in status.own_notices if notice == SCHEMAS_LEFT_OUT)])
    _need_login(status)


@mirror.command(
    short_help="Change a mirror's settings or credentials.", examples=["rafka mirror alter east --rate 50MiB"]
)
@with_name
@with_source
@with_mirror_settings
@click.option("--delete", "deleted", multiple=True, metavar="KEY", help="Reset a setting. Repeatable.")
@with_broker
def alter(
    *,
    name: str,
    source: OtherCluster,
    rate: str | None,
    pairs: tuple[str, ...],
    deleted: tuple[str, ...],
    bootstrap: str,
    as_json: bool,
) -> None:
    """Change the settings of the mirror NAME. The options for the other cluster replace all its credentials."""
    settings = dict.fromkeys(deleted) | _settings(rate, pairs)
    with clusters_of(bootstrap) as clusters:
        if source.is_given:
            servers = source.servers or clusters.run(status_of(name)).settings.get(SERVERS, "")
            settings |= source_settings(source._replace(servers=servers))
        if not settings:
            raise click.UsageError("nothing to change: give --set, --delete, --rate or new credentials")
        status = clusters.run(_change(name, MirrorAction.ALTER, settings, awaits_source=True))
    _report(status, "altered", as_json=as_json)
    warn(_unmatched(status) if "topics.include" in settings else ())
    if source.is_given:
        _need_login(status)


@mirror.command("list", short_help="List the mirrors, with their lag.", examples=["rafka mirror list"])
@with_broker
def list_(*, bootstrap: str, as_json: bool) -> None:
    """List the mirrors. The lag is shown in offsets, and in seconds since the slowest partition last caught up."""
    with clusters_of(bootstrap) as clusters:
        mirrors = clusters.run(at(MirrorSide.TARGET, describe_mirrors))
    show_mirrors([status for status in mirrors if status.revision >= 0], as_json=as_json)


@mirror.command(
    short_help="Show a mirror's partitions and problems.", examples=["rafka mirror describe east"]
)
@with_name
@with_broker
def describe(*, name: str, bootstrap: str, as_json: bool) -> None:
    """Show the settings of the mirror NAME, the lag of each partition, and any problems that stop the copying."""
    with clusters_of(bootstrap) as clusters:
        show_mirror(clusters.run(status_of(name)), as_json=as_json)


@mirror.command(
    short_help="Show what a move would take along.",
    examples=["rafka mirror check east", "rafka mirror check east --from-profile prod --json"],
)
@with_name
@with_topics
@with_source
@click.option("--strict", is_flag=True, help="Exit with 1 unless everything follows.")
@with_broker
def check(
    *, name: str, topics: tuple[str, ...], source: OtherCluster, strict: bool, bootstrap: str, as_json: bool
) -> None:
    """Compare both clusters of the mirror NAME, and say what a promotion would take along, leave behind or repeat.

    The command checks topics and their settings, groups and their settings, users, ACLs, quotas, tenants, schemas,
    pipelines and views. If the source cannot be read, it reports what this cluster knows. Nothing is changed.
    """
    with clusters_of(bootstrap, source) as clusters:
        status = clusters.run(status_of(name))
        findings = move_findings(clusters, status, topics, waits=True)
    show_findings(name, findings, as_json=as_json)
    if status.point_problem:  # this is no finding, because a promotion needs no point
        warn([f"the mirror gets no new consistent point for `failover --consistent`: {status.point_problem}"])
    if strict and (count := sum(finding.outcome is not FOLLOWS for finding in findings)):
        raise RafkaError(f"{counted(count, 'finding')} without the outcome 'follows'")


@mirror.command(short_help="Stop copying for a while.", examples=["rafka mirror pause east"])
@with_name
@with_broker
def pause(*, name: str, bootstrap: str, as_json: bool) -> None:
    """Pause the mirror NAME. Its topics stay read-only."""
    with clusters_of(bootstrap) as clusters:
        _report(clusters.run(_change(name, MirrorAction.PAUSE)), "paused", as_json=as_json)


@mirror.command(
    short_help="Resume copying.", examples=["rafka mirror resume east", "rafka mirror resume east --truncate"]
)
@with_name
@click.option("--truncate", is_flag=True, help="Save and then truncate the records that the source has lost.")
@with_timeout
@with_broker
def resume(*, name: str, truncate: bool, timeout: float, bootstrap: str, as_json: bool) -> None:
    """Resume the mirror NAME, and clear its reports of records that it has missed."""
    with clusters_of(bootstrap) as clusters:
        before = clusters.run(status_of(name))
        status = clusters.run(_change(name, MirrorAction.RESUME, awaits_source=truncate))
        warn(f"cleared: {notice}" for notice in before.notices if notice not in before.own_notices)
        if truncate:
            show_rewound(name, clusters.run(rewind.truncate(name, Compression()), timeout), as_json=as_json)
            return
    _report(status, "resumed", as_json=as_json)


@mirror.command(
    short_help="Delete a mirror.",
    examples=["rafka mirror delete east", "rafka mirror delete east --with-topics"],
)
@with_name
@click.option(
    "--with-topics", "has_topics", is_flag=True, help="Also delete the topics that are still mirrored."
)
@with_broker
def delete(*, name: str, has_topics: bool, bootstrap: str, as_json: bool) -> None:
    """Delete the mirror NAME and its credentials. Topics that were promoted or failed over stay."""
    action = MirrorAction.DELETE_WITH_TOPICS if has_topics else MirrorAction.DELETE
    with clusters_of(bootstrap) as clusters:
        clusters.run(at(MirrorSide.TARGET, alter_mirror, name, action))
    if as_json:
        show_json({"mirror": name, "deleted": True})
    else:
        click.echo(f"deleted mirror {name}")


@mirror.command(
    short_help="Switch writes to this cluster, without data loss.",
    examples=["rafka mirror promote east", "rafka mirror promote east --topic orders"],
)
@with_name
@with_topics
@with_source
@click.option(
    "--still-for",
    type=Seconds(),
    default=5,
    show_default=True,
    metavar="SECONDS",
    help="How long the topics of an Apache Kafka source must receive no writes.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Promote even if the source's topics are read-only already, it has records that will not be copied, "
    "or a group here is behind.",
)
@click.option(
    "--listed-groups",
    is_flag=True,
    help="Promote even if the mirror cannot tell whether the source lists all its groups.",
)
@with_dry_run
@with_timeout
@with_broker
def promote(  # noqa: PLR0913 – the options of a command
    *,
    name: str,
    topics: tuple[str, ...],
    source: OtherCluster,
    still_for: float,
    force: bool,
    listed_groups: bool,
    dry_run: bool,
    timeout: float,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Make the source's topics read-only, wait until NAME has copied everything, and make its topics writable.

    Apache Kafka has no read-only topics: stop its producers first. If the command gives up, it undoes its work.
    """
    with clusters_of(bootstrap, source) as clusters:
        find_source(clusters, name)
        choices = PromotionChoices(topics, int(still_for * 1000), force, needs_all_groups=not listed_groups)
        now_ms = int(time.time() * 1000)
        before = clusters.run(status_of(name))
        if dry_run:
            show_findings(
                name, move_findings(clusters, before, topics, waits=True), as_json=as_json, is_dry_run=True
            )
            warn(clusters.run(check_promotion(name, choices, now_ms), timeout))
            return
        programs = programs_at(clusters, before, topics, with_source=True)
        if not as_json:
            show_programs(programs)
        done, warnings = clusters.run(promote_mirror(name, choices, now_ms), timeout + still_for)
        warn(warnings)
        findings = findings_after(clusters, before, topics, with_source=True)
    show_stopped(
        name,
        done.topics,
        {"source_is_read_only": done.is_fenced} | programs_json(programs) | findings_json(findings),
        as_json=as_json,
    )
    warn_of_lost_settings(before, done.topics)
    warn_of_findings([finding for finding in findings if finding.kind is not ItemKind.TOPIC_SETTING])
    if done.is_fenced and not as_json:
        click.echo(
            "they are read-only at the source; `rafka mirror reverse` there makes them follow this cluster"
        )
    if done.missed:
        partitions = ", ".join(
            f"{partition} from offset {missed.start}" for partition, missed in done.missed.items()
        )
        raise RafkaError(f"the source has taken writes meanwhile, which are not here: {partitions}")


@mirror.command(
    short_help="Accept writes at once, after the source is lost.",
    examples=[
        "rafka mirror failover east",
        "rafka mirror failover east --consistent",
        "rafka mirror failover east --newest",
        "rafka mirror failover east --drill",
    ],
)
@with_name
@with_topics
@click.option(
    "--consistent",
    is_flag=True,
    help="Go back to the last point at which every transaction is whole, or fail if there is none.",
)
@click.option(
    "--newest",
    is_flag=True,
    help="Keep all copied records and offsets, even if that splits transactions or skips work.",
)
@click.option("--drill", is_flag=True, help="Fail over only as a test, which `rafka mirror rejoin` undoes.")
@click.option(
    "--allow-loss",
    is_flag=True,
    help="Fail over even if records that a rejoin, reverse or truncation has dropped are not copied again yet.",
)
@with_dry_run
@with_timeout
@with_broker
def failover(  # noqa: PLR0913 – one for each option
    *,
    name: str,
    topics: tuple[str, ...],
    consistent: bool,
    newest: bool,
    drill: bool,
    allow_loss: bool,
    dry_run: bool,
    timeout: float,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Stop the mirror NAME, abort the transactions that are open in its topics, and make them writable.

    If the topics have transactions and the mirror has a consistent point, they first go back to that point, and the
    later records are saved in TOPIC.unmirrored. Otherwise only the groups go back. Without a point, groups whose
    offsets were copied need --newest.

    Records that were not copied yet stay at the source, until you run `rafka mirror reverse` there, which saves them.
    """
    if consistent and newest:
        raise click.UsageError("give --consistent or --newest, not both")
    if consistent and topics:
        raise click.UsageError(
            "--consistent fails all topics over, because a transaction can span them: omit --topic"
        )
    with clusters_of(bootstrap) as clusters:
        before = clusters.run(status_of(name))
        consistent = consistent or (not newest and needs_point(before, topics))
        moves_groups = not (consistent or newest) and may_lack_results(before, topics)
        for partition, end in before.recopying.items():
            if topics and partition.topic not in topics:
                continue
            if allow_loss:
                warn([f"{partition} may lack records below offset {end} that it once had"])
            elif dry_run:
                raise RafkaError(recopy_refusal(str(partition), end))
        if dry_run:
            findings = move_findings(clusters, before, topics, waits=False)
            if moves_groups:
                clusters.run(need_safe_offsets(before, topics), timeout)
            if consistent or (moves_groups and before.point_ms >= 0):
                findings.append(point_finding(before, int(time.time() * 1000), keeps_records=moves_groups))
            show_findings(name, findings, as_json=as_json, is_dry_run=True)
            return
        if consistent:
            procedure = fail_over_consistently(name, Compression(), is_drill=drill, allows_loss=allow_loss)
            done = clusters.run(procedure, timeout)
            stopped, report = done.topics, consistent_report(done, int(time.time() * 1000))
        else:
            choices = {"is_drill": drill, "allows_loss": allow_loss}
            if newest:
                stopped, moved = clusters.run(moves.fail_over(name, topics, **choices), timeout), list[str]()
            else:
                stopped, moved = clusters.run(fail_over_with_groups(name, topics, **choices), timeout)
            # The look-ups come last, because the failover does not need them.
            report = plain_report(clusters, before, stopped).joined(moved_groups_report(moved))
        programs = programs_at(clusters, before, topics, with_source=False)
        findings = findings_after(clusters, before, topics, with_source=False)
    report = report.joined(lag_report(before, stopped, is_consistent=consistent))
    report = report.joined(drill_report(before, stopped))
    show_stopped(
        name,
        stopped,
        report.fields | programs_json(programs) | findings_json(findings),
        as_json=as_json,
        is_consistent=consistent,
    )
    warn_of_lost_settings(before, stopped)
    if not as_json:
        for line in report.lines:
            click.echo(printable(line))
        show_programs(programs)
    warn(report.warnings)
    if topics and before.state == PAUSED:
        warn([f"the mirror's other topics are still paused: `rafka mirror resume {name}` continues them"])
    warn_of_uncopied_kinds(findings)


@mirror.command(
    short_help="Undo a drill or a failover, and follow the source again.",
    examples=["rafka mirror rejoin east"],
)
@with_name
@with_topics
@with_source
@with_timeout
@with_broker
def rejoin(
    *, name: str, topics: tuple[str, ...], source: OtherCluster, timeout: float, bootstrap: str, as_json: bool
) -> None:
    """Truncate the topics of the mirror NAME to where they failed over, and copy the source's newer records.

    Run this command against the cluster that failed over. The source is only read. The records of a drill are
    discarded; those written after any other failover are saved in TOPIC.unmirrored.
    """
    with clusters_of(bootstrap, source) as clusters:
        find_source(clusters, name)
        done = clusters.run(undo_failover(name, topics, Compression(), int(time.time() * 1000)), timeout)
    show_rejoined(name, done, as_json=as_json)


@mirror.command(
    short_help="Follow the cluster that took over.", examples=["rafka mirror reverse east --from west-1:9092"]
)
@with_name
@with_topics
@with_source
@with_mirror_settings
@click.option(
    "--force", is_flag=True, help="Also delete the unexpired records that the other cluster has deleted."
)
@with_dry_run
@with_timeout
@with_broker
def reverse(  # noqa: PLR0913 – the options of a command
    *,
    name: str,
    topics: tuple[str, ...],
    source: OtherCluster,
    rate: str | None,
    pairs: tuple[str, ...],
    force: bool,
    dry_run: bool,
    timeout: float,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Make the former source of the mirror NAME follow the topics that the other cluster has taken over.

    Run this command against the former source. Records that never reached the other cluster are saved in
    TOPIC.unmirrored, and then truncated. To fail back, run `rafka mirror promote`.
    """
    settings = source_settings(source) | _settings(rate, pairs)
    with clusters_of(bootstrap, source) as clusters:
        earlier_records = omissions.need_no_earlier_records(name, topics, int(time.time() * 1000))
        findings = findings_of_reversal(clusters, name, settings, topics, timeout)
        if dry_run:
            clusters.run(rewind.check_reversal(name, topics), timeout)
            show_findings(name, findings, as_json=as_json, is_dry_run=True)
        warn(clusters.run(run_checks([earlier_records], is_forced=force), timeout))
        if dry_run:
            return
        done = clusters.run(rewind.reverse(name, settings, topics, Compression()), timeout)
    show_rewound(name, done, findings_json(findings), as_json=as_json)
    warn_of_findings([finding for finding in findings if finding.kind is not ItemKind.RECORDS])
    if done.cuts:
        warn([f"these topics are now read-only here: `rafka mirror promote {name}` moves the writes back"])


@mirror.command(short_help="Compare a mirror with its source.", examples=["rafka mirror verify east"])
@with_name
@with_topics
@with_source
@with_broker
def verify(
    *, name: str, topics: tuple[str, ...], source: OtherCluster, bootstrap: str, as_json: bool
) -> None:
    """Read the topics of the mirror NAME at both clusters, and name the first difference in each partition.

    The exit code is 1 if there is a difference. Records that the source has beyond the point where a topic was
    promoted or failed over count as a difference.
    """
    with clusters_of(bootstrap, source) as clusters:
        find_source(clusters, name)
        comparisons = clusters.run(compare(name, topics, Compression()))
        missing_at_start = clusters.run(omissions.before_starts(name, topics, int(time.time() * 1000)))
        unreversed = [] if topics else clusters.run(omissions.unreversed(name))
    # Add three kinds of differences that comparing the common offsets cannot show: topics that have failed over to
    # the source and are not followed back, source records before the start of the local log, and source records
    # after the cut.
    comparisons += [
        PartitionComparison(TopicPartition(topic, 0), 0, 0, 0, UNREVERSED) for topic in unreversed
    ]
    comparisons = [
        evolve(
            comparison,
            offset=missing_at_start[comparison.place].start,
            difference=omissions.missing_text(missing_at_start[comparison.place]),
        )
        if comparison.place in missing_at_start and not comparison.difference
        else comparison
        for comparison in comparisons
    ]
    comparisons = [
        evolve(
            comparison, offset=comparison.left_behind.start, difference=_left_behind(comparison.left_behind)
        )
        if comparison.left_behind and not comparison.difference
        else comparison
        for comparison in comparisons
    ]
    rows = [
        (
            *comparison.place,
            comparison.start,
            comparison.end,
            comparison.offset if comparison.difference else None,
            comparison.difference or None,
        )
        for comparison in comparisons
    ]
    show_listing(
        ("topic", "partition", "start", "end", "differs_at", "difference"), rows, as_json=as_json, keys=2
    )
    if differing := [comparison for comparison in comparisons if comparison.difference]:
        raise RafkaError(
            f"{differing[0].place} differs at offset {differing[0].offset}: {differing[0].difference}"
        )
