"""`rafka health --programs` fails while a queue has jobs and no worker."""

from contextlib import suppress

import pytest

from rafka import testing
from rafka.client import Admin, Producer, Worker
from rafka.client.share.declaration import declare_queue
from tests.cli.command import CommandLine


@pytest.fixture
def broker():
    with testing.broker() as broker:
        yield broker


def mailer(broker):
    return Worker(broker.bootstrap, "emails", group_id="mailers", handler=lambda _: None)


def test_jobs_wait_for_a_worker_that_has_stopped_or_never_started(broker):
    cli = CommandLine(broker.bootstrap)
    with Admin(broker.bootstrap) as admin:
        admin.perform(lambda cluster: declare_queue(cluster.topology, "mailers", ["emails"]), "declaring")
    cli("health --programs")
    broker.produce("emails", "first")
    assert "topic emails has jobs, and no worker has ever read it" in cli("health --programs", 1).stdout
    with mailer(broker):
        broker.wait_for_jobs("mailers", "emails")
        cli("health --programs")
    cli("health --programs")

    broker.produce("emails", "second")
    assert "share group mailers has jobs in emails, and no worker" in cli("health --programs", 1).stdout
    cli("health")


def test_aborted_jobs_and_other_readers_need_no_worker(broker):
    cli = CommandLine(broker.bootstrap)
    with mailer(broker):
        broker.produce("emails", "first")
        broker.wait_for_jobs("mailers", "emails")
    with (
        Producer(broker.bootstrap, transactional_id="shop") as producer,
        suppress(KeyError),
        producer.transaction(),
    ):
        producer.send("emails", "never")
        producer.flush()
        raise KeyError
    cli("topic create events")
    broker.produce("events", "one")
    cli("consume events --share curious -n 1")
    broker.produce("events", "two")
    cli("health --programs")
