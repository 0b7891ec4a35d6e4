"""The release check starts the programs of bench/, and none is forgotten."""

import pytest

from tools import try_benchmarks
from tools.source_tree import ROOT
from tools.try_benchmarks import LEFT_OUT, TINY_LOADS


def test_every_listed_program_exists():
    assert [name for name in TINY_LOADS | LEFT_OUT if not (ROOT / "bench" / name).exists()] == []


def test_every_program_is_listed():
    assert try_benchmarks.unlisted_programs() == []


def test_a_program_without_a_load_or_a_reason_fails_the_check(monkeypatch):
    monkeypatch.delitem(TINY_LOADS, "log.py")
    with pytest.raises(SystemExit, match=r"Add these programs .* log\.py"):
        try_benchmarks.main()


def test_a_program_that_fails_is_named_with_its_output(monkeypatch, capsys):
    monkeypatch.setitem(TINY_LOADS, "log.py", "--batches many")
    with pytest.raises(SystemExit, match=r"have failed: log\.py"):
        try_benchmarks.main("log.py")
    assert "invalid int value: 'many'" in capsys.readouterr().out
