"""What a task accepts, without a broker."""

import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import accumulate
from pathlib import Path
from typing import Any

import pydantic
import pytest

from rafka.client.jobs.records import encode
from rafka.jobs import Jobs
from rafka.jobs.schedules import next_cron_time


class Address(pydantic.BaseModel):
    city: str


@dataclass
class Parcel:
    to: Address


@dataclass
class Letter(Parcel):
    stamp: int


def ship(parcel: Parcel, weight: float = 1, note=None) -> None:  # type: ignore[no-untyped-def]
    pass


PARCEL = Parcel(Address(city="Tromsø"))


def test_arguments_arrive_as_they_were_given() -> None:
    signature = Jobs("a").task(ship).signature
    stored = encode(signature.encode([PARCEL], {"note": {"sizes": (1, 2)}}))
    assert signature.decode(stored) == {"parcel": PARCEL, "note": {"sizes": [1, 2]}}


@pytest.mark.parametrize(
    ("arguments", "refusal", "message"),
    [
        ({}, TypeError, "missing a required argument"),
        ({"parcel": PARCEL, "colour": 1}, TypeError, "unexpected keyword"),
        ({"parcel": {"to": {}}}, TypeError, "the argument parcel of ship"),
        ({"parcel": Letter(PARCEL.to, 1)}, TypeError, "would arrive as Parcel"),
        ({"parcel": PARCEL, "weight": float("nan")}, TypeError, "Expected `float`"),
        ({"parcel": PARCEL, "note": object()}, TypeError, "cannot be stored as JSON"),
        ({"parcel": PARCEL, "note": datetime(2030, 1, 1, tzinfo=UTC)}, TypeError, "annotate its type"),
        ({"parcel": PARCEL, "note": {1: 2}}, TypeError, "would arrive as {'1': 2}"),
        ({"parcel": PARCEL, "note": "x" * 300_000}, ValueError, "the limit is 262,144"),
    ],
)
def test_a_wrong_argument_is_refused(
    arguments: dict[str, Any], refusal: type[Exception], message: str
) -> None:
    with pytest.raises(refusal, match=message):
        Jobs("a").task(ship).enqueue(**arguments)


@pytest.mark.parametrize(
    "options",
    [
        {"retry": 3},
        {"retries": -1},
        {"timeout": "soon"},
        {"timeout": 0},
        {"rate": "10"},
        {"rate": "0/s"},
        {"rate_per": "parcel"},
        {"one_at_a_time": "customer"},
        {"priority": 1},
        {"reject_on": "ValueError"},
    ],
    ids=str,
)
def test_a_wrong_option_is_refused(options: Any) -> None:
    with pytest.raises((TypeError, ValueError), match=next(iter(options))):
        Jobs("a").task(ship, **options)


def test_other_mistakes_are_refused_before_anything_is_sent() -> None:
    jobs = Jobs("a")
    task = jobs.task(ship)
    with pytest.raises(ValueError, match="already has a task ship"):
        jobs.task(lambda: None, name="ship")
    with pytest.raises(TypeError, match=r"the parameter \*rest"):
        jobs.task(lambda *rest: None)
    with pytest.raises(TypeError, match="missing a required argument"):
        jobs.cron("* * * * *")(ship)
    with pytest.raises(ValueError, match="no cron expression"):
        jobs.cron("0 0 31 2 *")
    with pytest.raises(ValueError, match="no time zone"):
        jobs.cron("* * * * *", zone="Oslo")
    with pytest.raises(ValueError, match="with a time zone"):
        task.using(at=datetime(2030, 1, 1))  # noqa: DTZ001
    with pytest.raises(ValueError, match="cannot be unique"):
        jobs.all([task.using(unique=True).call(PARCEL)]).enqueue()
    with pytest.raises(ValueError, match="the limit is 8,388,608"):
        jobs.all([task.call(PARCEL, note="x" * 200_000)] * 50).enqueue()


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        ("2027-03-27T12:00", ["2027-03-28T01:00", "2027-03-29T00:30"]),  # 02:30 is skipped
        ("2027-10-30T12:00", ["2027-10-31T00:30", "2027-11-01T01:30"]),  # 02:30 comes twice
        ("2027-10-31T01:10", ["2027-11-01T01:30", "2027-11-02T01:30"]),  # in the repeated hour
    ],
)
def test_a_time_of_day_comes_once_at_a_change_of_summer_time(after: str, expected: list[str]) -> None:
    first, *wanted = (
        int(datetime.fromisoformat(f"{text}Z").timestamp() * 1000) for text in [after, *expected]
    )
    times = accumulate(
        wanted, lambda time, _: next_cron_time("30 2 * * *", "Europe/Oslo", time), initial=first
    )
    assert list(times)[1:] == wanted


TYPED = """
from rafka.jobs import Jobs
jobs = Jobs("a")
@jobs.task(retries=1)
async def count(name: str) -> int: return 1
@jobs.task
def total(counts: list[int], tip: int) -> str: return ""
count.using(delay=1).enqueue("a").result() + 1
jobs.all([count.call("a")]).then(total, tip=1).enqueue().result().upper()
count.using(delay=1).enqueue(7)  # wrong
count.enqueue("a").result().upper()  # wrong
count.call("a").then(total, tip=1)  # wrong
jobs.all([count.call("a")]).then(total)  # wrong
"""


@pytest.mark.long
def test_a_type_checker_sees_a_tasks_signature(tmp_path: Path) -> None:
    (tmp_path / "typed.py").write_text(TYPED)
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", str(tmp_path / "typed.py")]
    report = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    flagged = {int(line.split(":")[1]) for line in report.splitlines() if ": error" in line}
    assert flagged == {number for number, line in enumerate(TYPED.splitlines(), 1) if "# wrong" in line}, (
        report
    )
