"""The operator as the chart installs it, under its own role, on a real API server and with real nodes."""

import pytest

from rafka.tls.authority import new_authority
from tests.connect.services import MARKS
from tests.operator import scenarios
from tests.operator.site import merged

pytestmark = MARKS


def test_a_secure_cluster_is_created_and_rolled_under_load(site):
    site.install_operator()
    site.create("Secret", "certificates", None, data=site.certificates(new_authority()))
    scenarios.begin(site, tlsSecret="certificates")
    scenarios.a_roll_restarts_each_node_once(site)
    scenarios.end(site)


def test_the_schemas_refuse_mistakes(site):
    def refusal(method, kind, name, spec):
        before = site.get(kind, name) or {
            "apiVersion": "rafka.io/v1alpha1",
            "kind": kind,
            "metadata": {"name": name},
        }
        path = site.path(kind, name if method == "PUT" else "")
        status, answer = site.request(
            method, f"{path}?fieldValidation=Strict", merged(before, {"spec": spec})
        )
        assert status in (400, 422), spec
        return answer["message"]

    site.create_cluster()
    site.create("RafkaTopic", "orders")
    for spec, words in [
        ({"nodes": 2}, "two nodes can spare none"),
        ({"nodes": 1}, "a single node"),
        ({"voters": 4}, "supported values"),
        ({"voters": 5}, "more voters than nodes"),
        ({"logins": False}, "logins cannot change"),
        ({"tlsSecret": "certificates"}, "TLS cannot be turned on"),
        ({"storage": {"className": "fast"}}, "className cannot change"),
        ({"storage": {"size": "20 GB"}}, "spec.storage.size"),
        ({"superUsers": ["ann;User:bob"]}, "spec.superUsers"),
        ({"image": None}, "spec.image: Required"),
        ({"node": 5}, 'unknown field "spec.node"'),
    ]:
        assert words in refusal("PUT", "RafkaCluster", "shop", spec)
    for name in ("shop.east", "1shop", "s" * 41):
        assert "a name begins with a letter" in refusal("POST", "RafkaCluster", name, {"image": "rafka"})
    assert "topicName cannot change" in refusal("PUT", "RafkaTopic", "orders", {"topicName": "other"})
    assert "spec.partitions" in refusal("PUT", "RafkaTopic", "orders", {"partitions": 0})
    assert "supported values" in refusal("POST", "RafkaUser", "ann", {"authentication": {"type": "scram"}})
    assert "spec.config: Required" in refusal("POST", "RafkaMirror", "east", {"paused": True})


@pytest.mark.long
@pytest.mark.parametrize("scenario", scenarios.ALL[1:], ids=lambda one: one.__name__)
def test_scenario(site, scenario):
    site.install_operator()
    scenarios.begin(site)
    scenario(site)
    scenarios.end(site)
