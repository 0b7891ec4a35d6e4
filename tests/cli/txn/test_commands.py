"""The commands and the test helpers on topics with transactions."""

import uuid
from contextlib import ExitStack, suppress
from functools import partial
from types import SimpleNamespace

import pytest

from rafka import testing
from rafka.cli.records.producer import InputProducer
from rafka.client import Closed, Consumer, Fenced, Producer
from rafka.client.producer.transaction_requests import TransactionRequests
from rafka.client.reports import transactions
from rafka.testing.waits import WaitTimeout
from tests.cli.command import CommandLine
from tests.client.interfaces import until

UNCOMMITTED = "--isolation read_uncommitted"


@pytest.fixture(scope="module")
def broker():
    with testing.broker() as running:
        yield running


@pytest.fixture
def cli(broker):
    yield CommandLine(broker.bootstrap)
    broker.heal()


@pytest.fixture
def name(broker, cli):
    """A topic and transactional id. Its offsets: a, b, commit, x, abort, c, commit, y, abort."""
    name = f"client-{uuid.uuid4().hex[:12]}"
    broker.create_topic(name)
    for good, bad in (("a b", "eA== !"), ("c", "eQ== !")):
        assert cli(f"produce {name} {good} --transactional-id {name}").stdout.startswith("committed")
        assert (
            "no record was committed"
            in cli(f"produce {name} --base64 {bad} --transactional-id {name}", 2).stderr
        )
    until(lambda: cli.json(f"txn describe {name}")["state"] == "CompleteAbort")
    return name


def test_consume_skips_markers_and_by_default_aborted_records(cli, name):
    for options, expected in {
        f"--to-end {UNCOMMITTED}": "abxcy",
        f"--tail 2 {UNCOMMITTED}": "cy",
        "--to-end": "abc",
        "--tail 2": "bc",
        "-p 0 -o 3 -e": "c",
        f"-g {name} -e": "abc",
    }.items():
        assert cli(f"consume {name} {options}").stdout.split() == list(expected), options
    assert cli.json(f"group describe {name}")["partitions"][0]["lag"] == 0


def test_the_library_skips_aborted_records_by_default(broker, name):
    with Consumer(broker.bootstrap, name, auto_offset_reset="earliest") as consumer:
        assert [next(consumer).value for _ in range(3)] == [b"a", b"b", b"c"]


def test_consume_to_the_end_waits_for_an_open_transaction(broker, cli, name, monkeypatch):
    with Producer(broker.bootstrap, transactional_id=name) as producer, ExitStack() as transaction:
        transaction.enter_context(producer.transaction())
        producer.send(name, b"d")
        broker.produce(name, "e")
        clock = SimpleNamespace(monotonic=lambda: 0, sleep=lambda _: transaction.close())
        monkeypatch.setattr("rafka.cli.records.bounds.time", clock)
        assert cli(f"consume {name} -e").stdout.split() == list("abcde")


def test_the_helpers_count_only_committed_records(broker, cli, name):
    assert [value for _, value in broker.wait_for(name, 3)] == [b"a", b"b", b"c"]
    assert len(broker.records(name, isolation_level="read_uncommitted")) == 5
    cli(f"group reset-offsets {name} -t {name} --to-offset 2 --execute")
    with pytest.raises(WaitTimeout):
        broker.wait_for_commit(name, name, timeout_s=0)
    cli(f"group reset-offsets {name} --to-offset 6 --execute")
    broker.wait_for_commit(name, name)


