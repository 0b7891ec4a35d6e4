"""docs/reference/differences.md lists every default of Apache Kafka's that differs, and some settings that only Rafka has.

kafka_defaults.json holds the values with the source DEFAULT_CONFIG that Apache Kafka 4.4.0 returned to DescribeConfigs,
with synonyms, for a broker and for a new topic.
"""

import json
import re
from pathlib import Path

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.topic import TOPIC_SETTINGS

KAFKA = json.loads(Path(__file__).with_name("kafka_defaults.json").read_text("utf-8"))
PAGE = Path(__file__).parents[3] / "docs/reference/differences.md"
UNREPORTED = {
    "super.users": "",
    "allow.everyone.if.no.acl.found": "false",
    "leader.replication.throttled.rate": str(2**63 - 1),
    "follower.replication.throttled.rate": str(2**63 - 1),
    "unclean.leader.election.interval.ms": "300000",
    "group.consumer.regex.refresh.interval.ms": "600000",
    "group.share.initialize.retry.interval.ms": "30000",
    "share.coordinator.cold.partition.snapshot.interval.ms": "300000",
    "share.coordinator.state.topic.prune.interval.ms": "300000",
    "group.streams.acceptable.recovery.lag": "10000",
    "group.streams.max.warmup.replicas": "20",
    "group.streams.min.task.offset.interval.ms": "15000",
    "group.streams.num.warmup.replicas": "2",
    "group.streams.task.offset.interval.ms": "60000",
}
"""Kafka's defaults that DescribeConfigs does not show: dynamic-only settings and internal ones."""


def cell(default):
    return f"`{','.join(sorted(default.split(',')))}`" if default else "unset"


def test_the_page_lists_the_defaults_that_differ():
    differing = set()
    for ours, theirs in ((BROKER_SETTINGS, KAFKA["broker"] | UNREPORTED), (TOPIC_SETTINGS, KAFKA["topic"])):
        for name, setting in ours.items():
            kafkas = cell(theirs[name]) if name in theirs else "absent"
            if kafkas != cell(setting.default):
                differing.add((name, kafkas, cell(setting.default)))
    rows = re.findall(r"^\| `([\w.]+)` \| (\S+) \| (\S+) \| .+ \|$", PAGE.read_text("utf-8"), re.MULTILINE)
    assert set(rows) <= differing
    assert {row for row in differing if row[1] != "absent"} <= set(rows)
