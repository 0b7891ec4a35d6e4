"""The operator's readers of resources, and its command without an API server."""

import json
import tomllib

import pytest
from click.testing import CliRunner

from rafka.cli.operator.command import operator
from rafka.formats.settings.errors import SettingError
from rafka.operator.cluster import cluster_of
from rafka.operator.manifests import REVISION, SETTINGS, pod_template
from rafka.operator.objects import bytes_of


def template(**spec):
    resource = {"metadata": {"name": "shop", "namespace": "test"}, "spec": {"image": "rafka:1", **spec}}
    resource["metadata"]["creationTimestamp"] = "2026-03-01T12:00:00Z"
    return pod_template(cluster_of(resource))["metadata"]["annotations"]


@pytest.mark.parametrize(
    ("config", "words"),
    [
        ({"listeners": "PLAINTEXT://:1"}, "the operator sets this"),
        ({"broker.id": 7}, "the operator sets this"),
        ({"super.users": "User:ann"}, "the operator sets this"),
        ({"metrics.password": "open sesame"}, r"write \$\{env:NAME\}"),
        ({"num.partitions": "many"}, "num.partitions"),
        ({"num.partitionz": "${env:COUNT}"}, "num.partitions"),
        ({"default.replication.factor": 4}, "there are only 3 node"),
        ({"log": {"retention": 1}}, "expected text"),
    ],
)
def test_a_setting_with_which_no_node_would_start_is_refused(config, words):
    with pytest.raises(SettingError, match=words) as refusal:
        template(config=config)
    assert "sesame" not in str(refusal.value)


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ({"restore": {"source": "a"}}, "name the object store"),
        ({"restore": {"source": "a", "store": "/b", "at": "2026-03-01T12:00:01Z"}}, "after the creation"),
        ({"restore": {"source": "a", "store": "/b", "at": "15m"}}, "expected a time"),
        ({"rackLabel": "zone", "config": {"broker.rack": "a"}}, "spec.rackLabel sets this"),
    ],
)
def test_fields_that_cannot_work_are_refused(spec, words):
    with pytest.raises(SettingError, match=words):
        template(**spec)


def test_settings_reach_the_nodes_as_they_were_written():
    rack = 'a "b"\\ \n$(POD) \x7f 🙂'
    config = {"broker.rack": rack, "log.retention.ms": 6.048e8, "metrics.password": "${env:WORD}"}
    found = tomllib.loads(template(config=config)[SETTINGS])
    assert [found[key] for key in config] == [rack, "604800000", "${env:WORD}"]


def test_only_what_a_pod_has_changes_its_revision():
    same = [{}, {"nodes": 7, "voters": 5}, {"storage": {"size": "1Ti"}}, {"allowInterruption": True}]
    others = [{"image": "rafka:2"}, {"superUsers": ["ann"]}, {"pod": {"annotations": {"restart": "1"}}}]
    assert len({template(**one)[REVISION] for one in same}) == 1
    assert len({template(**one)[REVISION] for one in (*same, *others)}) == 4


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("20Gi", 20 << 30),
        ("1500M", 15e8),
        ("1.5Ti", 3 << 39),
        ("1e9", 1e9),
        ("2E", 2e18),
        ("5k", 5000),
        ("1500m", 1.5),
    ],
)
def test_sizes_are_read_as_kubernetes_spells_them(text, size):
    assert bytes_of(text) == size


def test_the_definitions_are_printed():
    items = json.loads(CliRunner().invoke(operator, ["--definitions"]).stdout)["items"]
    assert [one["spec"]["names"]["kind"] for one in items] == [
        "RafkaCluster",
        "RafkaTopic",
        "RafkaUser",
        "RafkaMirror",
    ]


@pytest.mark.parametrize(
    ("server", "files", "words"),
    [
        (None, {}, "this is no pod of Kubernetes"),
        ("http://127.0.0.1:1", {}, "give https://HOST:PORT"),
        ("https://127.0.0.1:1", {}, "token: No such file"),
        ("https://127.0.0.1:1", {"token": "t", "namespace": "a/b", "ca.crt": ""}, "the name of a namespace"),
        (
            "https://127.0.0.1:1",
            {"token": "t\r\n", "namespace": "\ufeffa\r\n", "ca.crt": "x"},
            "certificates in PEM",
        ),
    ],
)
def test_a_missing_account_is_explained(tmp_path, monkeypatch, server, files, words):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    for name, text in files.items():
        (tmp_path / name).write_text(text, "utf-8")
    done = CliRunner().invoke(
        operator, ["--account", str(tmp_path), *(["--server", server] if server else [])]
    )
    assert words in str(done.exception)
