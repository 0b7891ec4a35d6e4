"""A running `consume` while the cluster changes. Each step happens between two polls."""

import json
import signal
import sys

import pytest
from click.testing import CliRunner

from rafka import testing
from rafka.cli.main import rafka
from rafka.cli.records import session
from rafka.cli.records.output import RecordPrinter
from rafka.client.group import coordinator
from rafka.core.api.offset_fetch_request import OffsetFetchRequest
from rafka.core.errors import ErrorCode
from tests.cli.process import until
from tests.cli.records.polls import between_polls


@pytest.mark.parametrize("in_group", [False, True])
def test_a_pattern_follows_new_partitions_and_new_and_deleted_topics(run, topic, monkeypatch, in_group):
    def grow():
        run("topic", "alter", topic, "--partitions", 4)
        run("produce", topic, "-p", 3, "partition")

    def replace():
        run("topic", "delete", f"{topic}-old", "--force")
        run("produce", f"{topic}-new", "topic")

    run("produce", f"{topic}-old", "before the start")
    monkeypatch.setattr(session, "METADATA_AGE_S", 0)
    between_polls(monkeypatch, grow, replace)
    result = run("consume", f"{topic}*", "-n", 2 + in_group, "--timeout", 30, *["-g", topic] * in_group)
    assert result.stdout == "before the start\n" * in_group + "partition\ntopic\n"


def test_a_rebalance_skips_nothing_in_a_partition_without_a_commit(run, topic, monkeypatch):
    def change():
        run("produce", topic, "x")
        run("topic", "alter", topic, "--partitions", 4)

    monkeypatch.setattr(session, "METADATA_AGE_S", 0)
    between_polls(monkeypatch, change)
    assert run("consume", topic, "-g", topic, "-n", 1, "--timeout", 30).stdout == "x\n"


def test_tail_follows_without_a_gap(run, topic, monkeypatch):
    run("produce", topic, "a", "b")
    between_polls(monkeypatch, lambda: run("produce", topic, "c"))
    assert run("consume", topic, "--tail", 1, "--follow", "-n", 2).stdout == "b\nc\n"


@pytest.mark.parametrize("is_terminal", [False, True])
def test_only_a_terminal_gets_the_waiting_hint(bootstrap, topic, monkeypatch, capsys, is_terminal):
    monkeypatch.setattr(session, "HINT_AFTER_S", 0)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    rafka.main(["consume", topic, "--timeout", "0", "-b", bootstrap], standalone_mode=False)
    assert capsys.readouterr().err.count("waiting for new records; --from-beginning") == is_terminal


def test_a_member_commits_all_that_it_has_printed_when_sigterm_comes(run, topic, monkeypatch):
    run("produce", topic, "a", "b")
    between_polls(monkeypatch, lambda: signal.raise_signal(signal.SIGTERM))
    assert run("consume", topic, "-g", topic, "--from-beginning", code=143).stdout == "a\nb\n"
    assert run("consume", topic, "-g", topic, "-e").stdout == ""


def test_a_member_does_not_commit_a_batch_whose_printing_is_interrupted(run, topic, monkeypatch):
    for value in "abc":
        run("produce", topic, "-p", 0, value)

    def take(printer, batch, real=RecordPrinter.take):
        if batch.start == 1:
            signal.raise_signal(signal.SIGTERM)
        return real(printer, batch)

    with monkeypatch.context() as patch:
        patch.setattr(RecordPrinter, "take", take)
        assert run("consume", topic, "-g", topic, "-e", code=143).stdout == "a\n"
    assert run("consume", topic, "-g", topic, "-e").stdout == "b\nc\n"


def test_a_member_commits_no_further_than_its_end_inside_a_batch(run, topic):
    lines = "".join(json.dumps({"value": value, "timestamp": 1000 * ord(value)}) + "\n" for value in "abc")
    run("produce", topic, "-p", 0, "--json-lines", stdin=lines)
    assert run("consume", topic, "-g", topic, "--until", "1970-01-01T00:01:38").stdout == "a\n"
    assert run("consume", topic, "-g", topic, "-e").stdout == "b\nc\n"


def test_a_member_waits_for_a_pending_commit(run, topic, monkeypatch):
    run("produce", topic, "a", "b")
    run("consume", topic, "-g", topic, "-e", "-n", 1)
    call, pending = coordinator.call, [True, True]

    def call_during_a_transaction(request, *rest, **options):
        answer = yield from call(request, *rest, **options)
        if isinstance(request, OffsetFetchRequest) and pending and pending.pop():
            for partition in answer.groups[0].topics[0].partitions:
                partition.committed_offset = -1
                partition.error_code = ErrorCode.UNSTABLE_OFFSET_COMMIT if request.require_stable else 0
        return answer

    monkeypatch.setattr(coordinator, "call", call_during_a_transaction)
    assert run("consume", topic, "-g", topic, "-e").stdout == "b\n"
    assert not pending


def test_no_record_follows_a_refused_one_into_its_partition(run, name):
    run("topic", "create", name, "--partitions", 1, "--config", "max.message.bytes=1000")
    result = run("produce", name, "a", "b", "c", "x" * 2000, "d", "e", "f", "g", code=1)
    assert result.stderr.startswith(f"sent 3 record(s) to {name} before this:\n")
    assert run("consume", name, "-e").stdout == "a\nb\nc\n"


def test_no_record_is_skipped_after_an_unclean_election(monkeypatch):
    with testing.cluster() as cluster:

        def run(*words):
            result = CliRunner().invoke(rafka, [*words, "-b", cluster.bootstrap], catch_exceptions=False)
            assert result.exit_code == 0, result.stderr
            return result

        def partition():
            return json.loads(run("topic", "describe", "t", "--json").stdout)["partitions"][0]

        def lose_the_leader():
            leader.kill()
            follower.start()
            until(lambda: partition()["leader"] == follower_id, "the follower leads")
            run("produce", "t", *"wxyz")

        cluster.create_topic(
            "t", replication_factor=2, unclean_leader_election_enable=True, min_insync_replicas=1
        )
        leader_id, follower_id = partition()["replicas"]
        leader, follower = cluster.node(leader_id), cluster.node(follower_id)
        run("produce", "t", "a")
        assert run("consume", "t", "-g", "g", "-e").stdout == "a\n"
        follower.stop()
        run("produce", "t", "b", "c")
        assert run("consume", "t", "-g", "g", "-e").stdout == "b\nc\n"
        between_polls(monkeypatch, lose_the_leader)
        result = run("consume", "t", "--from-beginning", "-n", "7", "--timeout", "60")
        assert result.stdout.split() == list("abcwxyz")
        assert "t-0 was truncated: back from offset 3 to 1" in result.stderr
        assert run("consume", "t", "-g", "g", "-e").stdout.split() == list("wxyz")
