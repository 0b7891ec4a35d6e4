"""Opens the broker's half of an archive with today's code. `writer.py` describes its folders.

A broker recognises an unpacked directory as a restored copy. To meet it as after an upgrade in place, the check
removes the file `.lock`, as the manual advises for a moved directory. It does both.
"""

import base64
import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import TopicPartition
from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    OffsetSpec,
    ResourcePatternType,
    ResourceType,
)

from rafka.cli.network.connection import BrokerConnection
from rafka.client import Admin
from rafka.client.positions import look_up_histories
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.metadata.features import PREVIOUS_RELEASE, versions_request
from tests.cli.process import ROOT, until
from tests.frozen.archives import Release
from tests.frozen.broker.contents import (
    Contents,
    client_settings,
    in_order,
    login,
    producing,
    read,
    results,
    topic_settings,
)
from tests.frozen.broker.nodes import PATIENCE_S, Node, cluster_in, serving
from tests.process.programs import command_of

RESTORED_EPOCH_MIN = 1000
"""A restored copy skips more leader epochs than these, and no directory of an archive has used as many."""
COORDINATOR_LEVELS = {"transaction.version": 2, "group.version": 1, "share.version": 2, "streams.version": 1}


def check(release: Release, folder: Path) -> None:
    # The checks mostly wait. Those that run commands stay in this thread, because a command takes over `sys.stdout`.
    with ThreadPoolExecutor() as threads:
        others = [
            threads.submit(check_cluster, folder / "cluster"),
            threads.submit(check_compacted, folder / "compacted"),
            threads.submit(check_crashed, folder / "crashed"),
        ]
        check_copy(Path(shutil.copytree(folder / "single", folder / "copy")))
        for single in (folder / "single", *folder.glob("upgraded-from-*")):
            if Contents.load(single).level >= 200:
                check_backup(single)
            check_single(single)
        if release.number >= 200:
            check_pin(folder / "single")
    for other in others:
        other.result()


def in_place(node: Node) -> Node:
    (node.directory / ".lock").unlink()
    return node


def answer(node: Node, *words: object):
    return json.loads(node.command(*words, "--json"))


def leader_epoch(node: Node, topic: str) -> int:
    admin = AdminClient(client_settings(node.bootstrap))
    (end,) = results(admin.list_offsets({TopicPartition(topic, 0): OffsetSpec.latest()}))
    return end.leader_epoch


def feature_levels(node: Node) -> dict[str, int]:
    with BrokerConnection(node.bootstrap) as connection:
        versions = connection.call(versions_request(), ApiVersionsResponse)
    return {feature.name: feature.max_version_level for feature in versions.finalized_features}


def await_raised_levels(node: Node) -> None:
    """Without `upgrade finalize`, a cluster gets all features of the previous release, and can still go back to it."""
    expected = {"rafka.release": PREVIOUS_RELEASE} | COORDINATOR_LEVELS
    until(lambda: expected.items() <= feature_levels(node).items(), f"the levels are {expected}", PATIENCE_S)


def errors_of(node: Node) -> list[str]:
    return [line for line in node.output().splitlines() if line.split()[1:2] == ["error"]]


def write_more(node: Node, contents: Contents) -> None:
    """Append to every writable partition, move a group on, and commit a transaction under an old id."""
    ends = {
        (topic, row["partition"]): row["offset"]
        for topic, rows in contents.records.items()
        for row in in_order(rows)
    }
    partitions = [
        (topic, index)
        for topic, count in contents.partition_counts.items()
        for index in range(count)
        if topic not in ("mirrored", "jobs")
    ]
    with producing(node.bootstrap) as producer:
        contents.send(
            producer, [(*partition, f"new-{contents.sent_count}", "today") for partition in partitions]
        )
    for topic, index in partitions:
        *_, added = (row for row in contents.records[topic] if row["partition"] == index)
        assert added["offset"] > ends.get((topic, index), -1)
    contents.commit(node.bootstrap, "billing", "orders", 0, ends["orders", 0])
    if "ledger" in contents.records:
        with producing(node.bootstrap, **{"transactional.id": "teller"}) as producer:
            producer.begin_transaction()
            contents.send(producer, [("ledger", 0, "today", "committed")])
            producer.commit_transaction(PATIENCE_S)
        contents.await_records(node.bootstrap, "ledger", "the commit is visible")


