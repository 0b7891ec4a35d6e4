"""`rafka slo` and `rafka tenant usage` against a real broker."""

import csv
import json
import re
import shlex
import subprocess
import sys
import time
import urllib.request
import xml.etree.ElementTree as ET
from contextlib import contextmanager

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from rafka import testing
from rafka.cli.slo.output import span_text
from rafka.cli.slo.period import TopicHistory, period_of
from rafka.client import Admin, TopicPartition
from rafka.client.offsets import EARLIEST_LOCAL, LATEST
from rafka.common.formats.timestamps import iso
from rafka.common.hosting.ports import steady_ports
from rafka.common.tls.authority import as_pem, issue, new_authority
from rafka.core.config.properties import write_properties
from rafka.core.config.resource_types import BROKER
from rafka.core.metadata.topics.names import PROBE_TOPIC, USAGE_TOPIC
from rafka.core.tenant.image import TENANT
from tests.cli.command import in_process
from tests.cli.contents.scenario import Team
from tests.cli.process import ENVIRONMENT
from tests.clients.support import until
from tests.connect.services import wait_until
from tests.docs.pages import ROOT


@contextmanager
def probing(bootstrap, log, *words):
    command = [sys.executable, "-m", "rafka", "slo", "probe", "-b", bootstrap, *words]
    with log.open("w") as output, subprocess.Popen(command, env=ENVIRONMENT, stderr=output) as process:
        try:
            yield process
        finally:
            process.kill()


def test_from_the_probe_to_the_page(tmp_path):
    created_ms = time.time_ns() // 1_000_000
    with testing.broker() as broker:
        run, log = Team(tmp_path, broker.bootstrap).run, tmp_path / "log"
        assert "has never run" in run("slo", "report", code=1).stderr
        run("tenant", "create", "acme")
        run("topic", "create", "_tenant.acme.1.orders")
        goals = tmp_path / "goals.toml"
        goals.write_bytes(
            '\ufefflatency = "1m"\r\n[tenants.acme]\r\navailability = 99.5\r\n[tenants.gone]'.encode()
        )
        words = (
            "--interval",
            "100ms",
            "--timeout",
            "1m",
            "--metrics-listen",
            "127.0.0.1:0",
            "--objectives",
            goals,
        )
        with probing(broker.bootstrap, log, *words) as process:
            url = until(lambda: re.search(r"http://\S+", log.read_text()), "the probe serves metrics")[0]

            def checks():
                with urllib.request.urlopen(url, timeout=60) as response:
                    found = re.search(
                        r'slo_events_total{tenant="acme",objective="latency"} (\d+)', response.read().decode()
                    )
                return int(found[1]) if found else 0

            until(lambda: checks() >= 3, "three rounds")
            counted = checks()
            process.terminate()
            assert process.wait(60) == 0, log.read_text()
        words = "slo", "report", "--since", "1h", "--objectives", goals
        report = json.loads(run(*words, "--json").stdout)
        cluster, acme, gone = report["levels"]
        assert report["start_ms"] >= created_ms, "the time before the cluster existed is left out"
        assert (cluster["tenant"], cluster["down_ms"]) == (None, 0)
        assert cluster["unknown_ms"] > 0, "the time since the probe has stopped"
        assert acme["checks"] >= counted, "the last rounds are stored at the end"
        assert acme["objective"] == {"availability": 99.5, "latency_ms": 60_000, "percentile": 99}
        assert (acme["available_ms"] + acme["unknown_ms"], gone["available_ms"]) == (
            report["until_ms"] - report["start_ms"],
            0,
        )
        assert re.findall(r"no measurement of a tenant (\w+)", run(*words).stderr) == ["gone"]
        assert "acme" in run(*words, "--tenant", "acme", "--html", tmp_path / "page.html").stdout
        page = (tmp_path / "page.html").read_text("utf-8")
        charts = [ET.fromstring(one) for one in re.findall("<svg.*?</svg>", page)]
        assert [bool(one.findall("rect")) for one in charts] == [True] * 3
        assert not re.search("gone|cluster|<script|http", page)
        assert "__rafka" not in run("export", "--prefix", "_").stdout


