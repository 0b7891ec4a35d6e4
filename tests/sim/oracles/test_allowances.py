"""The table of allowances agrees with the manual and with the promises, and counts its uses."""

from pathlib import Path

from rafka.sim.oracles.allowances import ALLOWANCES, DAMAGED_LOG, EVERY_PROMISE, LYING_DISK, AllowanceUses
from rafka.sim.report.invariants import meaning

MANUAL = Path(__file__).parents[3] / "docs/internals/allowances.md"


def row_of(allowance):
    check = "resumes" if allowance.is_temporary else "ends"
    return f"| `{allowance.name}` | {allowance.reason} | {', '.join(allowance.weakens)} | {check} |"


def test_the_manual_has_exactly_the_allowances_of_the_source():
    rows = [line for line in MANUAL.read_text("utf-8").splitlines() if line.startswith("| `")]
    assert rows == [row_of(allowance) for allowance in ALLOWANCES.values()]


def test_every_allowance_names_promises_that_exist():
    for allowance in ALLOWANCES.values():
        assert allowance.weakens, allowance.name
        unknown = [name for name in allowance.weakens if name != EVERY_PROMISE and not meaning(name)]
        assert unknown == [], allowance.name


def test_an_allowance_is_counted_only_when_its_condition_holds():
    uses = AllowanceUses()
    assert uses.allows(DAMAGED_LOG)
    assert uses.allows(DAMAGED_LOG, when=True)
    assert not uses.allows(LYING_DISK, when=False)
    assert uses.counts == {"damaged-log": 2}
