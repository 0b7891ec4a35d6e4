"""A declared queue: what it creates, which permissions it needs, and what its dead letters tell."""

import json
import re
import threading

import pytest

from rafka import testing
from rafka.client import (
    GROUP,
    Acl,
    AclOperation,
    Admin,
    ClientError,
    NotAuthorized,
    PatternType,
    Producer,
    ResourceType,
    ShareConsumer,
    Worker,
)
from rafka.client.dead_letters import tracebacks
from rafka.testing import WaitTimeout
from tests.cli.command import CommandLine
from tests.client.interfaces import QUICK_GROUPS, take, until
from tests.web.console.support import MARKUP, console_of


def charge(job):
    raise (ValueError if job.key == b"ada" else ConnectionError)(f"cannot charge {job.value.decode()}")


def worker_of(broker, topic="orders", **options):
    usual = {"group_id": "billing", "handler": charge, "reject_on": ValueError, "fetch_max_wait_ms": 20}
    return Worker(broker.bootstrap, topic, **usual | options)


def own_settings(admin, name, **kind):
    return {
        key: entry.value
        for key, entry in admin.describe_configs(name, **kind).items()
        if entry.source in (1, 8)
    }


def test_a_declaration_changes_nothing_that_somebody_has_set(live, live_admin, own):
    chosen = {"share.retry.backoff.ms": "0", "errors.deadletterqueue.topic.name": f"dlq.mine-{own}"}
    live_admin.alter_configs(own, chosen, GROUP)
    live.create_topic(f"dlq.mine-{own}", retention_ms=10**10)
    with worker_of(live, own, group_id=own):
        until(lambda: live_admin.group_offsets(own))
    assert own_settings(live_admin, own, kind=GROUP) == chosen | {
        "share.auto.offset.reset": "earliest",
        "share.isolation.level": "read_committed",
        "errors.deadletterqueue.copy.record.enable": "true",
    }
    assert own_settings(live_admin, f"dlq.mine-{own}")["errors.deadletterqueue.group.enable"] == "true"
    assert own_settings(live_admin, f"dlq.mine-{own}.tracebacks")["retention.ms"] == str(10**10)


def send_with_an_aborted_job(broker, topic):
    with Producer(broker.bootstrap, transactional_id=topic) as producer:
        with producer.transaction():
            producer.send(topic, "first", partition=0)
        with pytest.raises(KeyError), producer.transaction():
            producer.send(topic, "cancelled", partition=0)
            producer.flush()
            raise KeyError
    broker.produce(topic, "last", partition=0)


def test_a_worker_runs_the_committed_jobs_from_before_its_start(live, own):
    send_with_an_aborted_job(live, own)
    done = []
    with worker_of(live, own, group_id=own, handler=lambda job: done.append(job.value)):
        live.wait_for_jobs(own, own)
    assert done == [b"first", b"last"]


def test_a_new_group_of_the_command_reads_the_committed_records_from_before_its_start(live, own):
    send_with_an_aborted_job(live, own)
    assert (
        CommandLine(live.bootstrap)(f"consume {own} --share {own} -n 2 --timeout 5").stdout == "first\nlast\n"
    )


def test_the_command_in_a_refusal_makes_a_group_that_loses_no_job(live, own):
    send_with_an_aborted_job(live, own)
    options = {"group_id": own, "declare": False, "handler": lambda _: 1 / 0}
    with pytest.raises(ClientError, match="would skip earlier jobs") as refusal:
        worker_of(live, own, **options).run()
    for command in re.findall("`rafka (.*?)`", str(refusal.value)):
        CommandLine(live.bootstrap)(command)
    with worker_of(live, own, **options):
        live.wait_for_jobs(own, own, skip_pauses=True)
    assert sorted(value for _, value in live.records(f"dlq.{own}")) == [b"first", b"last"]


def test_a_share_consumer_reads_the_committed_records_from_before_its_start(live, own):
    send_with_an_aborted_job(live, own)
    with ShareConsumer(live.bootstrap, own, group_id=own, fetch_max_wait_ms=20) as consumer:
        assert [record.value for record in take(consumer, 2)] == [b"first", b"last"]


