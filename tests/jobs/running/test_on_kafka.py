"""What the manual says of jobs on Apache Kafka."""

import pytest

from rafka.jobs import JobCancelled, JobFailed, Jobs
from tests.cli.command import CommandLine
from tests.jobs.running.support import PATIENCE_S, wait
from tests.jvm.apache import kafka
from tests.jvm.conftest import java  # noqa: F401 – a fixture

pytestmark = [pytest.mark.jvm, pytest.mark.long, pytest.mark.usefixtures("java")]
ONE_NODE = "".join(
    f"{topic}.{setting}=1\n"
    for topic in ("share.coordinator.state.topic", "transaction.state.log")
    for setting in ("replication.factor", "min.isr", "num.partitions")
)


def test_results_retries_schedules_limits_flows_and_dead_letters(tmp_path):
    with kafka(tmp_path, settings=ONE_NODE) as address, Jobs("shop", address) as jobs:
        ticks, is_fixed = [], False

        @jobs.task(one_at_a_time="number", rate="100/s")
        def double(number: int) -> int:
            return 2 * number

        @jobs.task(priority="high")
        def total(numbers: list[int]) -> int:
            return sum(numbers)

        @jobs.task(retries=1, pause="10ms")
        def fragile() -> str:
            if not is_fixed:
                raise ConnectionError("no mail server")
            return "sent"

        @jobs.cron("* * * * * *")
        def tick() -> None:
            ticks.append(None)

        cli = CommandLine(address)
        early = total.enqueue([1, 2])
        assert "no worker" in cli("health --programs", 1).stdout
        with jobs.worker(state_dir=tmp_path / "state"):
            assert early.result(PATIENCE_S) == 3
            assert double.using(delay="100ms").enqueue(4).result(PATIENCE_S) == 8
            assert jobs.all(map(double.call, [1, 1, 3])).then(total).enqueue().result(PATIENCE_S) == 10
            wait(lambda: len(ticks) >= 2)

            later = double.using(delay="1h").enqueue(5)
            later.cancel()
            with pytest.raises(JobCancelled):
                later.result(PATIENCE_S)

            failing = fragile.enqueue()
            with pytest.raises(JobFailed, match="no mail server"):
                failing.result(PATIENCE_S)
            wait(lambda: cli.json("worker status")[0]["dead"] == 1)
            wait(lambda: "no mail server" in cli("dead-letters show dlq.shop-jobs").stdout)
            is_fixed = True
            cli("dead-letters redrive dlq.shop-jobs --yes")
            wait(lambda: failing.status().state == "done")
