"""In a real Prometheus, every panel has data, and each alert is fired by a fault that fires no other."""

import json
import os
import re
import resource
import shutil
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from string import Template

import pytest

from rafka.cli.broker import configs
from rafka.cli.network.connection import BrokerConnection
from rafka.common.formats.replacing import replace_file
from rafka.common.tls.authority import init_directory
from rafka.core.api.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.config.resource_types import BROKER
from rafka.io.observe.alerts import ALERTS
from rafka.sim.clients import requests
from tests.cli.command import in_process
from tests.cli.process import until
from tests.clients.support import producer_of, unique
from tests.io.observe.deployment import MonitoredDeployment
from tests.io.observe.flood import flooded
from tests.io.observe.lag import commit_of, produce_at

pytestmark = [
    pytest.mark.prometheus,
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="prometheus is not on the PATH"),
]


class Topic:
    """A topic of one partition, for the length of a `with` block."""

    def __init__(self, node, replicas=(1,), **settings):
        self.node, self.name = node, unique("t")
        topic = requests.new_topic(self.name, partitions=-1)
        topic.assignments = [CreatableReplicaAssignment(partition_index=0, broker_ids=list(replicas))]
        topic.configs = [
            CreatableTopicConfig(name=key.replace("_", "."), value=text) for key, text in settings.items()
        ]
        (created,) = node.ask(CreateTopicsRequest(topics=[topic], timeout_ms=30_000)).topics
        assert not created.error_code, created
        self.id = created.topic_id

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.node.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name=self.name)], timeout_ms=30_000))

    def produce(self, age_s=0, size=1):
        request = produce_at(self.name, int((time.time() - age_s) * 1000), size=size)
        request.topic_data[0].topic_id = self.id
        self.node.ask(request)

    def commit(self):
        self.node.ask(FindCoordinatorRequest(coordinator_keys=["g"]))
        request = commit_of(self.name, 0)
        request.topics[0].topic_id = self.id
        until(lambda: not self.node.ask(request).topics[0].partitions[0].error_code, "the group commits")


# A fault may yield a function, which is called repeatedly while the fault lasts.


@contextmanager
def killed(node):
    node.kill()
    yield
    node.start()


@contextmanager
def lost_replica(site, replicas, **settings):
    with Topic(site.scraped, replicas, **settings), killed(site.unscraped):
        yield


@contextmanager
def stalled_group(site, age_s, retention_ms):
    with Topic(site.single, retention_ms=retention_ms) as topic:
        topic.produce(age_s)
        topic.commit()
        yield


@contextmanager
def trimmed_log(site):
    with Topic(site.single) as topic:
        topic.produce()
        topic.commit()
        site.single.ask(requests.delete_records(topic.name, 1, timeout_ms=30_000))
        yield


@contextmanager
def limited(node, kind, soft):
    before = resource.prlimit(node.process.pid, kind)
    resource.prlimit(node.process.pid, kind, (soft, before[1]))
    yield
    resource.prlimit(node.process.pid, kind, before)


@contextmanager
def failing_writes(site):
    with Topic(site.single) as topic, limited(site.single, resource.RLIMIT_FSIZE, 200_000):
        yield lambda: topic.produce(size=300_000)


@contextmanager
def oversized_records(site):
    with Topic(site.single, max_message_bytes="100") as topic:
        yield lambda: topic.produce(size=200)


def connect(node):
    return socket.create_connection(tuple(node.bootstrap.split(":")))


@contextmanager
def connection_limit(site):
    broker = configs.ConfigTarget(BROKER, "1")
    with BrokerConnection(site.single.bootstrap) as wire:
        configs.alter(wire, broker, {"max.connections": "1"})
        yield lambda: connect(site.single).close()
        configs.alter(wire, broker, {"max.connections": None})


@contextmanager
def little_disk_space(site, share):
    """Leave producers this share of the volume."""
    usage = shutil.disk_usage(site.single.directory)
    min_free_bytes = max(1, int(usage.free - share * usage.total))
    broker = configs.ConfigTarget(BROKER, "1")
    with BrokerConnection(site.single.bootstrap) as wire:
        configs.alter(wire, broker, {"log.min.free.bytes": str(min_free_bytes)})
        yield
        configs.alter(wire, broker, {"log.min.free.bytes": None})


