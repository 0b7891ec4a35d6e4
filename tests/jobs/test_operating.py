"""Jobs together with the rest of the platform: dead letters, retention, restarts and security."""

from collections.abc import Callable
from pathlib import Path

import pytest

import rafka.testing
from rafka.client import ShareConsumer
from rafka.client.errors import ClientError
from rafka.client.jobs import lookup
from rafka.jobs import JobFailed, Jobs, Retry, current_job
from rafka.testing import Broker
from tests.cli.command import CommandLine, output_of
from tests.cli.process import until
from tests.jobs.waiting import WAIT_S, status_once


def await_dispatcher(read_lineage: Callable[[], str], jobs: Jobs) -> None:
    """Wait until the lineage has a dispatcher with its changelog. It is published in the background."""
    until(lambda: f"{jobs.topics.changelog} (internal)" in read_lineage(), "the dispatcher's lineage", WAIT_S)


def test_a_redrive_gives_a_dead_job_its_retries_and_resumes_its_flow(shared: Broker, jobs: Jobs) -> None:
    attempts: list[int] = []

    @jobs.task(retries=1, pause=0)
    def flaky() -> int:
        attempts.append(current_job().number)
        return 7 // (len(attempts) // 4)

    rafka, letters = CommandLine(shared.bootstrap), f"dlq.{jobs.topics.group}"
    with shared.run_jobs(jobs):
        flow = flaky.call().then(jobs.task(lambda number: number + 1, name="next")).enqueue()
        with pytest.raises(JobFailed, match="ZeroDivisionError"):
            flow.result(WAIT_S)
        shared.wait_for(letters, 1, timeout_s=WAIT_S)
        assert "return 7 // " in rafka(f"dead-letters show {letters}").stdout
        await_dispatcher(lambda: rafka("lineage").stdout, jobs)  # a redrive spares an application's outputs
        rafka(f"dead-letters redrive {letters} --yes")
        status_once(flow, "done")
    assert (flow.result(0), attempts) == (8, [1, 2, 1, 2])


def test_a_job_that_uses_up_its_deliveries_fails(shared: Broker, jobs: Jobs) -> None:
    group = jobs.topics.group
    CommandLine(shared.bootstrap)(f"group config {group} --set share.retry.backoff.ms=0")
    with shared.run_jobs(jobs):
        pass
    plain = jobs.task(lambda: None, name="plain").enqueue()
    # It stands for five workers that die before they can report.
    with ShareConsumer(shared.bootstrap, group, group_id=group) as consumer:
        for _ in range(5):
            consumer.release(next(consumer))
    with shared.run_jobs(jobs), pytest.raises(JobFailed, match="WorkerLost"):
        plain.result(WAIT_S)