def start_without_settings(live, live_admin, group):
    """Give a group offsets in the topic of its name."""
    with ShareConsumer(live.bootstrap, group, group_id=group, fetch_max_wait_ms=20) as consumer:
        until(lambda: consumer.poll(0.02) or len(live_admin.group_offsets(group)) == 2)


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, [b"first", b"last"]),
        ({"share.isolation.level": "read_uncommitted"}, [b"first", b"cancelled", b"last"]),
    ],
)
def test_an_undeclared_group_runs_aborted_jobs_only_by_choice(live, live_admin, own, settings, expected):
    start_without_settings(live, live_admin, own)
    live_admin.alter_configs(own, settings, GROUP)
    send_with_an_aborted_job(live, own)
    done = []
    with worker_of(live, own, group_id=own, declare=False, handler=lambda job: done.append(job.value)):
        live.wait_for_jobs(own, own)
    assert done == expected


@pytest.mark.parametrize("key", ["ada", "bob"], ids=["rejected", "exhausted"])
def test_a_job_that_an_undeclared_group_would_discard_stops_every_worker_until_the_remedy(
    live, live_admin, own, key
):
    start_without_settings(live, live_admin, own)
    live_admin.alter_configs(own, {"share.delivery.count.limit": "2"}, GROUP)
    live.produce(own, "job", key=key, partition=0)
    for _ in range(3):
        with pytest.raises(ClientError, match=f"{own}-0 at offset 0 has failed") as stop:
            worker_of(live, own, group_id=own, declare=False).run()
    CommandLine(live.bootstrap)(re.findall("`rafka (.*?)`", str(stop.value))[0])
    with worker_of(live, own, group_id=own, declare=False):
        live.wait_for_jobs(own, own)
    assert live.records(f"dlq.{own}") == [(key.encode(), b"job")]


def test_a_worker_names_the_jobs_that_were_deleted_before_they_ran(live, live_admin, own, caplog):
    start_without_settings(live, live_admin, own)
    live.produce(own, *"abc", partition=0)
    live_admin.delete_records({(own, 0): 2})
    done = []
    with worker_of(live, own, group_id=own, handler=lambda job: done.append(job.value)):
        live.wait_for_jobs(own, own)
        until(lambda: f"{own}-0 offsets 0 to 1" in caplog.text)
    assert done == [b"c"]
    assert caplog.text.count("were deleted") == 1


@pytest.mark.parametrize("deleted_until", [5, 6])
def test_a_running_worker_names_the_jobs_that_retention_has_taken_from_it(
    live, live_admin, own, caplog, deleted_until
):
    live.produce(own, *"012345", partition=0)
    live_admin.delete_records({(own, 0): 1})  # before the group's time, and so not its loss
    done, may_finish = [], threading.Event()

    def handle(job):
        done.append(job.offset)
        may_finish.wait(60)

    with worker_of(live, own, group_id=own, handler=handle, concurrency=1, prefetch=0):
        until(lambda: done)
        live_admin.delete_records({(own, 0): deleted_until})
        may_finish.set()
        live.wait_for_jobs(own, own)
        until(lambda: f"{own}-0 offsets 2 to {deleted_until - 1}" in caplog.text)
    assert done == [1, *range(deleted_until, 6)]
    assert caplog.text.count("were deleted") == 1


def test_a_group_may_choose_to_discard_failed_jobs(live, live_admin, own):
    start_without_settings(live, live_admin, own)
    live_admin.alter_configs(own, {"errors.deadletterqueue.topic.name": ""}, GROUP)
    live.produce(own, "job", partition=0)
    with worker_of(live, own, group_id=own, declare=False):
        live.wait_for_jobs(own, own)
    assert live_admin.group_offsets(own)[own, 0] == 1


