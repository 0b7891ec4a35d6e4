"""Histories that Porcupine, Knossos and Elle have published are judged as their authors do."""

import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.sim.check.edn import read_edn, things_in
from rafka.sim.check.history import HistoryError
from rafka.sim.check.judge import judge

PUBLISHED = Path(__file__).with_name("published")
OBJECTS = {
    "knossos-immediate-failure.edn": False,
    "knossos-rollback.edn": True,
    "knossos-cas-register-bug.edn": True,
    "knossos-rethink-fail-minimal.edn": False,
    "knossos-bad-analysis.edn": False,
    "porcupine-etcd-002.jsonl": True,
    "porcupine-etcd-097.jsonl": False,
}
"""Whether each is linearizable."""


def check(name, *options):
    return CliRunner().invoke(rafka, ["check", str(PUBLISHED / name), *options])


def test_every_published_history_is_judged() -> None:
    there = {path.name for path in PUBLISHED.iterdir()} - {"README.md"}
    assert there == {*OBJECTS, "elle-paper-example.edn", "elle-si-without-g-single.edn"}


@pytest.mark.parametrize("name", OBJECTS)
def test_a_register_is_linearizable_or_not(name) -> None:
    answer = check(name)
    assert answer.exit_code == (0 if OBJECTS[name] else 1), answer.output
    assert "judged as register" in answer.output


@pytest.mark.parametrize(
    ("name", "isolation", "anomaly"),
    [
        ("elle-paper-example.edn", "read-committed", ""),
        ("elle-paper-example.edn", "snapshot-isolation", "G-single"),
        ("elle-si-without-g-single.edn", "snapshot-isolation", ""),
        ("elle-si-without-g-single.edn", "serializable", "G2"),
    ],
)
def test_transactions_are_isolated_or_not(name, isolation, anomaly) -> None:
    answer = check(name, "--isolation", isolation)
    assert answer.exit_code == bool(anomaly), answer.output
    assert answer.output.startswith(f"not valid: {anomaly};" if anomaly else "valid: judged as txn")


# ---- EDN -------------------------------------------------------------------------------------------------


def test_edn_is_read() -> None:
    text = """; a comment
    {:a 1, "b \\n" [nil true :c/d] :e #{2.5 -3N} 7 #inst "2026" :f (sym #jepsen.Op{:x "}"})} ; and the end
    """
    assert list(things_in(text)) == [
        {"a": 1, "b \n": [None, True, "c/d"], "e": [-3, 2.5], "7": "2026-01-01", "f": ["sym", {"x": "}"}]}
    ]
    assert list(things_in(" ; nothing")) == []


@pytest.mark.parametrize(
    "text",
    ["[1", "\n]", "{:a}", '"open', "(]", "{:type :invoke} 3", "1/0", "#uuid 1", "[" * 5000 + "]" * 5000],
    ids=range(9),
)
def test_text_that_is_not_a_history_is_refused(text, tmp_path) -> None:
    with pytest.raises(HistoryError):
        read_edn(text)
    path = tmp_path / "history.edn"
    path.write_text(text)
    assert CliRunner().invoke(rafka, ["check", str(path)]).exit_code == 2


def test_without_the_library_the_error_names_it(monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "edn_format", None)
    answer = check("knossos-rollback.edn")
    assert (answer.exit_code, answer.output.split("run: ")[1]) == (2, "pip install edn-format\n")


def test_a_log_of_jepsen_has_numbers_for_keys_and_a_nemesis() -> None:
    history = read_edn(
        """
        {:process :nemesis, :type :info, :f :kill, :value nil, :time 5, :index 0}
        {:process 0, :type :invoke, :f :send, :value [[:send 3 1]], :time 9, :index 1}
        {:process 0, :type :ok, :f :send, :value [[:send 3 [0 1]]], :time 8, :index 2}
        {:process 1, :type :invoke, :f :poll, :value [[:poll]], :time 9, :index 3}
        {:process 1, :type :ok, :f :poll, :value [[:poll {3 [[0 1]]}]], :time 9, :index 4}
        """
    )
    assert history.keys == ["3"]
    assert judge(history).valid


KAFKA = """
{:type :invoke, :f :send, :value [[:send 0 1] [:send 0 2]], :process 0, :time 1, :index 0}
{:type :ok, :f :send, :value [[:send 0 [0 1]] [:send 0 [1 2]]], :process 0, :time 2, :index 1}
{:type :info, :f :start-partition, :value :majority, :process :nemesis, :time 3, :index 2}
{:type :invoke, :f :poll, :value [[:poll]], :process 3, :time 4, :index 3}
{:type :ok, :f :poll, :value [[:poll {0 [[0 1]]}]], :process 3, :time 5, :index 4}
{:type :invoke, :f :crash, :value nil, :process 0, :time 6, :index 5}
{:type :info, :f :crash, :value nil, :process 0, :time 7, :index 6}
{:type :invoke, :f :debug-topic-partitions, :value (0), :process 3, :time 8, :index 7}
{:type :ok, :f :debug-topic-partitions, :value {0 {:leader "n1"}}, :process 3, :time 9, :index 8}
{:type :invoke, :f :assign, :value (0), :seek-to-beginning? true, :process 3, :time 10, :index 9}
{:type :ok, :f :assign, :value (0), :seek-to-beginning? true, :process 3, :time 11, :index 10}
{:type :invoke, :f :poll, :value [[:poll]], :poll-ms 1000, :process 3, :time 12, :index 11}
{:type :ok, :f :poll, :value [[:poll {0 [[0 1] [1 2]]}]], :poll-ms 1000, :process 3, :time 13, :index 12}
"""
"""The end of a Jepsen Kafka test: a client crashes, partitions are inspected, and all records are reread."""


def test_the_final_polls_of_a_test_of_kafka_are_read():
    assert judge(read_edn(KAFKA)).violations == []
    assert judge(read_edn(KAFKA.replace(":seek-to-beginning? true, ", ""))).violations == [
        "nonmonotonic-poll"
    ]
