"""Writes the broker's half of an archive, with the brokers and the commands of a release.

Each folder has its data directories, and a file `contents.json` with what was acknowledged:

    single          a broker that has used all that its release can store, and was stopped cleanly
    upgraded-from-* the same from an older release, on which this one has run without `rafka upgrade finalize`
    compacted       a broker with a tombstone that becomes due after the stop
    crashed         a broker that was killed, with an open transaction and records that only its journal has
    cluster         three stopped nodes, of which one has lost a log if the release records the ends of logs

Beside the data directory of a single broker are its key file, its object store with a backup, and the source of its
mirror. In `single`, `restored` is a cluster that was restored from that backup and still needs its objects.
"""

import os
import shutil
from pathlib import Path
from time import sleep

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from tests.cli.process import until
from tests.frozen.archives import RELEASES, Release
from tests.frozen.broker.contents import (
    FIRST_TIMESTAMP_MS,
    Contents,
    client_settings,
    login,
    password_of,
    producing,
    results,
)
from tests.frozen.broker.nodes import PATIENCE_S, Node, cluster_in, format_cluster, serving
from tests.frozen.write import unpack_source
from tests.process.programs import command_of

UPGRADED_FROM = {200: [101], 300: [200], 500: [100, 200, 400]}
"""For a release, the older ones whose directories it opens."""
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
TIERED = "remote.storage.enable=true segment.ms=1 local.retention.ms=1"
FOLLOWER_FETCH_S = 2
"""A follower learns of the last commit only with its next fetch."""
CENTURY_MS = 36_500 * 86_400_000
BACKDATED_RAFKA = f"""
import runpy, time
from rafka.io import clock
real_ns = time.time_ns
age_ns = real_ns() - {FIRST_TIMESTAMP_MS} * 1_000_000
time.time_ns = clock.wall_ns = lambda: real_ns() - age_ns
runpy.run_module("rafka", run_name="__main__")
"""
"""Runs a broker on the date of the records, so that a time which it stores is long past whenever it is read."""


def write(release: Release, source: Path, folder: Path) -> None:
    write_single(folder / "single", source, release.number)
    if release.number >= 200:
        write_restored_cluster(folder / "single", source, release.number)
    for older in RELEASES:
        if older.number in UPGRADED_FROM.get(release.number, ()):
            upgraded = folder / f"upgraded-from-{older.name}"
            write_single(upgraded, unpack_source(older, source.with_name(older.name)), older.number)
            upgrade(upgraded, source)
    write_compacted(folder / "compacted", source, release.number)
    write_crashed(folder / "crashed", source, release.number)
    write_cluster(folder / "cluster", source, release.number)
    for path in [*folder.glob("*/*.output"), *folder.glob("*/*.ready")]:
        path.unlink()


# ---- a single broker -------------------------------------------------------------------------------


def write_single(folder: Path, source: Path, level: int) -> None:
    folder.mkdir()
    if level >= 101:
        command_of(source, "key", "create", "first", "--key-file", folder / "keys")
    if level >= 200:
        (folder / "store").mkdir()
    node, contents = Node(folder / "data", source, level).with_services(), Contents(level)
    with serving(node):
        write_records(node, contents)
        write_groups(node, contents)
        if level >= 101:
            write_transactions(node, contents)
            write_share_group(node, contents)
            write_security(node, contents)
        if level >= 200:
            write_stored_topics(node, contents)
            write_erasure(node, contents)
            write_mirror(node, contents)
            write_restored_topic(node, contents)
        write_prices(node, contents, CENTURY_MS)
        await_backup(node, contents)
    contents.save(folder)


def upgrade(folder: Path, source: Path) -> None:
    """Run a newer release on a directory, as a user does who never finalizes."""
    contents = Contents.load(folder)
    node = Node(folder / "data", source, contents.level).with_services()
    with serving(node), producing(node.bootstrap) as producer:
        topics = ["orders", *(["tiered"] if contents.level >= 200 else [])]
        contents.send(producer, [(topic, 0, "upgraded", "not finalized") for topic in topics])
        contents.commit(node.bootstrap, "billing", "orders", 1, 2)
        await_backup(node, contents)
    contents.save(folder)


