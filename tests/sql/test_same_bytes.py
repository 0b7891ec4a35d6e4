"""A view writes and stores the same bytes as in the previous release, so either can continue the other."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.releases import PREVIOUS, ROOT, source_of

PROGRAM = Path(__file__).with_name("written_bytes.py")
LONG_GROUPS = [pytest.param(group, marks=pytest.mark.long) for group in ("other", "generated", "nexmark")]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("group", ["short", *LONG_GROUPS])
def test_a_view_writes_and_stores_the_bytes_of_the_previous_release(group, tmp_path_factory):
    release = source_of(
        PREVIOUS, tmp_path_factory.getbasetemp(), with_tests=group in ("generated", "nexmark")
    )
    command = [sys.executable, PROGRAM, group, release]
    expected, actual = (
        json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(checkout)}))
        for checkout in (release, ROOT)
    )
    assert actual.keys() == expected.keys()
    for case, places in expected.items():
        assert group == "generated" or "v 0" in places or "v 1" in places, case
        assert actual[case].keys() == places.keys(), case
        for place, records in places.items():
            assert actual[case][place] == records, (case, place)
