"""The registry, the HTTP API and the console on Apache Kafka.

The registry's conditional append rests on a broker's treatment of unknown producer ids.
"""

from types import SimpleNamespace

import pytest

from rafka.client import Producer
from rafka.web.clients import ClusterAccess
from rafka.web.console.app import VIEWS
from rafka.web.registry.app import registry_app
from rafka.web.rest.app import rest_app
from tests.cli.process import until
from tests.jvm.apache import kafka
from tests.jvm.conftest import java  # noqa: F401 – a fixture
from tests.web.console.support import commit, console_of
from tests.web.registry.support import ok, race
from tests.web.support import served

pytestmark = [pytest.mark.jvm, pytest.mark.usefixtures("java")]


def check_console(cluster):
    origin = {
        f"__connect.errors.{name}": text
        for name, text in (("topic", b"t"), ("partition", b"0"), ("offset", b"0"))
    }
    with console_of(cluster) as console:
        for name in ("t", "t.dlq"):
            assert "Created the topic" in console.go("/topics").press("Create", name=name).text
        with Producer(cluster.bootstrap) as producer:
            for value in (b"a", b"b"):
                producer.send("t.dlq", value, headers=origin)
        queue = console.go("/dead-letters").click("t.dlq").press("Redrive").press("Redrive letter")
        assert "Redrove 1 letter." in queue.press("Redrive all").press("Redrive all").text
        assert console.go("/topics/t").values == ["a", "b"]
        commit(cluster, "g", {("t", 0): 1})
        assert [row[:2] for row in console.go("/topics/t/groups").rows] == [["g", "1"]]
        until(lambda: "Status Healthy" in console.go("/").text, "the cluster is healthy")
        statuses = {}
        for path in VIEWS.keys() - {
            "/schema",
            "/connector",
            "/jobs/{application}",
            "/pipeline",
            "/login/oidc",
            "/login/oidc/callback",
        }:
            topic = "t.dlq" if path.startswith("/dead-letters") else "t"
            page = console.go(path.format(topic=topic, partition=0, offset=0, broker=1), id="g")
            statuses[path] = page.status
        assert {path: status for path, status in statuses.items() if status != 200} == {}


@pytest.mark.long
def test_two_registries_the_http_api_and_the_console(tmp_path):
    """One test, so that several workers do not each start Kafka."""
    with kafka(tmp_path) as address:
        access = ClusterAccess(address)
        with served(registry_app(access)) as one, served(registry_app(access)) as other:
            race(one, other, "raced")
        with served(rest_app(access)) as http:
            page = ok(http.get("/v3/clusters/-/topics/_schemas/records"))
            for path in ("broker-configs", "brokers/1/configs", "topics/-/partitions/-/reassignment"):
                ok(http.get(f"/v3/clusters/-/{path}"))
        assert [one["value"]["data"]["id"] for one in page["data"]] == list(range(1, 25))
        check_console(SimpleNamespace(bootstrap=address))