def write_records(node: Node, contents: Contents, replicas: int = 1) -> None:
    contents.create(node.bootstrap, "orders", "max.message.bytes=500000 segment.ms=8000", 3, replicas)
    for codec in CODECS:
        with producing(node.bootstrap, **{"compression.type": codec}) as producer:
            records = [
                ("orders", 0, codec, f"compressible with {codec} " * 20, ["codec", codec], ["codec", None]),
                ("orders", 0, None, "".join(map(chr, range(256)))),
                ("orders", 1, "", ""),
                ("orders", 1, "no value " * 20, None, ["empty", ""]),
            ]
            contents.send(producer, records)
    contents.create(node.bootstrap, "recreated", replicas=replicas)
    with producing(node.bootstrap) as producer:
        contents.send(producer, [("recreated", 0, "old", "of the deleted topic")])
    node.command("topic", "delete", "recreated")
    contents.create(node.bootstrap, "recreated", replicas=replicas)
    with producing(node.bootstrap) as producer:
        contents.send(producer, [("recreated", 0, "new", "of the new topic")])
    if contents.level >= 101:
        node.command("topic", "trim", "orders", "--partition", 1, "--offset", 1)
        contents.drop("orders", lambda row: (row["partition"], row["offset"]) == (1, 0))


def write_groups(node: Node, contents: Contents) -> None:
    contents.commit(node.bootstrap, "billing", "orders", 0, 3)
    contents.commit(node.bootstrap, "billing", "orders", 1, 1)
    for protocol in ("classic", "consumer") if contents.level >= 101 else ("classic",):
        settings = {"group.id": protocol, "group.protocol": protocol, "auto.offset.reset": "earliest"}
        consumer = Consumer(client_settings(node.bootstrap) | settings | {"enable.auto.commit": False})
        consumer.subscribe(["recreated"])
        assert consumer.poll(PATIENCE_S).offset() == 0
        consumer.commit(offsets=[TopicPartition("recreated", 0, 1, "as a member")], asynchronous=False)
        consumer.close()
        contents.offsets[protocol] = {"recreated:0": [1, "as a member"]}
    if contents.level == 100:  # later releases refuse a partition that does not exist
        contents.commit(node.bootstrap, "astray", "orders", 0, 1)
        contents.commit(node.bootstrap, "astray", "orders", 7, 5)


def write_transactions(node: Node, contents: Contents, replicas: int = 1) -> None:
    contents.create(node.bootstrap, "ledger", "", 2, replicas)
    group = Consumer(client_settings(node.bootstrap) | {"group.id": "accounting"})
    with producing(node.bootstrap, **{"transactional.id": "teller"}) as producer:
        for offset, outcome in enumerate(("committed", "aborted", "committed", "aborted"), 1):
            producer.begin_transaction()
            records = [("ledger", partition, str(offset), outcome) for partition in (0, 1)]
            contents.send(producer, records, is_aborted=outcome == "aborted")
            position = TopicPartition("orders", 0, offset, outcome)
            producer.send_offsets_to_transaction([position], group.consumer_group_metadata(), PATIENCE_S)
            if outcome == "aborted":
                producer.abort_transaction(PATIENCE_S)
            else:
                producer.commit_transaction(PATIENCE_S)
                contents.offsets["accounting"] = {"orders:0": [offset, outcome]}
    group.close()


def write_share_group(node: Node, contents: Contents) -> None:
    contents.create(node.bootstrap, "jobs")
    jobs = [f"job-{number}" for number in range(5)]
    with producing(node.bootstrap) as producer:
        contents.send(producer, [("jobs", 0, None, job) for job in jobs])
    node.command("group", "config", "workers", "--set", "share.auto.offset.reset=earliest")
    accepted = node.command("consume", "jobs", "--share", "workers", "--max", 2).split()
    assert accepted == jobs[:2]
    contents.facts["waiting_jobs"] = jobs[2:]


def write_security(node: Node, contents: Contents) -> None:
    admin = AdminClient(client_settings(node.bootstrap))
    for user in ("ann", "bob"):
        mechanism = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
        credential = UserScramCredentialUpsertion(user, mechanism, password_of(user).encode())
        results(admin.alter_user_scram_credentials([credential]))
    acls = [
        ["TOPIC", "orders", "LITERAL", "User:ann", "*", "READ", "ALLOW"],
        ["TOPIC", "ledger", "LITERAL", "User:ann", "*", "ALL", "DENY"],
        ["GROUP", "read", "PREFIXED", "User:ann", "*", "READ", "ALLOW"],
    ]
    for kind, name, pattern, principal, host, operation, permission in acls:
        resource = ResourceType[kind], name, ResourcePatternType[pattern]
        binding = AclBinding(
            *resource, principal, host, AclOperation[operation], AclPermissionType[permission]
        )
        results(admin.create_acls([binding]))
    node.command("quota", "set", "--user", "ann", "producer_byte_rate=1000000")
    node.command("tenant", "create", "acme", "--admin", "bob", "--set", "max.partitions=7")
    contents.facts |= {"acls": acls, "producer_byte_rate": 1_000_000, "tenant_limits": {"max.partitions": 7}}

    tenant = Contents(contents.level)
    bob = AdminClient(client_settings(node.login_address) | login("bob"))
    results(bob.create_topics([NewTopic("orders", 1, 1)]))
    with producing(node.login_address, **login("bob")) as producer:
        tenant.send(producer, [("orders", 0, "acme", "a tenant's own")])
    contents.add_topic("_tenant.acme.1.orders", rows=tenant.records["orders"])

    contents.create(node.bootstrap, "payments", "encryption.key=first")
    with producing(node.bootstrap) as producer:
        contents.send(producer, [("payments", 0, "card", "confidential 4111", ["bank", "north"])])


