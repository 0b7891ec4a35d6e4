"""The command line and the console show the jobs that wait, run and have failed."""

import threading

import pytest

from rafka import testing
from rafka.jobs import JobFailed, Jobs
from tests.cli.command import CommandLine
from tests.jobs.running.support import PATIENCE_S, wait
from tests.web.console.support import MARKUP, console_of

SECRET = "ada@example.com"


@pytest.fixture(scope="module")
def broker():
    """The application `shop` has one job in each state, `idle` has two jobs and no worker, and `stray` is none."""
    jobs, idle, release = Jobs("shop"), Jobs("idle"), threading.Event()

    @jobs.task(one_at_a_time="customer")
    def sync(customer: int) -> None:
        release.wait()

    @jobs.task(retries=0)
    def mail(email: str) -> None:
        raise ConnectionError(f"cannot reach {email} {MARKUP}")

    @jobs.task
    def echo(email: str) -> str:
        return email

    with testing.broker() as broker, broker.run_jobs(jobs):
        try:
            idle.connect(broker.bootstrap)
            unread = idle.task(name="unread")(lambda: None)
            unread.enqueue()
            unread.enqueue()
            broker.create_topic("stray-jobs-states")
            echo.enqueue(SECRET).result(PATIENCE_S)
            with pytest.raises(JobFailed):
                mail.enqueue(SECRET).result(PATIENCE_S)
            started = [sync.enqueue(1), sync.enqueue(1), mail.using(delay="1h", id=SECRET).enqueue(SECRET)]
            wait(lambda: [job.status().state for job in started] == ["running", "blocked", "scheduled"])
            broker.wait_for("dlq.shop-jobs", 1, timeout_s=PATIENCE_S)
            yield broker
        finally:
            release.set()
            idle.close()


def test_the_command_line_counts_and_lists_the_jobs(broker):
    cli = CommandLine(broker.bootstrap)
    expected = [
        ["application", "workers", "queued", "running", "dead", "scheduled", "blocked"],
        ["idle", "0", "2", "0", "0", "0", "0"],
        ["shop", "1", "0", "1", "1", "1", "1"],
    ]
    wait(lambda: [list(map(str.lower, row)) for row in cli.rows("worker status")] == expected)
    assert [row[1:3] for row in cli.rows("worker list shop")[1:]] == [
        ["sync", "running"],
        ["mail", "dead"],
        ["mail", "scheduled"],
        ["sync", "blocked"],
    ]
    (dead,) = cli.json("worker list shop --state dead")
    assert ", in mail" in dead["error"]["stack_trace"]
    assert "the cluster has idle, shop" in cli("worker list nothing", 1).stderr
    assert "topic idle-jobs has jobs, and no worker" in cli("health --programs", 1).stdout


def test_the_console_shows_the_jobs(broker):
    with console_of(broker) as console:
        applications = console.go("/jobs")
        assert applications.rows[0][:3] == ["idle", "no worker", "2"]
        running = applications.click("shop")
        assert [row[0][:4] for row in running.rows] == ["sync"]
        assert f"ConnectionError: cannot reach {SECRET} {MARKUP}" in running.click("Dead").text
        assert SECRET in running.click("Scheduled").text
        assert [console.go(f"/jobs/{name}").status for name in ("nothing", "stray")] == [404, 404]


@pytest.mark.parametrize("mask", ["email", "shop-jobs*:email"])
def test_masks_hide_what_may_quote_an_argument(broker, mask):
    with console_of(broker, masks=[mask]) as console:
        assert "ConnectionError" in console.go("/jobs/shop", state="dead").text
        pages = [console.go("/jobs/shop", state=state) for state in ("dead", "scheduled")]
        pages += [console.go("/dead-letters/dlq.shop-jobs"), console.go("/topics/shop-jobs")]
        pages += [console.go("/topics/shop-jobs-states")]
        for page in pages:
            assert (page.status, SECRET in page.html) == (200, False), page.url
