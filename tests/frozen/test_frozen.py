"""The data that each release wrote opens whole, can be added to, and survives a restart."""

from importlib import import_module

import pytest

from tests.frozen.archives import PARTS, RELEASES, unpack


@pytest.mark.timeout(400)
@pytest.mark.parametrize("part", PARTS)
@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
def test_the_data_of_a_release_opens_whole_and_goes_on(release, part, tmp_path):
    import_module(f"tests.frozen.{part}.check").check(release, unpack(release, part, tmp_path))
