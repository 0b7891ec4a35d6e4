"""The manifest and the chart's plain cluster on a real API server. tests/package/test_deploy.py runs their commands."""

import pytest
import yaml

from tests.cli.process import ROOT
from tests.connect.services import MARKS, wait_until

pytestmark = MARKS
CHART = ROOT / "deploy/chart"
ID = "--set=cluster.id=q1Sh-9_ISia_zwGINzRvyQ"
PLAIN = "--set=operator.enabled=false,cluster.enabled=true"


def admitted_pods(control_plane, namespace, count):
    """The namespace enforces the `restricted` level, so a pod that exists has passed it."""

    def pods():
        found = control_plane.call("GET", f"/api/v1/namespaces/{namespace}/pods")["items"]
        return len(found) == count and found

    return wait_until(pods, f"{count} pods")


def test_the_manifest_passes_the_restricted_level(control_plane, namespace):
    for one in yaml.safe_load_all((ROOT / "deploy/kubernetes.yaml").read_text()):
        plural = f"{one['kind'].lower()}s".replace("ys", "ies")
        group = f"apis/{one['apiVersion']}" if "/" in one["apiVersion"] else "api/v1"
        control_plane.call("POST", f"/{group}/namespaces/{namespace}/{plural}?fieldValidation=Strict", one)
    admitted_pods(control_plane, namespace, 3)


@pytest.mark.parametrize("values", sorted(CHART.glob("examples/*.yaml")), ids=lambda path: path.stem)
def test_the_values_for_a_cloud_pass_the_restricted_level(control_plane, namespace, values):
    assert control_plane.helm("install", "shop", CHART, "-n", namespace, ID, "--values", values).stderr == ""
    (container,) = admitted_pods(control_plane, namespace, 3)[0]["spec"]["containers"]
    assert container["readinessProbe"]["httpGet"]["path"] == "/readyz/in-sync"
    claims = control_plane.call("GET", f"/api/v1/namespaces/{namespace}/persistentvolumeclaims")["items"]
    wanted = yaml.safe_load(values.read_text())["cluster"]["storage"]["className"]
    assert [one["spec"]["storageClassName"] for one in claims] == [wanted] * 3
    assert "NOT RUN THERE" in values.read_text()


def test_a_release_keeps_its_identity_its_pods_and_its_claims(control_plane, namespace):
    def upgrade(*words):
        return control_plane.helm("upgrade", "shop", CHART, "-n", namespace, "--reuse-values", *words)

    with pytest.raises(AssertionError, match=r"cluster\.id is required"):
        control_plane.helm("install", "shop", CHART, "-n", namespace, PLAIN)
    with pytest.raises(AssertionError, match=PLAIN.removeprefix("--set=")):
        control_plane.helm("install", "shop", CHART, "-n", namespace, ID)
    assert control_plane.helm("install", "shop", CHART, "-n", namespace, ID, PLAIN).stderr == ""
    before = [one["metadata"]["uid"] for one in admitted_pods(control_plane, namespace, 3)]
    peers = '--set-json=cluster.allowFrom=[{"namespaceSelector": {}}]'
    secrets = "--set=cluster.envFromSecrets={logins},image.pullSecrets={registry}"
    assert upgrade("--set=cluster.isNew=false,cluster.nodes=4", peers, secrets).stderr == ""
    assert [one["metadata"]["uid"] for one in admitted_pods(control_plane, namespace, 4)][:3] == before
    for change, why in {
        "cluster.voters=1": "cannot change",
        "cluster.id=AAAA-9_ISia_zwGINzRvyQ": "cannot change",
        "cluster.isNew=true": "not new",
        "cluster.nodes=2": "at least",
        "cluster.settings.listeners=x": "the chart sets",
        "cluster.node=5": "not allowed",
        "clusters.nodes=5": "not allowed",
        "cluster.allowFrom[0].namespaceSelector.matchLabel.team=shop": "not allowed",
        "cluster.nodes=3": "there are 4 nodes",
        "cluster.nodes=5,cluster.drainedTo=4": "will get replicas",
        "operator.enabled=true": "a release of its own",
    }.items():
        with pytest.raises(AssertionError, match=why):
            upgrade(f"--set={change}")
    with pytest.raises(AssertionError, match="write it in quotes"):
        upgrade('--set-json=cluster.settings={"log.flush.interval.ms": 9223372036854775807}')
    assert upgrade("--set=cluster.nodes=3,cluster.drainedTo=3").stderr == ""
    control_plane.helm("uninstall", "shop", "-n", namespace)
    claims = control_plane.call("GET", f"/api/v1/namespaces/{namespace}/persistentvolumeclaims")["items"]
    assert [one["metadata"].get("ownerReferences") for one in claims] == [None] * 4


def test_the_monitoring_objects_carry_the_operators_alerts(control_plane):
    options = "--set=operator.enabled=true,monitoring.enabled=true,monitoring.labels.release=prometheus"
    options += ",monitoring.loginSecret=scraper"
    rendered = yaml.safe_load_all(control_plane.helm("template", "shop", CHART, options).stdout)
    *monitors, rule = [manifest for manifest in rendered if manifest["apiVersion"].startswith("monitoring.")]
    assert [monitor["kind"] for monitor in monitors] == ["PodMonitor"] * 2
    assert monitors[1]["spec"]["podMetricsEndpoints"][0]["basicAuth"]["password"]["name"] == "scraper"
    assert rule["spec"] == yaml.safe_load((CHART / "files/operator-alerts.yaml").read_text())
    assert rule["metadata"]["labels"]["release"] == "prometheus"
    with pytest.raises(AssertionError, match="console needs a cluster"):
        control_plane.helm("template", "shop", CHART, options, "--set=console.enabled=true")


def test_the_default_is_the_operator_and_no_open_cluster(control_plane):
    kinds = {
        manifest["kind"]
        for manifest in yaml.safe_load_all(control_plane.helm("template", "shop", CHART).stdout)
    }
    assert kinds == {"ServiceAccount", "Role", "RoleBinding", "Deployment"}


def test_a_console_with_logins_needs_a_certificate_or_a_proxy(control_plane):
    words = ["template", "shop", CHART, "--set=console.enabled=true,console.userSecret=admin"]
    with pytest.raises(AssertionError, match=r"set console\.tlsSecret .* console\.args=\{--tls-proxy\}"):
        control_plane.helm(*words)
    assert "--tls-proxy" in control_plane.helm(*words, "--set=console.args={--tls-proxy}").stdout


def test_the_released_operators_image_gets_no_option_that_it_lacks(control_plane):
    for tag, has_metrics in (("0.2.0", False), ("0.3.0", True)):
        rendered = control_plane.helm(
            "template", "shop", CHART, f"--set=operator.enabled=true,image.tag={tag}"
        ).stdout
        assert ("--metrics-listen" in rendered, "livenessProbe" in rendered) == (has_metrics, has_metrics)
