"""A simulated cluster that begins with the brokers of the previous release, and can be upgraded to this version."""

from functools import partial

from rafka.client.errors import check
from rafka.client.script import call
from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from rafka.core.api.update_features_response import UpdateFeaturesResponse
from rafka.core.metadata.features import PREVIOUS_RELEASE, RELEASE, RELEASE_FEATURE
from rafka.core.metadata.nodes.releases import node_releases, previous_release, release_level
from rafka.core.shape import evolve
from rafka.sim.upgrade.release import ReleasedBroker
from rafka.sim.upgrade.rollout import is_serving
from rafka.sim.world.cluster import cluster, current_broker
from tests.mirrors.pair import SETTINGS, Site
from tests.releases import PREVIOUS, require_commit


class Installation:
    """The version that each node of one cluster starts with. Pass `make_broker` to `cluster`."""

    def __init__(self, created_by=PREVIOUS_RELEASE):
        """If an older release has created the data directories, nobody has finalized the upgrade from it."""
        require_commit(PREVIOUS)
        self.created_by = created_by
        self.upgraded_nodes = set()

    def make_broker(self, settings, identity, entropy, quorum):
        identity = evolve(identity, created_by=self.created_by)
        if identity.node_id in self.upgraded_nodes:
            return current_broker(settings, identity, entropy, quorum)
        return ReleasedBroker(settings, (), identity, entropy, quorum)


class ReleasedSite(Site):
    """A site whose hosts boot through an `Installation`."""

    def __init__(self, world, name, installation):
        super().__init__(world, name)
        self._installation = installation

    @property
    def is_serving(self):
        return all(map(is_serving, self.hosts))

    def upgrade(self):
        """Restart the nodes one by one with this version, and finalize the upgrade."""
        self.restart_upgraded()
        self.finalize()

    def restart_upgraded(self):
        for node_id, host in enumerate(self.hosts, 1):
            host.crash(power=False)
            self._installation.upgraded_nodes.add(node_id)
            self.serve()
            self.until(partial(self._has_rejoined, node_id))
        self.until(lambda: all(release_level(node.image) == PREVIOUS_RELEASE for node in self.nodes()))

    def finalize(self):
        # A node registers as a broker and as a controller, and the second registration may come later.
        self.until(lambda: all(set(node_releases(node.image).values()) <= {RELEASE} for node in self.nodes()))
        self.script(_finalize)
        self.until(lambda: not any(previous_release(node.image) for node in self.nodes()))

    def _has_rejoined(self, node_id):
        """Whether every node knows of a node's new version, and all replicas are in sync."""
        others = [node.image for node in self.nodes() if node.image.node_id != node_id]
        if any(image.brokers[node_id].features[RELEASE_FEATURE] != (0, RELEASE) for image in others):
            return False
        topics = [topic for node in self.nodes() for topic in node.image.topics.values()]
        partitions = [partition for topic in topics for partition in topic.partitions]
        return all(len(partition.isr) == len(partition.replicas) for partition in partitions)


def _finalize(_topology):
    update = FeatureUpdateKey(feature=RELEASE_FEATURE, max_version_level=RELEASE)
    request = UpdateFeaturesRequest(feature_updates=[update], timeout_ms=1000)
    response = yield from call(request, UpdateFeaturesResponse)
    check(response.error_code, "the upgrade", response.error_message)


def unfinalized(world, created_by, settings=SETTINGS):
    """Add a single broker of the previous release, on which nobody has finalized the upgrade from an older one."""
    installation = Installation(created_by)
    world.add_cluster(
        "north", cluster(["north-1"], settings, "north-cluster", make_broker=installation.make_broker)
    )
    north = ReleasedSite(world, "north", installation)
    north.serve()
    return north


def image(site):
    return site.nodes()[0].image
