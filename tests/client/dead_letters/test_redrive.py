"""A redrive sends each record once, wherever it is interrupted. The readers here also see uncommitted records."""

import os
import random
import re
import time
from contextlib import suppress
from itertools import count

import pytest

from rafka import testing
from rafka.client import Acl, AclOperation, Admin, ClientError, Producer, ResourceType, Unanswered
from rafka.client.dead_letters import progress as progress_module
from rafka.client.dead_letters.letters import SHARE_PREFIX
from rafka.client.dead_letters.progress import PendingBatch, RedriveProgress
from rafka.client.dead_letters.queues import describe_queues, program_graph
from rafka.client.dead_letters.redrive import RESUMABLE_MS, Redrive
from rafka.client.dead_letters.targets import owner_refusal
from rafka.client.protections import create_derived_topic
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.offset_commit_request import OffsetCommitRequest
from rafka.core.api.produce_request import ProduceRequest
from rafka.net.compression import Compression
from tests.cli.command import CommandLine
from tests.client.interfaces import until

CODECS = Compression()
WRITES = (ProduceRequest, OffsetCommitRequest)


class Shop:
    """A topic with two partitions, and a queue of letters that only point to its records."""

    def __init__(self, live, admin, topic):
        self.live, self.admin, self.topic, self.queue = live, admin, topic, f"dlq.{topic}"
        live.create_topic(self.queue, 1)

    def fail(self, *values, partitions=2, letters=1, key=None):
        with Producer(self.live.bootstrap, linger_ms=0) as producer:
            for index, value in enumerate(values):
                sent = producer.send(self.topic, value, key=key, partition=index % partitions)
                facts = {"topic": self.topic, "partition": sent.partition, "offset": sent.offset}
                for _ in range(letters):
                    producer.enqueue(
                        self.queue, None, headers={SHARE_PREFIX + k: str(v) for k, v in facts.items()}
                    )

    def redrive(self, wrap=lambda script: script, age_ms=0):
        job, now_ms = Redrive(self.queue, CODECS), int(time.time() * 1000) - age_ms
        while self.admin.perform(
            lambda cluster: wrap(job.send_next(cluster.topology, {0: 9999}, now_ms)), "test"
        ):
            pass
        return job

    def waiting(self):
        queues = self.admin.perform(lambda cluster: describe_queues(cluster.topology, CODECS), "test")
        return [(queue.waiting, queue.is_exact) for queue in queues if queue.topic == self.queue]

    def values(self):
        return sorted(value for _, value in self.live.records(self.topic))


@pytest.fixture
def shop(live, live_admin, own):
    return Shop(live, live_admin, own)


def after(number, action, kinds=WRITES):
    """Return a wrapper of scripts that runs the script `action()` once the broker has carried out a given write."""
    writes = count()

    def wrap(script):
        reply = None
        while True:
            try:
                step = script.send(reply)
            except StopIteration as end:
                return end.value
            reply = yield step
            request = (step[0] if isinstance(step, list) else step).request
            if isinstance(request, kinds) and next(writes) == number:
                yield from action()

    return wrap


def kill():
    raise ClientError("killed")


def lose_response():
    raise Unanswered("lost")


@pytest.mark.parametrize("write", range(7))
def test_an_interrupted_redrive_is_completed_by_the_next(shop, write):
    shop.fail(*"abcd", letters=2)
    with pytest.raises(ClientError, match="killed"):
        shop.redrive(after(write, kill))
    shop.redrive()
    assert b"".join(shop.values()) == b"aabbccdd"


@pytest.mark.parametrize("write", range(7))
def test_a_redrive_goes_on_after_a_lost_response(shop, write):
    shop.fail(*"abcd", letters=2)
    job = shop.redrive(after(write, lose_response))
    assert (b"".join(shop.values()), len(job.sent), len(job.skipped)) == (b"aabbccdd", 4, 4)


@pytest.mark.parametrize("write", range(3))
def test_a_second_redrive_fences_the_first(shop, write):
    def overtake():
        return Redrive(shop.queue, CODECS).send_next(topology, {0: 4}, int(time.time() * 1000))

    topology = shop.admin.machine.cluster.topology
    shop.fail(*"abcd")
    with pytest.raises(ClientError, match="another redrive"):
        shop.redrive(after(write, overtake))
    assert b"".join(shop.values()) == b"aabbccdd"


def test_a_batch_is_not_repeated_after_some_of_its_sources_were_deleted(shop):
    shop.fail(*"ab", partitions=1)
    with pytest.raises(ClientError, match="killed"):
        shop.redrive(after(0, kill, ProduceRequest))
    shop.admin.delete_records({(shop.topic, 0): 1})
    shop.redrive()
    assert b"".join(shop.values()) == b"abb"


