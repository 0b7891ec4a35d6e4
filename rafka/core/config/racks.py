"""The settings of a cluster over several sites, each of which is a rack."""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.setting import ConfigType, Setting
from rafka.core.errors import ConfigError

MIN_RACKS: Final = "min.insync.racks"
RACK_LIMIT: Final = "min.insync.racks.limit"
AUTO_LIMIT: Final = "min.insync.racks.auto.limit.enable"
LEADER_RACK: Final = "preferred.leader.rack"
CLUSTER_WIDE: Final = (MIN_RACKS, RACK_LIMIT, AUTO_LIMIT)
"""Leaders and the controller must agree on these, so only the metadata log can set them."""

TOPIC_RACK_ROWS: Final = (
    Setting(
        MIN_RACKS,
        ConfigType.INT,
        "1",
        "The minimum number of racks that must have an in-sync replica for a produce with acks=all to be "
        "accepted. Rafka only.",
        low=1,
        synonyms=(MIN_RACKS,),
    ),
    Setting(
        LEADER_RACK,
        ConfigType.STRING,
        "",
        "The rack whose replicas are preferred as leaders. If empty, no rack is preferred. Rafka only.",
        synonyms=(LEADER_RACK,),
    ),
)
"""The definitions of the topic settings. A synonym is the name of the broker setting that gives the default."""
RACK_ROWS: Final = (
    Setting(
        RACK_LIMIT,
        ConfigType.INT,
        None,
        f"An upper limit on the {MIN_RACKS} of all topics, for use while a rack is down. Rafka only.",
        low=1,
        dynamic=True,
    ),
    Setting(
        AUTO_LIMIT,
        ConfigType.BOOLEAN,
        "false",
        f"Whether the controller sets {RACK_LIMIT} when all brokers of a rack are fenced, and removes the "
        "limit once enough racks are in sync again. Rafka only.",
        dynamic=True,
    ),
)
"""The definitions of the settings that exist only for the cluster."""


def limited(min_racks: int, cluster: Mapping[str, str]) -> int:
    """Return a topic's min.insync.racks, capped by the RACK_LIMIT in the cluster-wide settings if they have one."""
    return min(min_racks, int(cluster.get(RACK_LIMIT, min_racks)))


def check_static_racks(given: Mapping[str, str]) -> None:
    """Refuse a cluster-wide setting at the start of one node. Raises: ConfigError."""
    for name in CLUSTER_WIDE:
        if name in given:
            remedy = f"run `rafka broker config --set {name}={given[name]}` once the cluster is up"
            raise ConfigError(name, given[name], "all nodes must have the same value", remedy)