# ---- a single broker -------------------------------------------------------------------------------


def check_single(folder: Path) -> None:
    contents, node = Contents.load(folder), in_place(Node(folder / "data").with_services())
    backup = {path: path.read_bytes() for path in folder.glob("store/backups/**/*") if path.is_file()}
    with serving(node):
        compare_single(node, contents)
        await_raised_levels(node)
        assert (node.directory / ".finalized").read_bytes().strip().isdigit()
        # The digest in `.log-ends` proves a clean stop, after which a log keeps its epoch. Level 100 has no digest.
        assert leader_epoch(node, "orders") < (1 if contents.level >= 101 else RESTORED_EPOCH_MIN)
        write_more(node, contents)
        if "astray" in contents.offsets:
            node.command("group", "delete-offsets", "astray", "--topic", "orders:7")
            del contents.offsets["astray"]["orders:7"]
        if contents.level >= 101:
            take_jobs(node, contents)
        if contents.level >= 200:
            check_erasure_finds_restored_topic(node)
            check_mirror(node, contents)
            check_tiering_restarts(node, contents)
            check_store_is_marked(node)
            node.command("backup", "status", "--wait", PATIENCE_S)
        node.command("upgrade", "finalize", "--yes", "--wait", PATIENCE_S)
    assert errors_of(node) == []
    with serving(node):
        compare_single(node, contents)
        if contents.level >= 101:
            take_jobs(node, contents)
    assert errors_of(node) == []
    if contents.level >= 200:
        assert backup, "the archive has a backup"
        assert {path: path.read_bytes() for path in backup} == backup, "a backup may be locked"


def check_copy(folder: Path) -> None:
    """The directory opens just as it was unpacked, and is recognised as a copy if its release has left a stamp."""
    contents, node = Contents.load(folder), Node(folder / "data").with_services()
    has_stamp = bool((node.directory / ".lock").read_bytes())
    assert has_stamp or contents.level == 100
    with serving(node):
        compare_single(node, contents)
        assert (leader_epoch(node, "orders") >= RESTORED_EPOCH_MIN) == has_stamp
        write_more(node, contents)
    with serving(node):
        contents.compare(node.bootstrap)


def compare_single(node: Node, contents: Contents) -> None:
    contents.compare(node.bootstrap)
    if contents.level >= 101:
        compare_security(node, contents)
    if contents.level >= 200:
        assert answer(node, "erase", "visits", "--status")["erasures"] == 1
    stored = b"".join(path.read_bytes() for path in node.directory.glob("[pv]*-0/*.log"))
    assert b"confidential" not in stored
    assert b"to be forgotten" not in stored


def compare_security(node: Node, contents: Contents) -> None:
    admin = AdminClient(client_settings(node.bootstrap))
    everything = AclBindingFilter(
        ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY
    )
    acls = [
        [
            *(acl.restype.name, acl.name, acl.resource_pattern_type.name),
            *(acl.principal, acl.host, acl.operation.name, acl.permission_type.name),
        ]
        for acl in admin.describe_acls(everything).result(PATIENCE_S)
    ]
    assert sorted(acls) == sorted(contents.facts["acls"])
    assert sorted(admin.describe_user_scram_credentials().result(PATIENCE_S)) == ["ann", "bob"]
    quota = {
        "entity": {"user": "ann"},
        "quota": "producer_byte_rate",
        "value": contents.facts["producer_byte_rate"],
    }
    assert answer(node, "quota", "list") == [quota]
    assert answer(node, "tenant", "describe", "acme")["limits"] == contents.facts["tenant_limits"]

    # Both users log in with their old passwords. The ACLs apply to ann, and bob sees only his tenant.
    ann = AdminClient(client_settings(node.login_address) | login("ann"))
    assert list(ann.list_topics(timeout=PATIENCE_S).topics) == ["orders"]
    assert read(node.login_address, {"orders": 1}, **login("bob")) == {
        "orders": contents.records["_tenant.acme.1.orders"]
    }


