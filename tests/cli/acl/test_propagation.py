"""`rafka acl add` against a broker that hears of the new ACL late."""

from functools import partial

import pytest

from rafka.core.api.create_acls_response import AclCreationResult, CreateAclsResponse
from rafka.core.api.describe_acls_response import DescribeAclsResource, DescribeAclsResponse
from rafka.core.api.list_config_resources_response import ListConfigResourcesResponse
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseBroker
from rafka.core.errors import ErrorCode
from tests.cli.command import CommandLine

CREATED = CreateAclsResponse(results=[AclCreationResult()])
KNOWN = DescribeAclsResponse(resources=[DescribeAclsResource()])
REFUSED = DescribeAclsResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)


@pytest.fixture
def add(scripted):
    host, port = scripted.socket.getsockname()
    scripted.answers |= {
        "MetadataRequest": MetadataResponse(
            brokers=[MetadataResponseBroker(node_id=1, host=host, port=port)]
        ),
        "ListConfigResourcesRequest": ListConfigResourcesResponse(),
        "CreateAclsRequest": CREATED,
    }
    return partial(CommandLine(scripted.bootstrap), "acl add --for app write orders")


@pytest.mark.parametrize("last", [KNOWN, REFUSED])
def test_adding_ends_when_the_broker_has_the_acl_or_no_longer_tells(scripted, add, last):
    descriptions = [DescribeAclsResponse(), last]
    scripted.answers["DescribeAclsRequest"] = lambda _: descriptions.pop(0)
    add()
    assert descriptions == []


def test_adding_succeeds_although_the_wait_fails(scripted, add):
    def store_and_refuse(_):
        scripted.lacking = (MetadataResponse.API_KEY,)
        return CREATED

    scripted.answers["CreateAclsRequest"] = store_and_refuse
    assert "orders" in add().stdout
