"""Jobs, their timers and their results survive the loss of their cluster."""

import json
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

import rafka.testing
from rafka.jobs import JobFailed, Jobs, Retry, current_job
from rafka.testing import Broker
from rafka.testing.waits import attempts
from tests.cli.command import in_process
from tests.jobs.waiting import WAIT_S

LaterWork = Callable[[], None]
"""What happens in the lost cluster after the state from which its successor continues."""


def command(broker: Broker, *words: object) -> str:
    done = in_process(*words, "-b", broker.bootstrap)
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def failed_over(lost: Broker, later_work: LaterWork, _folder: Path) -> Iterator[Broker]:
    """The standby has copied the later work too, and the failover removes it."""
    with rafka.testing.broker() as standby:
        command(
            standby,
            "mirror",
            "create",
            "m",
            "--from",
            lost.bootstrap,
            "--set",
            "consistent.interval.ms=3600000",
        )
        for _ in attempts(WAIT_S):
            if '"point_age_seconds": null' not in command(standby, "mirror", "describe", "m", "--json"):
                break
        later_work()
        for _ in attempts(WAIT_S):
            if len(standby.records("shop-jobs-events")) == len(lost.records("shop-jobs-events")):
                break
        lost.kill()
        assert "shop-jobs-events.unmirrored" in command(standby, "mirror", "failover", "m", "--json")
        yield standby


@contextmanager
def restored(lost: Broker, later_work: LaterWork, folder: Path) -> Iterator[Broker]:
    command(lost, "backup", "enable", "--every", "1s")
    point = json.loads(command(lost, "backup", "status", "--wait", WAIT_S, "--json"))["last_point"]
    later_work()
    lost.kill()
    done = in_process(
        "restore", "--store", folder / "store", "--at", point, "--data-dir", folder / "restored"
    )
    assert done.returncode == 0, done.stderr
    settings = {"remote.storage.url": str(folder / "store")}
    with rafka.testing.broker(data_dir=folder / "restored", settings=settings) as successor:
        yield successor


@pytest.mark.long
@pytest.mark.parametrize("recover", [failed_over, restored])
def test_jobs_timers_and_results_survive(
    recover: Callable[[Broker, LaterWork, Path], AbstractContextManager[Broker]], tmp_path: Path
) -> None:
    jobs = Jobs("shop")
    runs: list[str] = []

    @jobs.task
    def shout(word: str) -> str:
        runs.append(word)
        return word.upper()

    @jobs.task(one_at_a_time="customer")
    def bill(customer: int, word: str) -> str:
        if word == "retried" and current_job().number == 1:
            raise Retry(after="2h")
        return shout(word)

    @jobs.task(retries=0)
    def fail() -> None:
        raise ValueError("no luck")

    def later_work() -> None:
        with lost.run_jobs(jobs) as settle:
            settle()
            assert jobs.job("queued").result(WAIT_S) == "QUEUED"

    (tmp_path / "store").mkdir()
    with jobs, rafka.testing.broker(settings={"remote.storage.url": str(tmp_path / "store")}) as lost:
        with lost.run_jobs(jobs) as settle:
            shout.using(id="done").enqueue("done")
            fail.using(id="dead").enqueue()
            shout.using(id="timed", delay="8h").enqueue("timed")
            shout.using(id="cancelled", delay="8h").enqueue("cancelled").cancel()
            flow = bill.call(1, "retried").then(shout).enqueue().id
            settle()
            bill.using(id="blocked").enqueue(1, "blocked")
            settle()
        jobs.connect(lost.bootstrap)
        shout.using(id="queued").enqueue("queued")
        with recover(lost, later_work, tmp_path) as successor, successor.run_jobs(jobs) as settle:
            settle()
            assert runs == ["done", "queued", "queued"]
            assert [jobs.job(name).result(WAIT_S) for name in ("done", "queued")] == ["DONE", "QUEUED"]
            with pytest.raises(JobFailed, match="no luck"):
                jobs.job("dead").result(WAIT_S)
            assert [key for key, _ in successor.records("dlq.shop-jobs")] == [b"dead"]
            states = [jobs.job(name).status().state for name in ("timed", "blocked", "cancelled")]
            assert states == ["scheduled", "blocked", "cancelled"]
            successor.advance(hours=3)
            settle()
            assert sorted(runs[3:]) == ["RETRIED", "blocked", "retried"]
            successor.advance(hours=6)
            settle()
            assert runs[6:] == ["timed"]
            results = [jobs.job(name).result(WAIT_S) for name in (flow, "blocked", "timed")]
            assert results == ["RETRIED", "BLOCKED", "TIMED"]