def take_jobs(node: Node, contents: Contents) -> None:
    """The share group gets the jobs that it has not accepted yet, up to a new one."""
    last = f"job-{contents.sent_count}"
    with producing(node.bootstrap) as producer:
        contents.send(producer, [("jobs", 0, None, last)])
    expected = [*contents.facts.pop("waiting_jobs", ()), last]
    assert node.command("consume", "jobs", "--share", "workers", "--max", len(expected)).split() == expected


def check_erasure_finds_restored_topic(node: Node) -> None:
    report = answer(node, "erase", "people", "--key", "p-1", "--follow", "--dry-run")
    assert sorted(copy["copy"] for copy in report["copies"]) == ["topic people", "topic people-again"]


def check_mirror(node: Node, contents: Contents) -> None:
    """The mirror goes on, and its topic gets the history id and the legal hold that older releases did not store."""
    upstream = in_place(Node(node.directory.with_name("upstream")))
    with serving(upstream):
        node.command("mirror", "alter", "upstream", "--from", upstream.bootstrap)
        with producing(upstream.bootstrap) as producer:
            contents.send(producer, [("mirrored", 0, "today", "after the upgrade")])
        contents.await_records(node.bootstrap, "mirrored", "the mirror goes on")
        admin = AdminClient(client_settings(node.bootstrap))
        until(
            lambda: topic_settings(admin, "mirrored").get("legal.hold") == "true",
            "the hold is copied",
            PATIENCE_S,
        )
        contents.settings["mirrored"]["legal.hold"] = "true"
        history_id = base64.urlsafe_b64decode(contents.facts["history_id"] + "==")
        until(lambda: history_id_of(node, "mirrored") == history_id, "the history id is copied", PATIENCE_S)


def history_id_of(node: Node, topic: str) -> bytes:
    with Admin(node.bootstrap) as admin:
        histories = admin.perform(lambda cluster: look_up_histories(cluster.topology, [topic]), "the history")
    return histories[topic].history_id


def check_tiering_restarts(node: Node, contents: Contents) -> None:
    """An end of tiering that was not recorded is recorded, by a new leader epoch, before tiering begins again."""
    node.command("topic", "config", "untiered", "--set", "remote.storage.enable=true")
    contents.settings["untiered"]["remote.storage.enable"] = "true"
    until(lambda: not [*node.directory.glob("untiered-0/*.log")], "the topic is tiered again", PATIENCE_S)
    contents.await_records(node.bootstrap, "untiered", "the store serves the topic")
    metadata = b"".join(path.read_bytes() for path in node.directory.glob("__cluster_metadata-0/*.log"))
    assert b"rafka.tiering.ended" in metadata


def check_store_is_marked(node: Node) -> None:
    store = node.directory.with_name("store")
    for marks in ("owners/*/*", "backups/*/owners/*"):
        until(lambda marks=marks: [*store.glob(marks)], f"the store has {marks}", PATIENCE_S)


# ---- a backup --------------------------------------------------------------------------------------


def as_restored(contents: Contents) -> Contents:
    contents.settings["diskless"] = {"remote.storage.enable": "true"}
    return contents


def check_backup(folder: Path) -> None:
    """Restore the release's last point, with a copy of the store, because the new cluster adds to it."""
    contents, new = as_restored(Contents.load(folder)), folder / "from-backup"
    shutil.copytree(folder / "store", new / "store")
    shutil.copy(folder / "keys", new)
    command_of(ROOT, "backup", "verify", "--store", new / "store")
    command_of(ROOT, "restore", "--store", new / "store", "--data-dir", new / "data", "--keep-expired")
    node = Node(new / "data").with_services()
    with serving(node):
        compare_single(node, contents)
        take_jobs(node, contents)
        write_more(node, contents)
        contents.compare(node.bootstrap)