def test_a_batch_whose_producer_may_have_expired_is_skipped(shop):
    shop.fail("a")
    with pytest.raises(ClientError, match="killed"):
        shop.redrive(after(0, kill), age_ms=RESUMABLE_MS + 1000)
    assert "too long ago" in shop.redrive().skipped[0, 0]
    assert (shop.values(), shop.waiting()) == ([b"a"], [(1, True)])


def test_a_refused_record_does_not_hold_up_the_others(shop):
    shop.fail("a", os.urandom(5000), "b", partitions=1)
    shop.admin.alter_configs(shop.topic, {"max.message.bytes": "1000"})
    job = shop.redrive()
    assert (job.sent, list(job.skipped)) == ({(0, 0): 3, (0, 2): 4}, [(0, 1)])
    assert shop.waiting() == [(1, True)]
    shop.admin.alter_configs(shop.topic, {"max.message.bytes": "10000"})
    assert (shop.redrive().sent, shop.waiting()) == ({(0, 1): 5}, [(0, True)])


def test_a_redrive_undoes_no_later_change_in_a_compacted_topic(shop):
    shop.admin.alter_configs(shop.topic, {"cleanup.policy": "compact"})
    for key in ("changed", "deleted", "changing", "same"):
        shop.fail("old", key=key)
    with Producer(shop.live.bootstrap, transactional_id=shop.topic) as producer:
        with producer.transaction():
            producer.send(shop.topic, "new", key="changed", partition=0)
            producer.send(shop.topic, None, key="deleted", partition=0)
        with producer.transaction():
            producer.send(shop.topic, "new", key="changing", partition=0)
            job = shop.redrive()
    assert (list(job.sent), shop.waiting()) == ([(0, 3)], [(3, True)])
    newest = {b"changed": b"new", b"deleted": None, b"changing": b"new", b"same": b"old"}
    until(lambda: dict(shop.live.records(shop.topic)) == newest)


@pytest.mark.parametrize(("key", "sent"), [("a", [(0, 1)]), ("other", [(0, 0), (0, 1)])])
def test_a_redrive_undoes_no_change_that_is_written_after_its_check(shop, key, sent):
    def change():
        yield from ()
        with Producer(shop.live.bootstrap) as producer:
            producer.send(shop.topic, "new", key=key, partition=0)

    shop.admin.alter_configs(shop.topic, {"cleanup.policy": "compact"})
    for failed_key in "ab":
        shop.fail("old", key=failed_key)
    job = shop.redrive(after(0, change, InitProducerIdRequest))
    assert list(job.sent) == sent
    assert dict(shop.live.records(shop.topic))[key.encode()] == b"new"


def test_a_derived_topic_may_belong_to_a_program_that_the_user_cannot_see():
    with testing.broker(secure=True, topics={"orders": 1}) as broker:
        broker.create_user("ada")
        with Admin(broker.bootstrap, security=broker.client_settings()) as admin:
            admin.create_acls([Acl("User:ada", AclOperation.READ, ResourceType.TOPIC, "*")])
            admin.perform(lambda _: create_derived_topic("totals", ["orders"], 1, {}), "test")
            whole = admin.perform(lambda cluster: program_graph(cluster.topology, CODECS), "test")
        with Admin(broker.bootstrap, security=broker.client_settings("ada")) as ada:
            partial = ada.perform(lambda cluster: program_graph(cluster.topology, CODECS), "test")
    assert (owner_refusal(whole, "totals"), owner_refusal(partial, "orders")) == (None, None)
    assert "that you may not see" in owner_refusal(partial, "totals")


def test_a_resumed_batch_is_no_later_change_of_its_own_keys(shop):
    shop.admin.alter_configs(shop.topic, {"cleanup.policy": "compact"})
    shop.fail("a", key="k")
    with pytest.raises(ClientError, match="killed"):
        shop.redrive(after(0, kill, ProduceRequest))
    assert (shop.redrive().skipped, shop.waiting(), shop.values()) == ({}, [(0, True)], [b"a", b"a"])


def test_more_skipped_letters_than_can_be_noted_stop_the_redrive_until_they_are_dismissed(shop, monkeypatch):
    monkeypatch.setattr(progress_module, "METADATA_CHARS_MAX", 160)
    values = [b"%d" % number for number in range(60)]
    shop.fail(*values)
    shop.admin.delete_records({(shop.topic, 0): -1})
    with pytest.raises(ClientError, match="--skipped"):
        shop.redrive()
    assert shop.waiting() == [(60 - (len(shop.values()) - 30), True)]
    for _ in range(3):
        CommandLine(shop.live.bootstrap)(f"dead-letters dismiss {shop.queue} --skipped --yes")
        with suppress(ClientError):
            shop.redrive()
    assert shop.values() == sorted(values[1::2] * 2)


