"""The rules on burn rates in a real Prometheus, over the probe's counters. Hours and minutes are cut to seconds."""

import json
import re
import shutil
import subprocess
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest

from rafka.cli.network.metrics_port import serving_metrics
from rafka.hosting.ports import steady_ports
from rafka.observe.alerts import SLO_ALERTS, alert_rules
from rafka.slo.measurements import ProbeRound, ServiceObjective, ServiceObjectives
from rafka.slo.metrics import ProbeCounters
from tests.clients.support import until

DOWN_OF_1000 = {"well": 0, "within": 5, "slow": 7, "fast": 15, "lenient": 15}
OBJECTIVES = ServiceObjectives(
    tenants={"lenient": ServiceObjective(99), "hasty": ServiceObjective(latency_ms=1)}
)


@pytest.mark.prometheus
@pytest.mark.skipif(shutil.which("prometheus") is None, reason="prometheus is not on the PATH")
def test_each_burn_rate_fires_its_own_alert(tmp_path):
    counters, subjects = ProbeCounters(OBJECTIVES), {(1,): ("", "hasty", *DOWN_OF_1000)}

    def page():
        for start, end in ((0, 5), (5, 7), (7, 15), (15, 1000)):
            down = [name for name, ms in DOWN_OF_1000.items() if ms >= end]
            counters.add(subjects, ProbeRound(start, end, [(1, 2.0)], {"why": down}))
        return counters.page(1_000_000)

    def alerts():
        with suppress(OSError), urllib.request.urlopen(f"http://{web}/api/v1/alerts", timeout=60) as response:
            return {one["annotations"]["summary"] for one in json.load(response)["data"]["alerts"]}

    rules = re.sub(r"\[\d+[mh]\]", "[20s]", re.sub(r"for: \d+m", "for: 0s", alert_rules("j")))
    (tmp_path / "rules.yml").write_text(rules)
    web = f"127.0.0.1:{steady_ports(1)[0]}"
    with serving_metrics(("127.0.0.1", 0), page, print) as port:
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "500ms"},
            "rule_files": ["rules.yml"],
            "scrape_configs": [{"job_name": "j", "static_configs": [{"targets": [f"127.0.0.1:{port}"]}]}],
        }
        (tmp_path / "prometheus.yml").write_text(json.dumps(config))
        expected = {
            "Tenant fast burns its availability budget fast.",
            "Tenant hasty burns its latency budget fast.",
            "Tenant slow burns its availability budget steadily.",
            f"The probe 127.0.0.1:{port} has stored no measurement for 16m 40s.",
        }
        with subprocess.Popen(["prometheus", f"--web.listen-address={web}"], cwd=tmp_path) as process:
            try:
                until(
                    lambda: time.sleep(0.2) or print(found := alerts()) or found == expected,
                    "these alerts fire, and no other",
                )
            finally:
                process.kill()


def test_the_manual_lists_every_alert():
    page = (Path(__file__).parents[2] / "docs/service-levels.md").read_text("utf-8")
    assert re.findall(r"\| `(Rafka\w+)` \|", page) == [one.name for one in SLO_ALERTS]