def check_pin(folder: Path) -> None:
    """A cluster that the release has restored keeps its objects in the backup, after their points have expired."""
    contents, original = as_restored(Contents.load(folder)), Node(folder / "data").with_services()
    old_chains = [*folder.glob("store/backups/*/chains/*")]
    with serving(original):
        original.command("topic", "delete", "forked", "tiered", "--force")
        original.command("backup", "enable", "--every", "100ms", "--keep", "1s", "--full-every", "1s")
        until(lambda: not any(map(Path.exists, old_chains)), "the old points expire", PATIENCE_S)
        until(
            lambda: answer(original, "backup", "status")["pinned_bytes"], "the pin keeps objects", PATIENCE_S
        )
    restored = in_place(Node(folder / "restored").with_services())
    with serving(restored):
        compare_single(restored, contents)


# ---- a tombstone, and a crash ----------------------------------------------------------------------


def check_compacted(folder: Path) -> None:
    contents, node = Contents.load(folder), in_place(Node(folder / "data"))
    # Before the cleaner first runs, rule out a cleaning for the last record, so that only the horizon can start one.
    with_idle_cleaner = Node(node.directory)
    with_idle_cleaner.settings["log.cleaner.backoff.ms"] = 3_600_000
    with serving(with_idle_cleaner):
        contents.configure(with_idle_cleaner.bootstrap, "prices", "min.cleanable.dirty.ratio", "0.99")
        contents.compare(with_idle_cleaner.bootstrap)
    contents.drop("prices", lambda row: row["value"] is None)
    with serving(node):
        contents.await_records(node.bootstrap, "prices", "the tombstone goes although nothing is written")
    with serving(node):
        contents.compare(node.bootstrap)


def check_crashed(folder: Path) -> None:
    contents, node = Contents.load(folder), in_place(Node(folder / "data"))
    assert any(node.directory.glob("journal/*")) == (contents.level >= 200)
    with serving(node):
        if "ledger" in contents.records:
            with producing(node.bootstrap, **{"transactional.id": "teller"}):
                pass  # the producer's successor aborts the open transaction
        contents.compare(node.bootstrap)
        write_more(node, contents)
        node.kill()
    with serving(node):
        contents.compare(node.bootstrap)


# ---- a cluster -------------------------------------------------------------------------------------


def check_cluster(folder: Path) -> None:
    contents, nodes = Contents.load(folder), [*map(in_place, cluster_in(folder))]
    first, _, shortened = nodes
    with serving(*nodes):
        await_in_sync(nodes)
        contents.compare(first.bootstrap)
        write_more(first, contents)
        await_raised_levels(first)
    if contents.level >= 200:
        assert "log shortened log=shortened-0 end=0 was=3" in shortened.output()
    assert [*folder.glob("*/.high-watermarks")] == []
    with serving(*nodes):
        await_in_sync(nodes)
        contents.compare(first.bootstrap)
        for node in nodes:
            node.kill()
    for partition in ("shortened-0", "orders-0"):
        replicas = {
            b"".join(map(Path.read_bytes, sorted(node.directory.glob(f"{partition}/*.log"))))
            for node in nodes
        }
        assert len(replicas) == 1, partition


def await_in_sync(nodes: list[Node]) -> None:
    admin = AdminClient(client_settings(nodes[0].bootstrap))
    addresses = {node.bootstrap for node in nodes}

    def is_in_sync() -> bool:
        cluster = admin.list_topics(timeout=PATIENCE_S)
        partitions = [
            partition for topic in cluster.topics.values() for partition in topic.partitions.values()
        ]
        has_moved = {f"{broker.host}:{broker.port}" for broker in cluster.brokers.values()} == addresses
        return has_moved and all(len(partition.isrs) == len(nodes) for partition in partitions)

    until(is_in_sync, "all replicas are in sync", PATIENCE_S)