def test_an_old_job_is_looked_up_without_reading_the_later_ones(
    shared: Broker, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    echo = jobs.task(lambda number: number, name="echo")
    with shared.run_jobs(jobs):
        waiting, done = echo.using(delay="1h").enqueue(0), echo.enqueue(1)
        jobs.all(map(echo.call, range(20))).enqueue().result(WAIT_S)
        assert done.result(WAIT_S) == 1
        monkeypatch.setattr(lookup, "READ_RECORDS_MAX", 10)
        with monkeypatch.context() as patch:
            patch.setattr(lookup, "ANSWER_POLLS", 1000)
            patch.delattr(lookup.JobFinder, "_rows_of")
            assert (waiting.status().state, done.result(WAIT_S)) == ("scheduled", 1)
            assert jobs.job("nobody's").status().state == "unknown"
    monkeypatch.setattr(lookup, "ANSWER_POLLS", 1)
    event_count = len(shared.records(jobs.topics.events))
    assert (waiting.status().state, done.result(0)) == ("scheduled", 1), "without a worker"
    assert len(shared.records(jobs.topics.events)) == event_count + 1, "only one look-up waits for an answer"


def test_waiting_jobs_outlast_retention_compaction_and_the_loss_of_the_local_state() -> None:
    jobs = Jobs("year")
    echo = jobs.task(lambda name: name, name="echo")
    with rafka.testing.broker() as broker:
        broker.produce(
            "year-jobs", '{"task": "echo", "args": {"name": "first"}}'
        )  # creates a topic that expires
        with broker.run_jobs(jobs):
            held = echo.using(delay="365d").enqueue("held")
            echo.using(delay=0.001).enqueue("the dispatcher has the other").result(WAIT_S)
        jobs.connect(broker.bootstrap)
        queued, unread = echo.enqueue("queued"), echo.using(delay="1d").enqueue("unread")
        for _ in range(2):
            broker.advance(days=183)
        broker.restart()
        with broker.run_jobs(jobs):
            assert [job.result(WAIT_S) for job in (held, queued, unread)] == ["held", "queued", "unread"]
        jobs.close()


def test_a_compacted_queue_is_refused(shared: Broker, jobs: Jobs) -> None:
    shared.create_topic(jobs.topics.queue, cleanup_policy="compact")
    with pytest.raises(ClientError, match=r"--set cleanup\.policy=delete"), shared.run_jobs(jobs):
        pass


def test_an_encrypted_queue_protects_all_topics_and_an_erasure_reaches_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lookup, "ANSWER_POLLS", 1000)  # the dispatcher of a busy machine
    output_of("key", "create", "first", "--key-file", tmp_path / "keys")
    jobs = Jobs("shop")

    @jobs.task(retries=0, one_at_a_time="email")
    def greet(email: str, *, fails: bool = False) -> str:
        if fails:
            raise ValueError(email)
        return email

    with rafka.testing.broker(settings={"encryption.key.file": str(tmp_path / "keys")}) as broker:
        command = CommandLine(broker.bootstrap)
        command("topic create shop-jobs --config encryption.key=first")

        def topics_with_secret() -> set[str]:
            topics = [row[0] for row in command.rows("topic list")[1:]]
            return {
                topic
                for topic in topics
                if "secret@" in command(f"consume {topic} --from-beginning --to-end").stdout
            }

        with broker.run_jobs(jobs) as settle:
            held = greet.using(delay="1h").enqueue("secret@a")
            done, dead = greet.enqueue("secret@b"), greet.enqueue("secret@c", fails=True)
            done.result(WAIT_S)
            broker.wait_for("dlq.shop-jobs", 1, timeout_s=WAIT_S)
            flow = jobs.all([greet.call("secret@d"), greet.using(delay="1h").call("secret@e")]).enqueue()
            jobs.job(f"{flow.id}.0").result(WAIT_S)
            other = greet.using(delay="1h").enqueue("other")
            settle()
            assert len(topics_with_secret()) == 5
            files = [path for path in Path(broker.data_dir).rglob("*") if path.is_file()]
            assert not [path for path in files if b"secret@" in path.read_bytes()]
            keys = " ".join(f"--key {job.id}" for job in (held, done, dead, flow))
            await_dispatcher(lambda: command("lineage").stdout, jobs)
            command(f"erase shop-jobs {keys} --follow --dry-run")
            assert held.status().state == "scheduled"
            report = command(f"erase shop-jobs {keys} --key misspelt --follow")
            assert "reset" not in report.stdout
            assert "had the key 'misspelt'" in report.stderr
            assert not topics_with_secret()
            assert "secret@" not in repr([job.status() for job in (held, done, dead)])
            assert greet.enqueue("secret@a").result(WAIT_S) == "secret@a"
        with broker.run_jobs(jobs):  # from the changelog alone
            broker.advance(hours=1)
            assert other.result(WAIT_S) == "other"