def write_stored_topics(node: Node, contents: Contents) -> None:
    contents.create(node.bootstrap, "diskless", "diskless.enable=true")
    for topic in ("tiered", "untiered"):
        contents.create(node.bootstrap, topic, TIERED)
    with producing(node.bootstrap) as producer:
        for number in range(3):
            topics = ("tiered", "untiered", "diskless")
            contents.send(producer, [(topic, 0, str(number), f"in the store, {topic}") for topic in topics])
    until(lambda: not [*node.directory.glob("*tiered-0/*.log")], "only the store has the records", PATIENCE_S)
    node.command("topic", "fork", "tiered", "forked")
    contents.add_topic("forked", rows=contents.records["tiered"])

    ended = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
    node.command("topic", "config", "untiered", *(f"--set={name}={text}" for name, text in ended.items()))
    contents.settings["untiered"] |= ended
    contents.drop("untiered", lambda _: True)
    with producing(node.bootstrap) as producer:
        contents.send(producer, [(topic, 0, "later", topic) for topic in ("untiered", "forked")])
    contents.await_records(node.bootstrap, "untiered", "the tiered records are deleted")


def write_erasure(node: Node, contents: Contents) -> None:
    contents.create(node.bootstrap, "visits")
    with producing(node.bootstrap) as producer:
        contents.send(producer, [("visits", 0, "p-17", "to be forgotten"), ("visits", 0, "p-18", "stays")])
    node.command("erase", "visits", "--key", "p-17")
    contents.drop("visits", lambda row: row["key"] == "p-17")


def write_mirror(node: Node, contents: Contents) -> None:
    """Mirror a topic with a legal hold from `origin` to `upstream`, and from there to the node."""
    origin, upstream = (
        Node(node.directory.with_name(name), node.source, node.level) for name in ("origin", "upstream")
    )
    original = Contents(contents.level)
    with serving(origin, upstream):
        original.create(origin.bootstrap, "mirrored")
        with producing(origin.bootstrap) as producer:
            original.send(producer, [("mirrored", 0, "far", "from the origin")])
        original.commit(origin.bootstrap, "travellers", "mirrored", 0, 1)
        contents.facts["history_id"] = topic_id(origin, "mirrored")
        upstream.command("mirror", "create", "origin", "--from", origin.bootstrap)
        await_topic(upstream, original, "mirrored")
        upstream.command("mirror", "promote", "origin", "--from", origin.bootstrap)
        hold = "no-erasure" if contents.level > 500 else "true"
        upstream.command("topic", "config", "mirrored", "--set", f"legal.hold={hold}")
        with producing(upstream.bootstrap) as producer:
            original.send(producer, [("mirrored", 0, "near", "after the promotion")])
        node.command("mirror", "create", "upstream", "--from", upstream.bootstrap)
        await_topic(node, original, "mirrored")
        until(lambda: "travellers" in node.command("group", "list"), "the group is mirrored", PATIENCE_S)
    shutil.rmtree(origin.directory)
    contents.add_topic("mirrored", rows=original.records["mirrored"])
    contents.offsets |= original.offsets


def topic_id(node: Node, topic: str) -> str:
    """Return a topic's id as Kafka writes it."""
    return (node.directory / f"{topic}-0" / "partition.metadata").read_text("utf-8").split()[-1]


def await_topic(node: Node, contents: Contents, topic: str) -> None:
    until((node.directory / f"{topic}-0").exists, "the mirror creates the topic", PATIENCE_S)
    contents.await_records(node.bootstrap, topic, "the records are mirrored")