def test_a_cluster_without_dead_letters_refuses_a_new_worker_that_expects_them():
    with testing.broker(settings=QUICK_GROUPS) as broker:
        cli = CommandLine(broker.bootstrap)
        cli("feature downgrade share.version=1")
        with pytest.raises(ClientError, match=r"share\.version=2"):
            worker_of(broker).run()
        cli("group config billing --set share.auto.offset.reset=earliest")
        broker.produce("orders", "1")
        done = []
        with worker_of(broker, declare=False, handler=done.append):
            until(lambda: done)


def test_the_brokers_clock_ends_a_pause(live, live_admin, own):
    live_admin.alter_configs(own, {"share.retry.backoff.ms": "280000"}, GROUP)
    live.produce(own, "a", partition=0)
    deliveries = []
    with worker_of(live, own, group_id=own, handler=lambda job: (deliveries.append(job), 1 / 0)):
        until(lambda: deliveries)
        with pytest.raises(WaitTimeout, match=r"oldest unfinished job: 0.*skip_pauses"):
            live.wait_for_jobs(own, own, timeout_s=0.2)
        assert len(deliveries) == 1
        until(lambda: live.advance(minutes=5) or len(deliveries) > 1)
        live.wait_for_jobs(own, own, skip_pauses=True)
    assert (len(deliveries), live.records(f"dlq.{own}")) == (5, [(None, b"a")])


def test_each_missing_permission_is_named_and_an_existing_group_needs_none():
    with testing.broker(secure=True, settings=QUICK_GROUPS, topics={"orders": 1}) as broker:
        broker.create_user("ada")
        login = {"security": broker.client_settings("ada")}
        with Admin(broker.bootstrap, security=broker.client_settings()) as admin:

            def allow(operation, kind, name):
                admin.create_acls(
                    [Acl("User:ada", AclOperation[operation], ResourceType[kind], name, PatternType.PREFIXED)]
                )

            allow("READ", "TOPIC", "orders")
            allow("READ", "GROUP", "billing")
            as_admin = {"security": broker.client_settings()}
            with ShareConsumer(broker.bootstrap, "orders", group_id="billing-old", **as_admin) as consumer:
                until(lambda: consumer.poll(0.02) or admin.group_offsets("billing-old"))
            broker.produce("orders", "2", key="ada")
            done = []
            with worker_of(broker, group_id="billing-old", handler=done.append, **login):
                until(lambda: done)
            for missing, grant in [
                ("group billing.*needs DescribeConfigs", ("DESCRIBE_CONFIGS", "GROUP", "billing")),
                ("topic dlq.billing.*needs Describe", ("DESCRIBE", "TOPIC", "dlq.")),
                ("topic dlq.billing.*needs Create", ("CREATE", "TOPIC", "dlq.")),
                ("group billing.*needs AlterConfigs", ("ALTER_CONFIGS", "GROUP", "billing")),
            ]:
                with pytest.raises(NotAuthorized, match=missing):
                    worker_of(broker, **login).run()
                allow(*grant)
            # Without Write on the tracebacks, the job still becomes a letter.
            with worker_of(broker, **login):
                assert broker.wait_for("dlq.billing", 1, timeout_s=60) == [(b"ada", b"2")]


@pytest.fixture
def failed():
    """A broker whose encrypted queue has a rejected job and one that has used up its deliveries."""
    with testing.broker(settings=QUICK_GROUPS | {"encryption.keys": f"a={'a' * 64}"}) as broker:
        broker.create_topic("orders", 1, encryption_key="a")
        broker.produce("orders", json.dumps({"email": "ada@example.com"}), key="ada")
        broker.produce("orders", MARKUP, key="bob")
        with worker_of(broker):
            broker.wait_for_jobs("billing", "orders", skip_pauses=True)
        yield broker