def test_an_erasure_without_a_worker_blocks_no_key(
    shared: Broker, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    sync = jobs.task(lambda customer: customer, name="sync", one_at_a_time="customer")

    @jobs.task(one_at_a_time="customer")
    def fail(customer: int) -> None:
        raise Retry(after="1h")

    command = CommandLine(shared.bootstrap)
    with shared.run_jobs(jobs) as settle:
        erased, behind = fail.enqueue(7), sync.enqueue(7)
        settle()
        await_dispatcher(lambda: command("lineage").stdout, jobs)
    line = f"erase {jobs.topics.queue} --key {erased.id} --follow"
    with monkeypatch.context() as patch:
        patch.setattr(lookup, "ANSWER_POLLS", 1)
        report = command(line, code=3).stdout
    monkeypatch.setattr(lookup, "ANSWER_POLLS", 1000)  # the dispatcher of a busy machine
    assert ("start a worker" in report, "reset" in report) == (True, False)
    with shared.run_jobs(jobs) as settle:
        settle()
        command(line)
        assert behind.result(WAIT_S) == 7


def test_a_tenants_users_need_only_the_manuals_permissions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lookup, "ANSWER_POLLS", 1000)  # the dispatcher of a busy machine
    web, worker = Jobs("shop"), Jobs("shop")
    invert = web.task(lambda number: 1 / number, name="invert", retries=0, rate="100/s")
    worker.task(invert.function, name="invert", retries=0, rate="100/s")
    with rafka.testing.broker(secure=True) as broker:
        properties = tmp_path / "admin.properties"
        properties.write_text("\n".join(map("=".join, broker.client_settings(style="java").items())))
        for line in [
            "tenant create team --user web --user worker",
            "acl add --for worker all shop-jobs dlq.shop-jobs group:shop-jobs transactional-id:shop-jobs --prefix",
            "acl add --for web read,write shop-jobs --prefix",
        ]:
            output_of(*line.split(), "--command-config", properties)
        for user, jobs in (("web", web), ("worker", worker)):
            broker.create_user(user)
            jobs.connect(broker.bootstrap, security=broker.client_settings(user))
        with web, worker, worker.worker(state_dir=tmp_path):
            assert invert.enqueue(2).result(WAIT_S) == 0.5
            later = invert.using(delay="1h").enqueue(2)
            assert later.cancel()
            later.forget()
            with pytest.raises(JobFailed, match="ZeroDivisionError"):
                invert.enqueue(0).result(WAIT_S)
            erased = invert.using(delay="1h").enqueue(3)
            await_dispatcher(lambda: output_of("lineage", "--command-config", properties), web)
            erase = f"erase _tenant.team.1.shop-jobs --key {erased.id} --follow"
            assert "state-changelog-0" in output_of(*erase.split(), "--command-config", properties)
            assert erased.status().state != "scheduled"


@pytest.mark.long
def test_keys_keep_their_order_while_brokers_are_killed_and_workers_replaced(tmp_path: Path) -> None:
    begun: dict[int, list[int]] = {customer: [] for customer in range(4)}
    with rafka.testing.cluster() as cluster, Jobs("shop", cluster.bootstrap) as jobs:

        @jobs.task(one_at_a_time="customer")
        def sync(customer: int, number: int) -> int:
            begun[customer].append(number)
            return number

        enqueued = []
        with jobs.worker(state_dir=tmp_path):
            for topic in (jobs.topics.events, jobs.topics.queue, jobs.topics.states):
                with jobs.worker(state_dir=tmp_path):
                    enqueued += [
                        sync.enqueue(number % 4, number)
                        for number in range(len(enqueued), len(enqueued) + 40)
                    ]
                    leader = cluster.leader(topic)
                    leader.kill()
                    enqueued[-20].result(2 * WAIT_S)
                    leader.start()
            assert [job.result(WAIT_S) for job in enqueued] == list(range(120))
    for customer, numbers in begun.items():
        assert list(dict.fromkeys(numbers)) == list(range(customer, 120, 4))