def write_restored_topic(node: Node, contents: Contents) -> None:
    contents.create(node.bootstrap, "people")
    with producing(node.bootstrap) as producer:
        contents.send(producer, [("people", 0, key, f"the address of {key}") for key in ("p-1", "p-2")])
    century = "36500d"
    node.command("backup", "enable", "--every", "1s", "--keep", century, "--full-every", century)
    await_backup(node, contents)
    node.command("restore", "--store", node.directory.with_name("store"), "--topic", "people=people-again")
    contents.add_topic("people-again", rows=contents.records["people"])


def write_prices(node: Node, contents: Contents, tombstone_ms: int) -> None:
    """Leave a compacted log that is clean, but still has a tombstone."""
    settings = "cleanup.policy=compact segment.ms=1 min.cleanable.dirty.ratio=0.01"
    contents.create(node.bootstrap, "prices", f"{settings} delete.retention.ms={tombstone_ms}")
    with producing(node.bootstrap) as producer:
        for key, value in (("tea", "old"), ("cake", "old"), ("tea", "3"), ("cake", None), ("pie", "5")):
            contents.send(producer, [("prices", 0, key, value)])
    contents.drop("prices", lambda row: row["value"] == "old")
    contents.await_records(node.bootstrap, "prices", "the log is compacted")


def await_backup(node: Node, contents: Contents) -> None:
    if contents.level >= 200:
        node.command("backup", "status", "--wait", PATIENCE_S)


def write_restored_cluster(folder: Path, source: Path, level: int) -> None:
    """Restore the backup, and stop the new cluster when it has a pin. The store refuses its copies meanwhile."""
    store = folder / "store"
    command_of(source, "restore", "--store", store, "--data-dir", folder / "restored")
    (store / "segments").rename(folder / "segments")
    (store / "segments").touch()
    node = Node(folder / "restored", source, level).with_services()
    with serving(node):
        until(lambda: [*store.glob("backups/*/pins/*")], "the new cluster has a pin", PATIENCE_S)
    (store / "segments").unlink()
    (folder / "segments").rename(store / "segments")


# ---- a tombstone, and a crash ----------------------------------------------------------------------


def write_compacted(folder: Path, source: Path, level: int) -> None:
    folder.mkdir()
    node, contents = Node(folder / "data", source, level), Contents(level)
    node.python_options = ["-c", BACKDATED_RAFKA]
    with serving(node):
        write_prices(node, contents, 20_000)
    assert any(b"cake" in path.read_bytes() for path in node.directory.glob("prices-0/*.log")), (
        "stopped too late"
    )
    contents.save(folder)


def write_crashed(folder: Path, source: Path, level: int) -> None:
    folder.mkdir()
    node, contents = Node(folder / "data", source, level), Contents(level)
    with serving(node):
        write_records(node, contents)
        write_groups(node, contents)
        if level >= 101:
            write_transactions(node, contents)
            with producing(node.bootstrap, **{"transactional.id": "teller"}) as producer:
                producer.begin_transaction()
                contents.send(producer, [("ledger", 0, "5", "left open")], is_aborted=True)
        contents.create(node.bootstrap, "last")
        with producing(node.bootstrap) as producer:
            for number in range(3):
                contents.send(producer, [("last", 0, str(number), f"just before the crash {number}")])
            node.kill()
    if level >= 200:
        # Only the journal was synced, so a power cut may also take the end of the segment.
        journal = b"".join(path.read_bytes() for path in node.directory.glob("journal/*"))
        assert b"just before the crash 2" in journal
        (segment,) = node.directory.glob("last-0/*.log")
        os.truncate(segment, segment.read_bytes().index(b"just before the crash 2"))
    contents.save(folder)


# ---- a cluster -------------------------------------------------------------------------------------


def write_cluster(folder: Path, source: Path, level: int) -> None:
    folder.mkdir()
    nodes, contents = cluster_in(folder, source, level), Contents(level)
    format_cluster(nodes, source)
    first = nodes[0]
    with serving(*nodes):
        write_records(first, contents, replicas=3)
        write_groups(first, contents)
        if level >= 101:
            write_transactions(first, contents, replicas=3)
        contents.create(first.bootstrap, "shortened", replicas=3)
        with producing(first.bootstrap) as producer:
            for number in range(3):
                contents.send(producer, [("shortened", 0, str(number), "on three nodes")])
        first.command("health", "--wait", PATIENCE_S)
        sleep(FOLLOWER_FETCH_S)
    if level >= 200:
        shutil.rmtree(nodes[-1].directory / "shortened-0")
    contents.save(folder)
