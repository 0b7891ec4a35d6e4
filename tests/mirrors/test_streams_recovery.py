"""Exactly-once stream applications count their input once across a drill, a consistent failover and a failback.

Both clusters back up to SeaweedFS meanwhile, and the backups are restored at the end.
"""

from collections import Counter
from contextlib import contextmanager

import pytest

from rafka import testing
from rafka.core.metadata.mirrors.model import is_repartition_topic
from rafka.streams import Application, stream
from tests.cli.command import CommandLine, in_process
from tests.clients.support import until
from tests.connect import services
from tests.jvm.programs import application
from tests.jvm.support import HERE, MARKS
from tests.objects.servers import store_settings
from tests.streams.runtime.applications import QUICK

pytestmark = [*MARKS, *services.MARKS, pytest.mark.long, pytest.mark.timeout(900)]
WORDS = ("1", "2", "3")
"""They are also valid JSON, which `rafka.streams` reads by default."""
TOPICS = {"words": 2, "words-counts": 1, "python-counts": 1}
IN_PYTHON = stream("words").repartition(name="spread").count(name="counts").to("python-counts")
SETTINGS = QUICK | {"group.min.session.timeout.ms": 1000}


def send(cluster, rounds=1):
    cluster.produce("words", *((word, word) for word in WORDS * rounds))


def counts(cluster, topic):
    """Return each word's last committed count, and check that no count was committed twice."""
    updates = [(key, int(value)) for key, value in cluster.records(topic)]
    assert len(set(updates)) == len(updates), f"{topic} repeats a count"
    return dict(updates)


def has_counted_all(cluster):
    wanted = Counter(key for key, _ in cluster.records("words"))
    return counts(cluster, "words-counts") == counts(cluster, "python-counts") == wanted


@contextmanager
def applications(cluster, folder):
    """Run the word count on Kafka Streams and on `rafka.streams`, each with an empty state directory."""
    folder.mkdir()
    java = str(HERE / "streams" / "WordCount.java"), cluster.bootstrap, "words", str(folder / "java")
    settings = (
        "processing.guarantee=exactly_once_v2",
        "session.timeout.ms=6000",
        "repartition.purge.interval.ms=200",
    )
    options = {"name": "python", "state_dir": folder / "python", "commit_interval_ms": 100}
    options["gaps"] = "skip"  # a drill is not atomic across partitions
    with application(folder / "log", *java, *settings), Application(IN_PYTHON, cluster.bootstrap, **options):
        yield


def count_all(cluster, folder):
    with applications(cluster, folder):
        send(cluster)
        until(lambda: has_counted_all(cluster), "both applications have counted every word once", 90)
    commands = CommandLine(cluster.bootstrap)
    until(
        lambda: all(group["state"] == "Empty" for group in commands.json("group list")),
        "the sessions have ended",
    )


def check_backup(cluster, store):
    """Check that a broker can serve the cluster's backup, and that the backup has all committed counts."""
    commands = CommandLine(cluster.bootstrap)
    commands("backup status --wait 120")
    options = [f"--set={name}={text}" for name, text in store.items()]
    topics = ("words-counts", "python-counts")
    pairs = [f"--topic={topic}=restored-{topic}" for topic in topics]
    for words in (("backup", "verify", "--start"), ("restore", *pairs, "-b", cluster.bootstrap)):
        done = in_process(*words, *options)
        assert done.returncode == 0, done.stdout + done.stderr
    for topic in topics:
        assert cluster.records(f"restored-{topic}") == cluster.records(topic)


def test_applications_count_once_across_a_drill_a_failover_and_a_failback(tmp_path, s3):
    endpoint, secret_key = s3.settings["endpoint"], s3.settings["secret_key"]
    east_store, west_store = (
        store_settings(f"s3://lake/recovery-{site}", endpoint, secret_key=secret_key)
        for site in ("east", "west")
    )
    with (
        testing.cluster(topics=TOPICS, settings=SETTINGS | east_store) as east,
        testing.cluster(settings=SETTINGS | west_store) as west,
    ):
        at_east, at_west = CommandLine(east.bootstrap), CommandLine(west.bootstrap)
        at_east("backup enable --every 2s")
        at_west("backup enable --every 2s")

        def await_point(meanwhile=lambda: None):
            def has_point():
                meanwhile()
                return at_west.json("mirror describe east")["point_age_seconds"] is not None

            until(has_point, "a point is copied")

        with applications(east, tmp_path / "production"):
            send(east, 5)
            until(lambda: has_counted_all(east), "production has started", 90)
            at_west(f"mirror create east --from {east.bootstrap} --set consistent.interval.ms=600000")
            await_point()
            at_west("mirror failover east --drill --newest")
            count_all(west, tmp_path / "drill")
            assert (
                "only for a drill"
                in at_east(f"mirror reverse east --from {west.bootstrap} --force", 1).stderr
            )
            send(east, 2)
            rejoined = at_west.json("mirror rejoin east")
            # The drill's applications may delete repartition records that the source has not deleted yet.
            recopied = [partition["topic"] for partition in rejoined["partitions"] if partition["recopied"]]
            assert [topic for topic in recopied if not is_repartition_topic(topic)] == []

            # The point falls while the applications are busy, and the mirror then copies much that is newer.
            await_point(meanwhile=lambda: send(east))
            send(east, 5)
            until(
                lambda: has_counted_all(east) and has_counted_all(west), "the copy is ahead of the point", 120
            )
        east.kill()

        assert "words-counts.unmirrored" in at_west.json("mirror failover east")["saved"]
        send(west, 10)
        count_all(west, tmp_path / "failover")

        east.start()
        until(
            lambda: all(group["state"] == "Empty" for group in at_east.json("group list")),
            "the sessions have ended",
        )
        at_east(f"mirror reverse east --from {west.bootstrap}")
        at_east("mirror promote east")
        count_all(east, tmp_path / "failback")

        # Both backups have gone on through truncations: by the drill and the failover, and by the reversal.
        check_backup(east, east_store)
        check_backup(west, west_store)