def test_a_new_topic_of_the_same_name_has_other_records_at_the_same_offsets(shop):
    shop.fail("old")
    shop.redrive()
    shop.admin.delete_topic(shop.topic)
    shop.live.create_topic(shop.topic, 2)
    shop.fail("new")
    shop.redrive()
    assert shop.values() == [b"new"] * 2


def test_redriven_letters_do_not_wait_again_after_the_retention_of_offsets(rafka_broker):
    rafka_broker.create_topic("bills", 2)
    with Admin(rafka_broker.bootstrap) as admin:
        shop = Shop(rafka_broker, admin, "bills")
        for topic in (shop.topic, shop.queue):
            admin.alter_configs(topic, {"retention.ms": "-1"})
        shop.fail("a")
        job = shop.redrive()
        admin.perform(lambda _: job.finish(), "test")
        rafka_broker.advance(days=365)
        shop.redrive()
    assert shop.values() == [b"a", b"a"]


def test_a_letter_without_a_copy_does_not_stand_for_a_later_record_at_its_position(shop):
    shop.live.produce(shop.topic, "of the new topic", partition=0)
    facts = {"topic": shop.topic, "partition": "0", "offset": "0"}
    headers = {SHARE_PREFIX + name: text for name, text in facts.items()}
    with Producer(shop.live.bootstrap) as producer:
        producer.send(shop.queue, None, headers=headers, timestamp=int(time.time() - 7200) * 1000)
    assert shop.redrive().skipped == {(0, 0): "holds no copy of its record, which is deleted"}

    # In a topic that takes timestamps of the future, the record may be older than its letter after all.
    shop.admin.alter_configs(shop.topic, {"message.timestamp.after.max.ms": "86400000"})
    shop.live.produce(shop.topic, "due later", partition=0)
    headers[f"{SHARE_PREFIX}offset"] = "1"
    with Producer(shop.live.bootstrap) as producer:
        producer.send(shop.queue, None, headers=headers, timestamp=int(time.time() - 7200) * 1000)
    assert shop.redrive().sent[0, 1] == 3


def test_many_letters_take_several_steps(shop):
    values = [b"%d" % number for number in range(250)]
    shop.fail(*values, letters=3)
    assert shop.waiting() == [(750, True)]
    shop.redrive()
    assert (shop.values(), shop.waiting()) == (sorted(values * 2), [(0, True)])


@pytest.mark.parametrize("seed", range(20))
def test_the_stored_progress_agrees_with_a_set_of_waiting_offsets(seed):
    chance, progress, waiting = random.Random(seed), RedriveProgress(), set(range(60))
    for _ in range(30):
        if chance.random() < 0.5:
            offsets = chance.sample(range(60), 2)
            progress = progress.passing_each(offsets)
            waiting -= set(offsets)
        else:
            start = chance.randint(0, progress.position)
            visited = range(start, min(start + chance.randint(0, 20), 60))
            skipped = [offset for offset in visited if offset in waiting and chance.random() < 0.6]
            progress = progress.passing(visited, [range(offset, offset + 1) for offset in skipped])
            waiting -= set(visited) - set(skipped)
        progress = RedriveProgress.parse(progress.position, progress.metadata)
        assert {offset for offset in range(60) if not progress.has_passed(offset)} == waiting
        assert progress.waiting(range(7, 60)) == len(waiting - set(range(7)))
        assert progress.first_waiting() == min(waiting, default=60)


def test_an_older_console_does_not_take_a_pending_batch_for_redriven_letters():
    progress = RedriveProgress(
        10, frozenset([12]), PendingBatch(1 << 62, 1_800_000_000_000, (3, 11, 15)), (range(2, 5),)
    )
    assert RedriveProgress.parse(10, progress.metadata) == progress
    assert re.findall("[0-9]{1,18}", progress.metadata) == ["2"]


def test_a_redrive_says_which_records_have_lost_their_headers(shop):
    with Producer(shop.live.bootstrap) as producer:
        for offset in range(2):
            producer.send(shop.topic, b"job", headers={"trace": "7"}, partition=0)
            facts = {"topic": shop.topic, "partition": "0", "offset": str(offset)}
            producer.send(shop.queue, b"job", headers={SHARE_PREFIX + name: facts[name] for name in facts})
    shop.admin.delete_records({(shop.topic, 0): 1})
    output = CommandLine(shop.live.bootstrap)(f"dead-letters redrive {shop.queue} --yes").stdout
    assert "letter 0:0 was sent without its record's headers" in output
    assert "0:1" not in output
