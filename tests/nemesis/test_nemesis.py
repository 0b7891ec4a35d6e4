"""Real clients run a bank while real nodes are killed, frozen and cut off. NEMESIS_SEEDS, as `7` or `7..9`, picks the rounds."""

import json
import os

import pytest

from tests.jvm.conftest import java  # noqa: F401 – a fixture
from tests.nemesis.background_load import background_load
from tests.nemesis.bank import open_bank
from tests.nemesis.clients import commands
from tests.nemesis.faults import KINDS, Nemesis
from tests.nemesis.hosts import hosts
from tests.nemesis.judge import LEDGER, judge

pytestmark = [pytest.mark.jvm, pytest.mark.usefixtures("java")]
FIRST, _, LAST = os.environ.get("NEMESIS_SEEDS", "1..5").partition("..")
SEEDS = range(int(FIRST), int(LAST or FIRST) + 1)


def run_round(directory, seed, kinds):
    programs = commands()
    with hosts(directory) as cluster, background_load(cluster), open_bank(cluster, programs, seed) as bank:
        Nemesis(cluster, seed, bank.progress, bank.note).run(kinds)
    assert cluster.incomplete_segments > 0, "a kill has lost writes that were only in the journal"
    return bank


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_short_round_keeps_the_books_and_would_not_with_one_record_less(tmp_path):
    bank = run_round(tmp_path, SEEDS[0], ["power_cut", "isolate", "kill"])
    events = [json.loads(line) for line in bank.history.read_text().splitlines()]
    commits = (one for one in events if (one.get("type"), one.get("f")) == ("ok", "txn"))
    _, key, lost = next(commits)["value"][0]
    for event in events:
        if event.get("f") == "poll" and event["type"] == "ok" and lost in event["value"][0][1].get(key, ()):
            event["value"][0][1][key].remove(lost)
    doctored = tmp_path / "doctored.jsonl"
    doctored.write_text("\n".join(map(json.dumps, events)))
    books = bank.books | {LEDGER: [one for one in bank.books[LEDGER] if one[1] != lost[1]]}
    checked, transfer, statement = judge(doctored, [books])
    assert "lost-write" in checked
    assert "changes the total" in transfer
    assert lost[1] in statement


@pytest.mark.long
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("seed", SEEDS)
def test_a_round_of_every_fault_keeps_the_books(tmp_path, seed):
    run_round(tmp_path, seed, KINDS)
