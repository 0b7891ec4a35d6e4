"""requirements.lock pins what pyproject.toml requires, and nothing in it belongs to one machine."""

import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
LINES = (ROOT / "requirements.lock").read_text("utf-8").splitlines()
PINS = [Requirement(line) for line in LINES if not line.startswith("#")]
NOT_PINNED = {"rafka", "setuptools"}


def applies(requirement, python):
    marker = requirement.marker
    return marker is None or marker.evaluate({"python_version": python, "python_full_version": f"{python}.0"})


def test_every_line_is_a_name_and_one_version():
    assert [pin for pin in PINS if pin.url or [one.operator for one in pin.specifier] != ["=="]] == []


@pytest.mark.parametrize("python", ["3.11", "3.12", "3.13", "3.14", "3.15"])
def test_every_requirement_has_a_pin_in_its_range(python):
    pinned = {pin.name: next(iter(pin.specifier)).version for pin in PINS if applies(pin, python)}
    lists = [
        PROJECT["build-system"]["requires"],
        PROJECT["project"]["dependencies"],
        *PROJECT["project"]["optional-dependencies"].values(),
        *PROJECT["dependency-groups"].values(),
    ]
    unmet = [
        str(one)
        for one in (Requirement(line) for lines in lists for line in lines)
        if (name := canonicalize_name(one.name)) not in NOT_PINNED
        and applies(one, python)
        and not (name in pinned and one.specifier.contains(pinned[name], prereleases=True))
    ]
    assert unmet == [], "run `make lock`"
