"""`rafka topic`: the topics of a running broker, any that speaks Kafka's protocol."""

from collections.abc import Callable, Iterable, Sequence

import click

from rafka.cli.lazy import LazyGroup
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.errors import Unavailable, check
from rafka.cli.network.missing_topics import check_topic_result
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.retry import answer_ms, until_ready
from rafka.cli.options import read_pairs, suggested, with_broker, with_new_topic
from rafka.cli.terminal.output import show_json, uuid_text
from rafka.cli.topic.patterns import TopicPatterns
from rafka.cli.topic.requests import create_topic, delete_topics
from rafka.client.admin_requests import create_partitions_request
from rafka.client.network.topology import metadata_request
from rafka.client.safety import danger_of_adding_partitions, danger_of_deleting, refuse
from rafka.core.api.create_partitions_response import CreatePartitionsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode, RafkaError

with_regex = click.option(
    "-r", "--regex", is_flag=True, help="Take each NAME as a regular expression for whole names."
)


@click.group(
    cls=LazyGroup,
    elsewhere={
        "bounds": "rafka.cli.topic.bounds:bounds",
        "config": "rafka.cli.topic.config:config",
        "fork": "rafka.cli.topic.fork:fork",
        "trim": "rafka.cli.topic.trim:trim",
    },
    examples=["rafka topic create orders --partitions 3", "rafka topic list", "rafka topic describe orders"],
)
def topic() -> None:
    """Create, inspect, configure, trim and delete topics."""


