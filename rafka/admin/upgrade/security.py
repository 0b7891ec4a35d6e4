"""Finds the running brokers that this version would not start as they are, or whose metrics it would withhold."""

from collections.abc import Iterator, Mapping

from rafka.client.configs import config_values, skip_refused
from rafka.client.network.topology import Topology
from rafka.client.reports.probes.prober import impatient
from rafka.client.script import Steps
from rafka.common.formats.settings.exposure import open_listeners, why_metrics_are_withheld
from rafka.common.formats.settings.idle_protections import idle_protections
from rafka.core.config.quorum import controller_names
from rafka.core.config.resource_types import BROKER
from rafka.core.config.sources import STATIC


def security_repairs(topology: Topology) -> Steps[list[str]]:
    """Return the repairs of each broker's own settings."""
    repairs = []
    for node in sorted(topology.addresses):
        script = config_values(BROKER, [str(node)], on_refusal=skip_refused, source=STATIC, node=node)
        settings = (yield from impatient(script)).get(str(node))
        if settings is None:
            repairs.append(f"the settings of node {node} need DescribeConfigs on the cluster to be checked")
        else:
            repairs += (f"node {node} {repair}" for repair in _repairs(settings))
    return repairs


def _repairs(settings: Mapping[str, str]) -> Iterator[str]:
    # A password is described without its value.
    settings = {
        name: text or ("hidden" if name.endswith(".password") else "") for name, text in settings.items()
    }
    for error in idle_protections(settings):
        yield f"will not start with {error}"
    # A broker does not say where `listeners` came from. --listen and the image both name theirs PLAINTEXT, and
    # never open a controller listener.
    exposed = open_listeners(settings)
    if (listener := exposed.get("PLAINTEXT")) and exposed.keys().isdisjoint(controller_names(settings)):
        yield (
            f"asks for no login at {listener}: if that comes from --listen or from the image's defaults, it will not "
            f"start until you add --secure, or set listeners={listener} in its file or as KAFKA_LISTENERS"
        )
    if why := why_metrics_are_withheld(settings):
        yield f"will refuse to serve /metrics, since {why}"