@contextmanager
def hanging_disk(site):
    control = site.directory / "disk-faults"
    site.single.kill()
    site.single.start("--set=log.dir.hang.timeout.ms=2000", module=("tests.io.faulty", str(control)))
    with Topic(site.single) as topic, ThreadPoolExecutor() as pool:
        control.write_text("hang-sync 1 /\n")
        pool.submit(topic.produce)
        yield
        control.unlink()
    site.single.kill()
    site.single.start()


@contextmanager
def leaked_connections(site):
    in_use = len(os.listdir(f"/proc/{site.single.process.pid}/fd"))  # noqa: PTH208
    with limited(site.single, resource.RLIMIT_NOFILE, in_use + 220), ExitStack() as stack:
        for _ in range(200):
            stack.enter_context(connect(site.single))
        yield


@contextmanager
def wrong_password(site):
    login = {"sasl_mechanism": "SCRAM-SHA-512", "sasl_username": "alice", "sasl_password": "wrong"}
    tls = {"security_protocol": "SASL_SSL", "ssl_ca_location": str(site.tls.ca)}
    yield lambda: producer_of(site.sasl, **login, **tls, enable_idempotence=True).poll(2)


@contextmanager
def short_certificate(site):
    before = site.tls.server.read_bytes()
    init_directory(site.tls.server.parent, days=3, renew=True)
    yield
    replace_file(site.tls.server, before)


@contextmanager
def overdue_list(site):
    site.write_list(due_days=-0.001)
    yield
    site.write_list(due_days=7)


@contextmanager
def mirror_of_itself(site):
    assert not in_process(
        "mirror", "create", "m", "--from", site.single.bootstrap, "-b", site.single.bootstrap
    ).returncode
    yield
    assert not in_process("mirror", "delete", "m", "-b", site.single.bootstrap).returncode


TIERED = {"remote_storage_enable": "true", "local_retention_ms": "1", "file_delete_delay_ms": "0"}


@contextmanager
def unmounted_store(site):
    away = site.store.rename(site.directory / "away")
    with Topic(site.single, **TIERED) as topic:
        yield topic.produce
    away.rename(site.store)


@contextmanager
def too_few_brokers_for_the_lists(site):
    with Topic(site.scraped, (2,), **TIERED):
        yield


@contextmanager
def diskless_topic_without_a_list(site):
    with Topic(site.scraped, (2,), diskless_enable="true"):
        yield


@contextmanager
def damaged_object(site):
    with Topic(site.single, **TIERED) as topic:

        def has_left_the_disk():
            topic.produce()
            files = list((site.single.directory / f"{topic.name}-0").glob("*.log"))
            return files and all(int(one.stem) for one in files)

        site.wait(has_left_the_disk, "the first record is only in the store")
        for path in site.store.glob(f"segments/*/{topic.id.hex()}/0/0*"):
            path.write_bytes(bytes(path.stat().st_size))
        wanted = FetchTopic(topic_id=topic.id, partitions=[FetchPartition(partition_max_bytes=1000)])
        yield lambda: site.single.ask(FetchRequest(topics=[wanted]))


@contextmanager
def damaged_only_replica(site):
    with Topic(site.single) as topic:
        topic.produce(size=100)
        (segment,) = (site.single.directory / f"{topic.name}-0").glob("*.log")
        with segment.open("r+b") as file:
            file.seek(100)
            file.write(b"rot")
        wanted = FetchTopic(topic_id=topic.id, partitions=[FetchPartition(partition_max_bytes=1000)])
        with BrokerConnection(site.single.bootstrap) as wire:
            for _ in range(2):  # a repeated fetch has the batch checked at once
                wire.call(FetchRequest(topics=[wanted]), FetchResponse)
        yield


@contextmanager
def backup_to_an_unmounted_store(site):
    with unmounted_store(site), BrokerConnection(site.single.bootstrap) as wire:
        everyone = configs.ConfigTarget(BROKER, "")
        configs.alter(wire, everyone, {"backup.enable": "true", "backup.interval.ms": "100"})
        yield
        configs.alter(wire, everyone, {"backup.enable": None})