def test_an_open_transaction_is_shown_and_aborted(broker, cli, name):
    assert "no transaction to abort" in cli(f"txn abort {name}", 1).stderr
    with (
        Producer(broker.bootstrap, transactional_id=name) as producer,
        suppress(Fenced),
        producer.transaction() as transaction,
    ):
        producer.send(name, b"open")
        broker.produce(name, "d")
        for options, printed in {"--tail 1": "c", "-e": "abc", "-p 0 -o 10 -e": ""}.items():
            result = cli(f"consume {name} {options} --timeout 0.5", 3)
            assert result.stdout.split() == list(printed)
            assert f"an open transaction holds back {name}-0 from offset 9" in result.stderr
        assert cli(f"consume {name} -e -n 2 --timeout 0.5").stdout.split() == list("ab")
        with pytest.raises(WaitTimeout, match=r"open transaction hides \S+ from offset 9"):
            broker.wait_for(name, 4, timeout_s=0)
        assert [name, "Ongoing"] in [row[:2] for row in cli.rows("txn list --open")]
        assert cli.rows(f"txn describe {name}")[-1] == [name, "0"]
        assert cli.json(f"txn list --hanging -t {name}") == []
        assert cli(f"txn abort {name}").stdout.startswith("aborted")
    assert transaction.state == "aborted"
    assert cli(f"consume {name} -e").stdout.split() == list("abcd")


@pytest.mark.parametrize(
    ("owner", "step", "sentence"),
    [
        (TransactionRequests, "initialize", "had committed its transaction first"),
        (transactions, "offsets_at", "may have committed first"),
    ],
)
def test_an_abort_that_a_commit_overtakes_says_so(broker, cli, name, monkeypatch, owner, step, sentence):
    original = getattr(owner, step)
    with Producer(broker.bootstrap, transactional_id=name) as producer, ExitStack() as transaction:
        transaction.enter_context(producer.transaction())
        producer.send(name, b"won").result()

        def after_the_commit(*arguments):
            transaction.close()
            broker.wait_for(name, 4)
            return original(*arguments)

        monkeypatch.setattr(owner, step, after_the_commit)
        assert sentence in cli(f"txn abort {name}", 1).stderr
    assert cli(f"consume {name} -e").stdout.split() == [*"abc", "won"]


def test_a_transaction_that_has_lost_its_coordinator_is_found_and_aborted():
    with testing.broker() as broker:
        cli = CommandLine(broker.bootstrap)
        with (
            Producer(broker.bootstrap, transactional_id="gone") as producer,
            suppress(Closed),
            producer.transaction(),
        ):
            producer.send("t", b"stray")
            producer._driver.stop()
        broker.produce("t", "later")
        cli("topic delete __transaction_state --force")
        assert "--execute" in cli("txn abort --hanging -t t").stderr
        assert [(one["topic"], one["start_offset"]) for one in cli.json("txn list --hanging")] == [("t", 0)]
        cli("txn abort --hanging --execute")
        assert cli("consume t -e").stdout == "later\n"


def test_produce_speaks_transaction_version_1(broker, cli, name, monkeypatch):
    monkeypatch.setattr(
        "rafka.cli.records.produce.InputProducer", partial(InputProducer, transaction_version_max=1)
    )
    cli(f"produce {name} d --transactional-id {name}-1")
    assert broker.wait_for(name, 4)[-1] == (None, b"d")
    assert cli.json(f"txn describe {name}-1")["epoch"] == 0


def test_produce_repeats_a_commit_and_says_when_its_outcome_is_unknown(broker, cli, name):
    broker.drop_acks("EndTxn", times=1)
    cli(f"produce {name} d --transactional-id {name}")
    until(lambda: cli.json(f"txn describe {name}")["state"] == "CompleteCommit")
    broker.drop_acks("EndTxn")
    assert "may or may not" in cli(f"produce {name} e --transactional-id {name} --retry-for 0", 1).stderr
    assert [value for _, value in broker.wait_for(name, 5)][3:] == [b"d", b"e"]


@pytest.mark.parametrize(
    ("line", "code", "text"),
    [
        ("txn describe nobody", 1, "no such transactional id"),
        ("txn abort", 2, "either"),
        ("txn list -t a", 2, "--hanging"),
        ("produce t a --transactional-id x --acks 1", 2, "--acks all"),
        ("produce t a --transaction-timeout 5", 2, "--transactional-id"),
    ],
)
def test_mistakes_are_explained(cli, line, code, text):
    assert text in cli(line, code).stderr


@pytest.mark.parametrize("command", ["produce t a --transactional-id", "txn describe", "group describe"])
def test_an_overlong_name_is_refused(cli, command):
    assert "at most 32767 bytes" in cli(f"{command} {'x' * 32768}", 1).stderr