def test_the_command_line_shows_the_exception_and_dismisses_letters(failed):
    cli = CommandLine(failed.bootstrap)
    assert cli.rows("dead-letters list")[1:] == [["dlq.billing", "2", "share", "group", "billing"]]
    shown = cli("dead-letters show dlq.billing").stdout
    assert "error    ConnectionError: cannot charge" in shown
    assert shown.count(", in charge\n") == 2
    assert "worker_run" not in shown
    assert len(failed.records("dlq.billing.tracebacks")) == 2
    assert "add --yes to dismiss 2 letters" in cli("dead-letters dismiss dlq.billing", 1).stderr
    cli("dead-letters dismiss dlq.billing --letter 0:1")
    assert cli.json("dead-letters show dlq.billing")["exception"]["type"] == "ValueError"
    assert cli("dead-letters dismiss dlq.billing --yes").stdout == "dismissed 1 letter\n"
    assert cli.json("dead-letters redrive dlq.billing --yes")["sent"] == 0
    assert cli.json("dead-letters redrive dlq.billing --yes --letter 0:1 --again")["sent"] == 1


def test_the_console_shows_the_exception_and_a_dismissed_letter_leaves_the_home_page(failed):
    with console_of(failed) as console:
        letters = console.go("/dead-letters/dlq.billing")
        assert f"ConnectionError: cannot charge {MARKUP}" in letters.text
        assert ", in charge" in letters.text
        assert "dlq.billing" in console.go("/").text
        assert "1 waiting" in letters.press("Dismiss").press("Dismiss letter").text
        question = console.go("/dead-letters/dlq.billing").press("Dismiss all")
        assert "0 waiting" in question.press("Dismiss all").text
        assert "dlq.billing" not in console.go("/").text
    assert len(failed.records("orders")) == 2


def test_encryption_masks_and_erasure_cover_the_tracebacks(failed):
    cli = CommandLine(failed.bootstrap)
    with Admin(failed.bootstrap) as admin:
        assert own_settings(admin, "dlq.billing.tracebacks")["encryption.key"] == "a"
    with console_of(failed, masks=["orders:email"]) as console:
        assert "ValueError" in console.go("/dead-letters/dlq.billing").text
        for path, status in (
            ("/dead-letters/dlq.billing", 200),
            ("/dead-letters/dlq.billing.tracebacks", 404),  # it is no queue
            ("/topics/dlq.billing.tracebacks/0/0", 200),
        ):
            page = console.go(path)
            assert (page.status, "ada@example.com" in page.html) == (status, False)
    cli("erase orders --key ada --follow")
    assert [key for key, _ in failed.records("dlq.billing.tracebacks")] == [b"bob"]


def test_each_of_many_letters_finds_its_own_exception(live, own, monkeypatch):
    monkeypatch.setattr(tracebacks, "CHUNK_OFFSETS", 4)
    live.produce(own, *map(str, range(30)), key="ada")
    with worker_of(live, own, group_id=own, concurrency=4):
        live.wait_for_jobs(own, own)
    lines = CommandLine(live.bootstrap)(f"dead-letters show dlq.{own} --json").stdout.splitlines()
    messages = {
        letter["record"]["value"]: letter["exception"]["message"] for letter in map(json.loads, lines)
    }
    assert messages == {str(number): f"cannot charge {number}" for number in range(30)}


def test_a_topic_that_joins_the_queue_later_keeps_its_masks_and_needs_encrypted_letters():
    with testing.broker(settings=QUICK_GROUPS | {"encryption.keys": f"a={'a' * 64}"}) as broker:
        with worker_of(broker, "refunds"):
            broker.produce("refunds", "1", key="bob")
            broker.wait_for_jobs("billing", "refunds", skip_pauses=True)
        broker.create_topic("orders", 1, encryption_key="a")
        broker.produce("orders", json.dumps({"email": "ada@example.com"}), key="ada")
        with pytest.raises(ClientError, match="gets data from the encrypted topic orders") as refusal:
            worker_of(broker).run()
        for command in re.findall(r"`rafka ([^`]+)=KEY`", str(refusal.value)):
            CommandLine(broker.bootstrap)(f"{command}=a")
        with worker_of(broker):
            broker.wait_for_jobs("billing", "orders")
        with console_of(broker, masks=["orders:email"]) as console:
            page = console.go("/topics/dlq.billing.tracebacks/0/1")
    assert (page.status, "ada@example.com" in page.html) == (200, False)