def test_a_probe_that_may_not_begin_says_so():
    with testing.broker(
        settings={"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    ) as broker:
        done = in_process("slo", "probe", "-b", broker.bootstrap, "--timeout", "1m")
    assert (done.returncode, "not authorized" in done.stderr) == (1, True), done.stderr


def test_the_manuals_rights_suffice_and_a_lost_right_is_no_outage(tmp_path):
    with testing.broker(secure=True) as broker:
        admin, own, log = (tmp_path / name for name in ("admin.properties", "probe.properties", "log"))
        admin.write_text(write_properties(broker.client_settings(style="java")))
        run = Team(tmp_path, broker.bootstrap, "--command-config", admin).run
        run("user", "create", "probe", "--output", own)
        for line in re.findall(
            r"^rafka (acl add .*)", (ROOT / "docs/operate/metrics.md").read_text("utf-8"), re.M
        ):
            run(*shlex.split(line))
        words = "--interval", "100ms", "--timeout", "1m", "--command-config", own
        with probing(broker.bootstrap, log, *words) as process:

            def level():
                done = in_process(
                    "slo", "report", "--since", "1h", "--json", "-b", broker.bootstrap, *words[4:]
                )
                return json.loads(done.stdout)["levels"][0] if done.returncode == 0 else {}

            until(lambda: level().get("available_ms"), "a measurement is stored")
            run("acl", "add", "write", "__rafka_probe", "--for", "probe", "--deny")
            until(lambda: "nothing is measured: __rafka_probe-0" in log.read_text(), "the probe is refused")
            process.terminate()
            assert process.wait(60) == 0
        assert level()["down_ms"] == 0


def test_a_bill_has_what_was_produced_and_notices_deleted_records(tmp_path):
    own, inside = steady_ports(2)
    settings = {
        "tenant.usage.interval.ms": "100",
        "listeners": f"PLAINTEXT://127.0.0.1:{own},ACME://127.0.0.1:{inside}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,ACME:PLAINTEXT",
        "tenant.listeners": "ACME:acme",
        "log.cleanup.policy": "compact",
        "log.retention.bytes": "100000000",
    }
    with testing.broker(settings=settings, port=own) as broker, Admin(broker.bootstrap) as admin:
        run = Team(tmp_path, broker.bootstrap).run
        assert "no tenant has existed" in run("tenant", "usage", code=1).stderr
        run("tenant", "create", "acme")
        Team(tmp_path, f"127.0.0.1:{inside}").run("produce", "orders", "--key", "k", "x" * 1_000_000)
        until(lambda: USAGE_TOPIC in admin.list_topics(), "usage is written")

        def rows():
            return json.loads(run("tenant", "usage", "--since", "1h", "--json").stdout)

        until(lambda: rows() and rows()[0]["storage_byte_hours"], "storage is counted")
        run("tenant", "delete", "acme")
        listed = list(csv.DictReader(run("tenant", "usage", "--since", "1h", "--csv").stdout.splitlines()))
        assert [(one["tenant"], one["id"], list(one)) for one in listed] == [("acme", "1", list(rows()[0]))]
        assert 1_000_000 < int(listed[0]["produced_bytes"]) < 1_000_100
        (first, *_) = TopicHistory(admin, USAGE_TOPIC, "").values(0, 1 << 62)
        fields = json.loads(first)
        crashed = fields | {"broker": 9, "time_ms": fields["time_ms"] - 600_000, "produced_bytes": 0}
        run("produce", USAGE_TOPIC, json.dumps(crashed))
        assert re.findall(
            r"broker (\d+) from .* is unknown", run("tenant", "usage", "--since", "1h").stderr
        ) == ["9"]
        assert "no record of a tenant other" in run("tenant", "usage", "--tenant", "other").stderr
        kept = {"retention.ms": str(100 * 86_400_000), "retention.bytes": "-1", "cleanup.policy": "delete"}
        assert {key: admin.describe_configs(USAGE_TOPIC)[key].value for key in kept} == kept
        admin.delete_records({(USAGE_TOPIC, 0): 1})
        assert "retention has deleted" in run("tenant", "usage", "--since", "1h", code=1).stderr


@pytest.mark.long
def test_a_tenants_storage_includes_the_object_store(tmp_path):
    (tmp_path / "store").mkdir()
    settings = {
        "remote.storage.url": str(tmp_path / "store"),
        "remote.log.manager.task.interval.ms": "100",
        "log.retention.check.interval.ms": "100",
    }
    with testing.broker(settings=settings) as broker, Admin(broker.bootstrap) as admin:
        run, topic = Team(tmp_path, broker.bootstrap).run, "_tenant.acme.1.orders"
        run("tenant", "create", "acme")
        admin.create_topic(topic, configs={"remote.storage.enable": "true", "local.retention.ms": "100"})
        run("produce", topic, "x" * 500_000)

        def local_start():
            partition = TopicPartition(topic, 0)
            return admin.list_offsets({partition: EARLIEST_LOCAL})[partition].offset

        until(lambda: local_start() == 1, "the record has left the disk")
        used = admin.describe_configs("acme", kind=TENANT)["usage.storage.bytes"]
        assert 500_000 < int(used.value) < 501_000


@pytest.mark.long
def test_a_bill_notices_compaction(tmp_path):
    settings = {"tenant.usage.interval.ms": "100", "log.cleaner.backoff.ms": "100"}
    with testing.broker(settings=settings) as broker, Admin(broker.bootstrap) as admin:
        Team(tmp_path, broker.bootstrap).run("tenant", "create", "acme")
        until(lambda: USAGE_TOPIC in admin.list_topics(), "usage is written")
        admin.alter_configs(USAGE_TOPIC, {"cleanup.policy": "compact", "segment.ms": "500"})

        def refusal():
            done = in_process("tenant", "usage", "--since", "1h", "-b", broker.bootstrap)
            return done.returncode == 1 and done.stderr

        assert "compaction has deleted" in until(refusal, "the bill is refused")


@pytest.mark.long
def test_a_broker_that_admits_no_new_connection_is_down(tmp_path):
    log = tmp_path / "log"
    with (
        testing.broker() as broker,
        Admin(broker.bootstrap) as admin,
        probing(broker.bootstrap, log, "--interval", "200ms"),
    ):
        until(lambda: "probing" in log.read_text(), "the probe begins")
        # Until its first round has ended, the probe has not opened the connections that it keeps.
        partition = TopicPartition(PROBE_TOPIC, 0)
        until(lambda: admin.list_offsets({partition: LATEST})[partition].offset >= 2, "a second round begins")
        for limit, words in (("1", "a new connection fails"), ("1000", "the cluster is available")):
            admin.alter_configs("", {"max.connections.per.ip": limit}, kind=BROKER)
            until(lambda: words in log.read_text(), words)  # noqa: B023


@pytest.mark.long
def test_a_certificate_that_expires_is_an_outage(tmp_path):
    authority, log, own = new_authority(), tmp_path / "log", tmp_path / "probe.properties"
    (tmp_path / "ca.pem").write_bytes(authority.chain[0].public_bytes(Encoding.PEM))
    (tmp_path / "server.pem").write_bytes(as_pem(issue(authority, "CN=a", ["127.0.0.1"], days=40 / 86_400)))
    own.write_text(f"security.protocol=SSL\nssl.truststore.location={tmp_path / 'ca.pem'}")
    plain, secure = steady_ports(2)
    settings = {
        "listeners": f"PLAINTEXT://127.0.0.1:{plain},SSL://127.0.0.1:{secure}",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(tmp_path / "server.pem"),
    }
    words = "--interval", "500ms", "--timeout", "1m", "--command-config", own
    with testing.broker(settings=settings, port=plain), probing(f"127.0.0.1:{secure}", log, *words):
        said = wait_until(lambda: re.search("the cluster is down.*", log.read_text()), "the outage")
    assert "certificate has expired" in said[0]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("availability = 0.999", ":1: availability: expected per cent"),
        (
            "[tenants.acme]\n\nlatancy = 5",
            ":3: tenants.acme.latancy: there is no such setting; did you mean latency?",
        ),
        ("\nlatency = 500", ":2: latency: expected a time with its unit"),
        ("[tenants.Acme]", ":1: tenants.Acme: "),
        ("availability = 99.9%", ":1: this is not TOML"),
    ],
)
def test_a_mistake_in_the_objectives_names_its_line(tmp_path, text, said):
    (tmp_path / "goals.toml").write_text(text)
    done = in_process("slo", "report", "--objectives", tmp_path / "goals.toml")
    assert (done.returncode, said in done.stderr) == (1, True), done.stderr


@pytest.mark.parametrize(
    "words",
    [
        "--month 2026-13",
        "--month 2999-01",
        "--month last --since 1h",
        "--until 1h",
        "--since 1h --until 2h",
        "--tenant A",
    ],
)
def test_a_period_that_makes_no_sense_is_refused(words):
    assert in_process("slo", "report", *words.split()).returncode == 2


def test_months_and_durations():
    assert [iso(ms)[:13] for ms in period_of("2023-12", None, None)[:2]] == ["2023-12-01T00", "2024-01-01T00"]
    assert list(map(span_text, (0, 250, 61_000, 3_601_000, -90_000_000))) == [
        "0s",
        "250ms",
        "1m1s",
        "1h",
        "-1d1h",
    ]
