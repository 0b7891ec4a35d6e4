"""The conditional append rests on a broker's treatment of unknown producer ids, so it is tried on Apache Kafka too."""

import pytest

from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from rafka.web.rest.app import rest_app
from tests.jvm.apache import kafka
from tests.jvm.conftest import java  # noqa: F401 – a fixture
from tests.web.registry.support import ok, race
from tests.web.support import served

pytestmark = [pytest.mark.jvm, pytest.mark.usefixtures("java")]


def test_two_registries_and_the_http_api(tmp_path):
    with kafka(tmp_path) as address:
        access = ClusterAccess(address)
        with served(registry_app(access)) as one, served(registry_app(access)) as other:
            race(one, other, "raced")
        with served(rest_app(access)) as http:
            page = ok(http.get("/v3/clusters/-/topics/_schemas/records"))
    assert [one["value"]["data"]["id"] for one in page["data"]] == list(range(1, 25))