FAULTS = {
    "RafkaStoredRecordsUnreadable": damaged_object,
    "RafkaDamageNotRepaired": damaged_only_replica,
    "RafkaBackupBehind": backup_to_an_unmounted_store,
    "RafkaStoreFailing": unmounted_store,
    "RafkaUploadsBehind": too_few_brokers_for_the_lists,
    "RafkaDisklessStalled": diskless_topic_without_a_list,
    "RafkaMirrorBehind": mirror_of_itself,
    "RafkaRecordsRefused": oversized_records,
    "RafkaLoginsFailing": wrong_password,
    "RafkaConsumerLag": lambda site: stalled_group(site, 1000, "-1"),
    "RafkaUnreadRecordsExpiring": lambda site: stalled_group(site, 600, "1000000"),
    "RafkaUnreadRecordsDeleted": trimmed_log,
    "RafkaConnectionsRefused": connection_limit,
    "RafkaFileDescriptorsLow": leaked_connections,
    "RafkaCertificateExpiring": short_certificate,
    "RafkaRevocationListOverdue": overdue_list,
    "RafkaDiskFilling": lambda site: little_disk_space(site, 0.05),
    "RafkaDiskFull": lambda site: little_disk_space(site, -1),
    "RafkaSaturated": lambda site: flooded(site.single.bootstrap, "flood"),
    "RafkaDiskHangs": hanging_disk,
    "RafkaNotReady": failing_writes,
    "RafkaDown": lambda site: killed(site.single),
    "RafkaUnderMinIsr": lambda site: lost_replica(site, (2, 3), min_insync_replicas="2"),
    "RafkaUnderReplicated": lambda site: lost_replica(site, (2, 3)),
    "RafkaPartitionsWithoutLeader": lambda site: lost_replica(site, (3,)),
    "RafkaNoController": lambda site: killed(site.controller),
}
CAUSES = {"RafkaBackupBehind": {"RafkaStoreFailing"}, "RafkaUnderMinIsr": {"RafkaUnderReplicated"}}
"""The alerts that accompany another one, because they name its cause."""


def check_alert(site, name):
    site.wait(lambda: not site.alerts(), f"no alert is active before {name}")
    with FAULTS[name](site) as repeat:
        alone_since = None

        def fires_alone():
            """It must last beyond the next scrape, by which an alert on a rate would have joined it."""
            nonlocal alone_since
            if repeat is not None:
                repeat()
            alerts = site.alerts()
            print(name, alerts)
            assert not re.search("error expanding|no value", str(alerts))
            is_alone = set(alerts) - CAUSES.get(name, set()) == {name}
            alone_since = (alone_since or time.monotonic()) if is_alone else None
            return alone_since and time.monotonic() - alone_since > 2.5

        site.wait(fires_alone, f"{name} fires, and no other alert")


def check_panels(site):
    queries = []
    for path in (site.directory / "single").glob("*.json"):
        dashboard = json.loads(path.read_text())
        variables = dashboard["templating"]["list"][1:]
        values = {one["name"]: one.get("allValue", "single") for one in variables} | {"__rate_interval": "1m"}
        texts = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
        for one in variables:
            series, label = re.fullmatch(r"label_values\((.*), (\w+)\)", one["query"]).groups()
            texts.append(f'{series} and on ({label}) {{{label}!=""}}')
        queries += [Template(text).substitute(values) for text in texts]
    assert len(queries) > 30
    with Topic(site.single) as topic, wrong_password(site) as log_in, oversized_records(site) as refuse:
        topic.commit()

        def all_have_data():
            for step in (topic.produce, log_in, refuse):
                step()
            queries[:] = [one for one in queries if not site.query(one)]
            print("without data:", queries)
            return not queries

        site.wait(all_have_data, "every query has data")


@pytest.mark.long
@pytest.mark.timeout(900)
def test_panels_and_alerts(tmp_path):
    """One test, so that several workers do not each start the five processes."""
    assert set(FAULTS) == {one.name for one in ALERTS}
    with ExitStack() as stack:
        site = MonitoredDeployment(tmp_path, stack)
        check_panels(site)
        for name in FAULTS:
            check_alert(site, name)
