"""These seeds found their bugs without a journal, and take the same course only without one."""

import pytest

from rafka.sim.runs import single_node


@pytest.fixture(autouse=True)
def _without_journal(monkeypatch):
    monkeypatch.setattr(single_node, "JOURNAL_SEEDS", 1 << 64)
