"""A node from before the previous release is refused while it runs, and holds nothing up once it has stopped."""

import pytest

from rafka.core.metadata.features import ADVERTISED_FEATURES, RELEASE_FEATURE
from rafka.core.metadata.nodes import brokers, controllers
from rafka.core.metadata.nodes.releases import release_level
from rafka.core.node.cluster import old_nodes
from rafka.core.node.startup import Stage
from tests.core.node.fleet import Fleet

pytestmark = pytest.mark.pure

REFUSAL = (
    "node 2 runs Rafka 0.4.0, which 0.6.0 cannot work with: upgrade the cluster to 0.5.0 first, or stop all its "
    "nodes and start them with 0.6.0"
)


def old_cluster():
    """Return controller 1 and broker 2, which have registered as 0.4.0."""
    fleet = Fleet(1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(ADVERTISED_FEATURES, RELEASE_FEATURE, (0, 400))
        patch.setattr(brokers, "is_left_behind", lambda *_: False)
        for module in (brokers, controllers, old_nodes):
            patch.setattr(module, "is_too_old", lambda _: False)
        fleet.found(1, "controller")
        fleet.add(2, "broker")
        fleet.serve()
        fleet.wait(1_000)
    return fleet


def test_a_new_controller_stops_at_the_heartbeat_of_an_old_broker_and_leaves_it_running():
    fleet = old_cluster()
    controller, broker = fleet.hosts[1], fleet.hosts[2]
    controller.boot()
    fleet.until(lambda: controller.stage is Stage.FAILED)
    assert controller.node.member.fatal_error == REFUSAL
    assert (release_level(controller.image), broker.stage) == (400, Stage.SERVING)


def test_the_level_rises_although_a_stopped_broker_keeps_its_old_registration():
    fleet = old_cluster()
    controller = fleet.hosts[1]
    fleet.down.add(2)
    controller.boot()
    fleet.until(lambda: release_level(controller.image) == 500)
    assert (controller.stage, controller.image.brokers[2].features[RELEASE_FEATURE]) == (
        Stage.SERVING,
        (0, 400),
    )


def test_an_old_broker_that_returns_to_an_upgraded_cluster_stops_and_the_controller_says_why():
    fleet = old_cluster()
    controller, broker = fleet.hosts[1], fleet.hosts[2]
    fleet.down.add(2)
    controller.boot()
    fleet.until(lambda: release_level(controller.image) == 500)
    fleet.down.discard(2)
    fleet.until(lambda: broker.stage is Stage.FAILED)
    assert controller.stage is Stage.SERVING
    assert ("node too old", {"node": 2, "reason": REFUSAL}) in controller.notes
