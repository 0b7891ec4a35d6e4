"""The script that discovers the brokers of a cluster and the leaders of partitions."""

from collections.abc import Iterable

from rafka.client.errors import check
from rafka.client.network.topology import Topology, metadata_request, tenant_refusal
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import MetadataResponse


def fetch_metadata(names: Iterable[str] | None, topology: Topology | None = None) -> Steps[MetadataResponse]:
    """Fetch the metadata of these topics (None: all) from any broker, and update the topology if one is given."""
    response = yield from call(metadata_request(names), MetadataResponse)
    if refusal := tenant_refusal(response):
        raise refusal
    check(response.error_code, "metadata", resource="the metadata")
    if topology is not None:
        topology.learn(response)
    return response
