"""Clients and followers get the responses of the previous release to scripts of valid and malformed requests."""

import pytest

from rafka.core.config.combinations import TopicKind
from tests.core.node.datapath.recorded.script import (
    SCENARIOS,
    SEEDS,
    digest_of,
    recorded_digests,
    transcript,
)

QUICK = ["one-tenant-1", "one-acls-1", "three-plain-1"]


def assert_as_recorded(name):
    hint = f"`python -m tests.core.node.datapath.recorded diff {name}` shows the difference"
    assert digest_of(transcript(name)) == recorded_digests()[name], hint


@pytest.mark.parametrize("name", QUICK)
def test_a_few_scripts_get_the_recorded_responses(name):
    assert_as_recorded(name)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_every_script_gets_the_recorded_responses(scenario, seed):
    assert_as_recorded(f"{scenario}-{seed}")


def test_every_kind_of_topic_has_a_script():
    assert {kind.name.lower() for kind in TopicKind} <= {scenario.split("-")[1] for scenario in SCENARIOS}
