"""The data that each release wrote opens whole, can be added to, and survives a restart."""

from importlib import import_module

import pytest

from tests.frozen.archives import PARTS, RELEASES, unpack

pytestmark = pytest.mark.timeout(400)
*OLDER, PREVIOUS = RELEASES


def check(release, part, folder):
    import_module(f"tests.frozen.{part}.check").check(release, unpack(release, part, folder))


@pytest.mark.parametrize("part", PARTS)
def test_the_data_of_the_previous_release_opens_whole_and_goes_on(part, tmp_path):
    check(PREVIOUS, part, tmp_path)


@pytest.mark.sampled("release")
@pytest.mark.parametrize("release", OLDER, ids=lambda release: release.name)
def test_the_brokers_of_an_older_release_open_whole_and_go_on(release, tmp_path):
    check(release, "broker", tmp_path)


@pytest.mark.sampled("release")
@pytest.mark.parametrize("release", OLDER[1:], ids=lambda release: release.name)
def test_the_programs_of_an_older_release_open_whole_and_go_on(release, tmp_path):
    """The first release had only the broker and the client."""
    check(release, "programs", tmp_path)