@topic.command(
    short_help="Create a topic.",
    examples=[
        "rafka topic create orders --partitions 6 --replication-factor 3",
        "rafka topic create users accounts -c cleanup.policy=compact --if-not-exists",
    ],
)
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option(
    "-p",
    "--partitions",
    type=click.IntRange(min=1),
    help="Number of partitions; by default the broker's num.partitions.",
)
@with_new_topic
@click.option("--if-not-exists", is_flag=True, help="Succeed if the topic exists, and leave it unchanged.")
@with_broker
def create(
    *,
    names: tuple[str, ...],
    partitions: int | None,
    replication_factor: int | None,
    pairs: tuple[str, ...],
    if_not_exists: bool,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Create each topic NAME. If the broker refuses one, the others are still created."""
    settings = list(read_pairs(pairs, "--config"))
    if partitions is None and len(names) > 1 and names[1].isdecimal() and not as_json:
        click.echo(
            f"warning: {names[1]} is taken as a topic's name; --partitions sets the partition count", err=True
        )

    def create_one(name: str) -> None:
        result = create_topic(connection, name, partitions, replication_factor, settings)
        exists = if_not_exists and result.error_code == ErrorCode.TOPIC_ALREADY_EXISTS
        count: int | None
        if exists:
            metadata = until_ready(  # another client may have created it a moment ago
                lambda: connection.call(metadata_request([name]), MetadataResponse).topics[0],
                lambda described: described.error_code,
                {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.LEADER_NOT_AVAILABLE},
            )
            check(metadata.error_code, name, None)
            topic_id, count = metadata.topic_id, len(metadata.partitions)
        else:
            check(result.error_code, name, result.error_message)
            # Brokers answer with -1 to a user who may not describe the topic's settings.
            topic_id, count = (
                result.topic_id,
                result.num_partitions if result.num_partitions > 0 else partitions,
            )
        if as_json:
            facts = {"name": name, "topic_id": uuid_text(topic_id), "partitions": count}
            show_json(facts | {"created": not exists} if if_not_exists else facts)
        else:
            done = f"{name} already exists" if exists else f"created {name}"
            click.echo(f"{done} with {count} partition(s)" if count else done)

    with BrokerConnection(bootstrap) as connection:
        for_each(dict.fromkeys(names), create_one)


def for_each(names: Iterable[str], act: Callable[[str], None]) -> None:
    """Act on every topic, and then raise RafkaError with all refusals. An unavailable broker ends it early."""
    refusals = []
    for name in names:
        try:
            act(name)
        except RafkaError as error:
            refusals.append(str(error))
            if isinstance(error, Unavailable):
                break
    if refusals:
        raise RafkaError("\n".join(refusals))


def expanded(wire: BrokerConnection, wanted: TopicPatterns, *, may_be_empty: bool = False) -> Sequence[str]:
    """Return the named topics, and those that patterns match, which leave out internal ones. Raises RafkaError."""
    if not wanted.patterns:
        return wanted.names
    described = wire.call(metadata_request(None), MetadataResponse).topics
    topics = wanted.choose(
        metadata.name for metadata in described if metadata.name and not metadata.is_internal
    )
    if not may_be_empty:
        wanted.check_matches(topics)
    return topics


@topic.command(short_help="Add partitions to a topic.", examples=["rafka topic alter orders --partitions 12"])
@click.argument("name", shell_complete=suggested("topics"))
@click.option(
    "-p", "--partitions", type=click.IntRange(min=1), required=True, help="New total number of partitions."
)
@click.option(
    "--force", is_flag=True, help="Allow it for a topic that is compacted, or that a program may use."
)
@with_broker
def alter(*, name: str, partitions: int, force: bool, bootstrap: str, as_json: bool) -> None:
    """Add partitions to the topic NAME.

    Partitions cannot be removed again. Keys map to different partitions afterwards, so a key's newer records may be
    read before its older ones.
    """
    from rafka.cli.lineage import known_lineage
    from rafka.cli.network.scripts import perform
    from rafka.client.reports.growth import growth_refusal

    if danger := danger_of_adding_partitions(name):
        raise RafkaError(danger)
    if not force:
        with ConnectionPool(bootstrap, []) as cluster:
            if refusal := perform(cluster, growth_refusal, known_lineage(bootstrap), name, partitions):
                raise RafkaError(refusal)
    with BrokerConnection(bootstrap) as connection:
        request = create_partitions_request({name: partitions}, answer_ms())
        (altered,) = connection.call(request, CreatePartitionsResponse).results
        check_topic_result(connection, altered.error_code, name, altered.error_message)
    if as_json:
        show_json({"name": name, "partitions": partitions})
    else:
        click.echo(f"{name} has {partitions} partition(s) now")


@topic.command(
    name="list",
    short_help="List topics with their record counts and sizes.",
    examples=[
        "rafka topic list",
        "rafka topic list --internal --json",
        "rafka topic list --names 'orders-*'",
    ],
)
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=suggested("topics"))
@with_regex
@click.option("-i", "--internal", is_flag=True, help="Include internal topics, such as __consumer_offsets.")
@click.option("-q", "--names", "names_only", is_flag=True, help="Print only the names.")
@with_broker
def list_topics(
    *, names: tuple[str, ...], regex: bool, internal: bool, names_only: bool, bootstrap: str, as_json: bool
) -> None:
    """List topics with their partition count, replication factor, records and bytes.

    With a NAME, which may be a pattern such as 'orders-*', only matching topics are listed.

    `records` counts offsets, so a compacted or transactional topic holds fewer. `bytes` is the size of one replica,
    including data that is only in the object store. Both are `-` while a partition of the topic is offline.
    """
    wanted = TopicPatterns(names or ["*"], is_regex=regex and bool(names))
    with ConnectionPool(bootstrap) as cluster:
        by_name = {metadata.name or "": metadata for metadata in cluster.described.topics}
    chosen = wanted.choose(name for name, metadata in by_name.items() if internal or not metadata.is_internal)
    topics = {name: by_name[name] for name in chosen if name in by_name}
    if names_only:
        if as_json:
            show_json(sorted(topics))
        elif topics:
            click.echo("\n".join(sorted(topics)))
        return
    from rafka.cli.topic.status import show_topics

    show_topics(cluster, topics, as_json=as_json)


@topic.command(
    short_help="Show a topic's partitions, replicas, offsets and sizes.",
    examples=["rafka topic describe orders", "rafka topic describe 'orders-*' payments --json"],
)
@click.argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=suggested("topics"))
@with_regex
@with_broker
def describe(*, names: tuple[str, ...], regex: bool, bootstrap: str, as_json: bool) -> None:
    """Show the partitions of each topic NAME, and whether acknowledged records survive a power loss.

    NAME may be a pattern such as 'orders-*'.

    `start` is the first offset, and `end` the offset after the last committed record. `records` is their difference,
    so a compacted or transactional topic holds fewer. `bytes` is the size on the leader, including data that is only
    in the object store.

    An unhealthy partition also shows its `trouble`, and `eligible` replicas that may lead without being in sync.
    """
    from rafka.cli.topic.status import show_topic

    wanted = TopicPatterns(names, is_regex=regex)

    def describe_one(name: str) -> None:
        if (len(names) > 1 or wanted.patterns) and not as_json:
            click.echo(f"topic: {name}" if name == topics[0] else f"\ntopic: {name}")
        show_topic(connection, name, as_json=as_json)

    with BrokerConnection(bootstrap) as connection:
        topics = expanded(connection, wanted)
        for_each(topics, describe_one)


def _deletable(connection: BrokerConnection, topics: Sequence[str]) -> list[str]:
    """Leave out the topics that are missing or hidden, for which the broker's refusal says more."""
    described = connection.call(metadata_request(topics), MetadataResponse).topics if topics else []
    refused = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    return [entry.name or "" for entry in described if entry.error_code not in refused]


@topic.command(
    short_help="Delete topics and their records.",
    examples=[
        "rafka topic delete orders",
        "rafka topic delete orders payments --if-exists",
        "rafka topic delete 'test-*' --execute",
    ],
)
@click.argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=suggested("topics"))
@with_regex
@click.option("--execute", is_flag=True, help="Delete the topics that a pattern matches.")
@click.option("--if-exists", is_flag=True, help="Succeed if a topic does not exist.")
@click.option(
    "--force", is_flag=True, help="Also delete an internal topic, or one that a program uses or may use."
)
@with_broker
def delete(
    *,
    names: tuple[str, ...],
    regex: bool,
    execute: bool,
    if_exists: bool,
    force: bool,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Delete topics and all their records. If the broker refuses one topic, the others are still deleted.

    With a pattern such as 'test-*', the command only shows the topics, unless --execute is given. Without --force,
    nothing is deleted if a program or a running group uses one of the topics, or if that cannot be checked.
    """
    from rafka.cli.lineage import known_lineage, warn_of_users
    from rafka.client.reports.deletion import harm_of_deleting

    wanted = TopicPatterns(names, is_regex=regex)
    for name in wanted.names:
        if not force and (danger := danger_of_deleting(name)):
            raise RafkaError(f"{danger}: add --force to delete it")
    with BrokerConnection(bootstrap) as connection:
        topics = expanded(connection, wanted, may_be_empty=if_exists)
        if wanted.patterns and topics and not execute:
            if as_json:
                show_json({"deleted": [], "matched": topics})
            else:
                click.echo(f"would delete {', '.join(topics)}")
                warn_of_users(known_lineage(bootstrap), topics)
                click.echo("nothing was changed: add --execute to delete these topics", err=True)
            return
        if not force and (deletable := _deletable(connection, topics)):
            refuse(
                harm_of_deleting(known_lineage(bootstrap), deletable),
                "Nothing was deleted: add --force to delete all the same",
            )
        results = delete_topics(connection, topics) if topics else []
        gone = [result.name for result in results if result.error_code == ErrorCode.NONE]
        if as_json:
            show_json({"deleted": gone})
        elif gone:
            click.echo(f"deleted {', '.join(name or '' for name in gone)}")
        for result in results:
            if not (if_exists and result.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
                check_topic_result(connection, result.error_code, result.name or "", result.error_message)
