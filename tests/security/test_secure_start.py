"""`rafka run --secure`, and the test broker and cluster with secure=True."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import confluent_kafka
import kafka
import pytest
from click.testing import CliRunner

from rafka import testing
from rafka.cli.main import rafka
from rafka.cli.settings.files import read_config
from rafka.client import Admin, AuthenticationFailed, NotAuthorized, Producer
from rafka.common.tls.authority import hosts_of
from rafka.common.tls.stores import key_pair_of, read_stores
from rafka.io.secure_setup import prepare_secure_setup
from tests.cli.process import ENVIRONMENT, running
from tests.clients.support import PATIENCE
from tests.security.support import command, secure_process


def test_a_secure_test_broker_serves_its_helpers_and_its_users_only():
    with testing.broker(secure=True, topics={"orders": 1}) as broker:
        broker.produce("orders", "one")
        broker.create_user("alice")
        broker.restart()
        assert (
            "orders"
            in confluent_kafka.Producer(broker.client_settings()).list_topics(timeout=PATIENCE).topics
        )
        with closing(kafka.KafkaProducer(**broker.client_settings(style="kafka-python"))) as producer:
            producer.send("orders", b"two").get(PATIENCE)
        for security, error in [
            (broker.client_settings("alice", style="java"), NotAuthorized),
            (None, AuthenticationFailed),
        ]:
            with Producer(broker.bootstrap, security=security) as producer, pytest.raises(error):
                producer.send("orders", b"refused")
        assert broker.records("orders") == [(None, b"one"), (None, b"two")]
        keys = Path(broker.client_settings()["ssl.ca.location"]).parent
    assert not keys.exists()


def test_a_secure_test_cluster_fails_over():
    with testing.cluster(secure=True, topics={"orders": 1}) as cluster:
        with Producer(cluster.bootstrap, security=cluster.client_settings()) as producer:
            producer.send("orders", b"one")
            cluster.leader("orders").kill()
            producer.send("orders", b"two")
        cluster.create_user("alice")
        with Admin(cluster.bootstrap, security=cluster.client_settings("alice")) as admin:
            assert admin.list_topics() == []
        assert len(cluster.records("orders")) == 2


def test_existing_data_is_secured_and_a_changed_password_outlasts_a_restart(tmp_path):
    with testing.broker(data_dir=tmp_path / "data") as broker:
        broker.produce("orders", "old")
    other = tmp_path / "data-secure" / "admin.librdkafka.properties"
    with secure_process(tmp_path) as admin:
        first = read_config(str(other))["sasl.password"]
        command("user password admin -o", admin, config=admin)
    printed = (tmp_path / "output").read_text()
    assert all(
        words in printed for words in ("sasl.jaas.config=", "ssl.ca.location=", "sasl_username='admin'")
    )
    with secure_process(tmp_path):
        assert read_config(str(other))["sasl.password"] != first
        assert command("consume orders --tail 1", config=other).stdout == "old\n"
    assert {path.name for path in other.parent.iterdir() if path.stat().st_mode & 0o077} == {"ca.pem"}
    forgotten = CliRunner().invoke(
        rafka, ["run", "--listen", "127.0.0.1:0", "--data-dir", str(tmp_path / "data")]
    )
    assert "has run with --secure" in forgotten.stderr


@pytest.mark.long
def test_the_manual_leads_back_in_after_the_loss_of_all_keys_and_passwords(tmp_path):
    shop = tmp_path / "shop.properties"
    with secure_process(tmp_path) as admin:
        command("user create shop -o", shop, config=admin)
        command("acl add --for shop all orders", config=admin)
    shutil.rmtree(admin.parent)
    with secure_process(tmp_path):
        assert "Authentication failed" in command("user list", config=admin, code=1).stderr
    heading, page = re.search(r'follow "(.+)" in (\S+\.md)', (tmp_path / "output").read_text()).groups()
    section = (Path(__file__).parents[2] / page).read_text("utf-8").split(f"# {heading}\n")[1]
    options, script = re.search(r"`(--set [^`]+)`.*?```text\n(.*?)```", section, re.DOTALL).groups()
    with running(tmp_path / "data", *options.split()) as broker:
        path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
        variables = ENVIRONMENT | {"RAFKA_BOOTSTRAP": broker.bootstrap, "PATH": path}
        subprocess.run(["bash", "-eo", "pipefail", "-c", script], cwd=tmp_path, env=variables, check=True)
        assert broker.stop() == 0
    with secure_process(tmp_path):
        servers = read_config(str(admin))["bootstrap.servers"]
        node = tmp_path / "node.properties"
        secret = (admin.parent / "node.secret").read_text().strip()
        node.write_text(
            re.sub(r'"admin" password="[^"]+"', f'"rafka-node" password="{secret}"', admin.read_text())
        )
        assert "rafka-node" in node.read_text()
        for config in (admin, node):
            assert "shop" in command("user list", config=config).stdout
        command("produce orders pear -b", servers, config=shop)
        command("produce payments pear -b", servers, config=shop, code=1)


def test_the_certificate_names_the_advertised_host(tmp_path):
    given = {"listeners": "OUTSIDE://127.0.0.1:0", "advertised.listeners": "OUTSIDE://broker.test:1"}
    settings = prepare_secure_setup(str(tmp_path), given).settings
    assert "broker.test" in hosts_of(key_pair_of(read_stores(settings), {}).chain[0])


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--secure --set listeners=PLAINTEXT://127.0.0.1:0", "PLAINTEXT has no TLS"),
        ("--secure --set listener.security.protocol.map=SASL_SSL:plaintext", "has no TLS"),
        ("--secure --set authorizer.class.name=", "needs the authorizer"),
        ("--secure --set sasl.enabled.mechanisms=PLAIN", "needs SCRAM"),
        ("--secure --secure-dir data/keys", "is in the data directory"),
        ("--secure-dir keys", "goes with --secure"),
    ],
)
def test_an_option_that_would_undo_the_protection_is_refused(tmp_path, monkeypatch, options, words):
    monkeypatch.chdir(tmp_path)
    assert words in CliRunner().invoke(rafka, f"run {options}").stderr
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_secure_workers_forward_the_requests_of_a_tenant(tmp_path):
    user = tmp_path / "ci.properties"
    with secure_process(tmp_path, "--workers", "2") as admin:
        command("tenant create acme --admin ci", config=admin)
        command("user create ci -o", user, config=admin)
        command("topic create orders --partitions 2", config=user)
        command("produce orders one", config=user)
        assert (
            command("consume _tenant.acme.1.orders --from-beginning --to-end", config=admin).stdout == "one\n"
        )
