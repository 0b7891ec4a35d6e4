"""`close()` acknowledges finished work, and never work that was cut short."""

import asyncio
import re
import signal
import sys
from contextlib import closing, contextmanager, suppress

import pytest
import trio

from rafka import native
from rafka.client import (
    GROUP,
    ClientError,
    Closed,
    Consumer,
    Producer,
    RecordsDeleted,
    ShareConsumer,
    TopicPartition,
)
from rafka.native import aio, on_trio
from tests.client.interfaces import take, until


@pytest.fixture
def jobs(live, live_admin, own):
    """A topic with one batch of ten records, and a group of the same name."""
    live_admin.alter_configs(own, {"share.auto.offset.reset": "earliest"}, kind=GROUP)
    with Producer(live.bootstrap) as producer:
        producer.send_batch(own, [b"job"] * 10, partition=0)
    return own


def committed(live, name):
    partition = TopicPartition(name, 0)
    with Consumer(live.bootstrap, group_id=name) as consumer:
        return consumer.committed([partition]).get(partition, 0)


def held_back(caplog):
    """Return the remedy in each warning about unfinished records."""
    return re.findall(r"gets records of the last poll again.* call (\w+)\(\) before closing", caplog.text)


def first_poll(consumer):
    while not (records := consumer.poll(1)):
        pass
    return records


@contextmanager
def handling(handler):
    previous = signal.signal(signal.SIGUSR2, handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGUSR2, previous)


def process_all(consumer):
    done = 0
    while done < 10:
        done += sum(1 for _ in consumer.poll(1))


def finishes(consumer):
    process_all(consumer)
    consumer.close()


def exits(consumer):
    with suppress(SystemExit), closing(consumer):
        process_all(consumer)
        sys.exit(0)


def closes_in_an_except_clause(consumer):
    process_all(consumer)
    try:
        raise KeyError
    except KeyError:
        consumer.close()


def catches_an_error_inside_the_block(consumer):
    with consumer, suppress(ConnectionError):
        for record in first_poll(consumer):
            if record.offset == 2:
                raise ConnectionError


def breaks_at_the_last_record(consumer):
    with consumer:
        for record in first_poll(consumer):
            if record.offset == 9:
                break


def never_reads_its_poll(consumer):
    with consumer:
        first_poll(consumer)


def breaks_out_of_the_consumer(consumer):
    with consumer:
        for record in consumer:
            if record.offset == 9:
                break


def gets_a_signal_in_a_loop_over_the_consumer(consumer):
    with handling(lambda *_: consumer.close()):
        for record in consumer:
            if record.offset == 4:
                signal.raise_signal(signal.SIGUSR2)
                break


def gets_a_signal_after_next(consumer):
    with handling(lambda *_: consumer.close()), consumer:
        for _ in range(5):
            next(consumer)
        signal.raise_signal(signal.SIGUSR2)


def leaves_the_block_after_next(consumer):
    with consumer:
        for _ in range(10):
            next(consumer)


def fails_after_collecting(consumer):
    with suppress(ConnectionError):
        try:
            process_all(consumer)
            raise ConnectionError
        except KeyError:
            pass
        finally:
            consumer.close()


def fails_and_closes_after_other_cleanup(consumer):
    with suppress(ConnectionError):
        try:
            process_all(consumer)
            raise ConnectionError
        finally:
            try:  # noqa: SIM105
                int("closing something else fails")
            except ValueError:
                pass
            consumer.close()


def fails_in_the_last_record(consumer):
    try:
        for record in (records := first_poll(consumer)):
            if record is records[-1]:
                raise ConnectionError
    except ConnectionError:
        consumer.close()


def exits_at_a_signal(consumer):
    with suppress(SystemExit), closing(consumer), handling(lambda *_: sys.exit(0)):
        first_poll(consumer)
        signal.raise_signal(signal.SIGUSR2)


def finishes_in_an_except_clause(consumer):
    try:
        raise KeyError
    except KeyError:
        finishes(consumer)


def fails(consumer):
    with suppress(ConnectionError):
        try:
            first_poll(consumer)
            raise ConnectionError
        finally:
            consumer.close()


def catches_ctrl_c(consumer):
    with suppress(KeyboardInterrupt):
        for _ in first_poll(consumer):
            raise KeyboardInterrupt
    consumer.close()


def gets_a_signal(consumer):
    first_poll(consumer)
    with handling(lambda *_: consumer.close()):
        signal.raise_signal(signal.SIGUSR2)


PROGRAMS = pytest.mark.parametrize(
    ("program", "done"),
    [
        (finishes, 10),
        (finishes_in_an_except_clause, 10),
        (breaks_out_of_the_consumer, 10),
        (breaks_at_the_last_record, 9),
        (gets_a_signal_in_a_loop_over_the_consumer, 4),
        (gets_a_signal_after_next, 4),
        (leaves_the_block_after_next, 10),
        (catches_an_error_inside_the_block, 2),
        (never_reads_its_poll, 0),
        (exits, 0),
        (closes_in_an_except_clause, 0),
        (fails_after_collecting, 0),
        (fails_and_closes_after_other_cleanup, 0),
        (fails_in_the_last_record, 0),
        (exits_at_a_signal, 0),
        (fails, 0),
        (catches_ctrl_c, 0),
        (gets_a_signal, 0),
    ],
)


@PROGRAMS
@pytest.mark.parametrize("is_automatic", [True, False])
def test_a_consumer_commits_only_finished_work(live, jobs, caplog, program, done, is_automatic):
    revoked = []

    def on_revoke(consumer, partitions):
        revoked.extend(partitions)
        if not is_automatic:
            consumer.commit()

    options = {"auto_offset_reset": "earliest", "enable_auto_commit": is_automatic}
    program(Consumer(live.bootstrap, jobs, group_id=jobs, on_revoke=on_revoke, **options))
    assert (committed(live, jobs), len(revoked)) == (done, 2)
    assert held_back(caplog) == ([] if done == 10 else ["commit"])


def test_an_interrupted_consumer_keeps_its_own_commit(live, jobs, caplog):
    consumer = Consumer(live.bootstrap, jobs, group_id=jobs, auto_offset_reset="earliest")
    consumer.commit(next(iter(first_poll(consumer))))
    consumer.close()
    consumer.close()
    assert (committed(live, jobs), held_back(caplog)) == (1, ["commit"])


def test_batches_count_up_to_the_one_before_the_last_taken(live, jobs):
    live.produce(jobs, "second batch", partition=0)
    with Consumer(live.bootstrap, jobs, group_id=jobs) as consumer:
        for batch in consumer.poll_batches(30):
            if batch.start == 10:
                break
    assert committed(live, jobs) == 10


@pytest.mark.parametrize("kind", ["Consumer", "ShareConsumer"])
def test_every_interface_delivers_the_rest_of_a_partly_read_poll_again(interface, live, jobs, kind):
    async def offsets_until(last):
        offsets = []
        async with getattr(interface, kind)(live.bootstrap, jobs, group_id=jobs) as consumer:
            while last not in offsets:
                for record in await consumer.poll(30):
                    offsets.append(record.offset)
                    if record.offset == last:
                        break
        return offsets

    async def steps():
        assert await offsets_until(2) == [0, 1, 2]
        live.produce(jobs, "last", partition=0)
        assert await offsets_until(10) == list(range(2, 11))

    interface.run(steps)


@pytest.mark.parametrize(("case", "done"), [("polled again", 1), ("committed", 1), ("unfinished", 0)])
def test_the_warning_does_not_count_a_transaction_marker(live, own, caplog, case, done):
    partition = TopicPartition(own, 0)
    consumer = Consumer(
        live.bootstrap, own, group_id=own, isolation_level="read_uncommitted", fetch_max_wait_ms=20
    )
    with suppress(ConnectionError), closing(consumer):
        with Producer(live.bootstrap, transactional_id=own) as producer, producer.transaction():
            producer.send(own, b"job", partition=0)
            record = next(consumer)
            if case == "polled again":
                assert consumer.poll(0) == []
        until(lambda: consumer.position(partition) == 2)
        if case == "committed":
            consumer.commit(record)
        raise ConnectionError
    assert (committed(live, own), held_back(caplog)) == (done, [] if done else ["commit"])


@pytest.mark.parametrize("case", ["committed", "manual", "no group"])
def test_there_is_no_warning_if_closing_has_nothing_to_commit(live, jobs, caplog, case):
    options = {} if case == "no group" else {"group_id": jobs, "enable_auto_commit": case != "manual"}
    consumer = Consumer(live.bootstrap, jobs, auto_offset_reset="earliest", **options)
    assert any(first_poll(consumer))
    if case == "committed":
        consumer.commit()
    consumer.close()
    assert (committed(live, jobs), held_back(caplog)) == (10 if case == "committed" else 0, [])


@PROGRAMS
def test_a_share_consumer_accepts_only_finished_work(live, jobs, caplog, program, done):
    program(ShareConsumer(live.bootstrap, jobs, group_id=jobs, fetch_max_wait_ms=20))
    assert held_back(caplog) == ([] if done == 10 else ["commit"])
    live.produce(jobs, "last", partition=0)
    with ShareConsumer(live.bootstrap, jobs, group_id=jobs, fetch_max_wait_ms=20) as successor:
        assert sorted(record.offset for record in take(successor, 11 - done)) == list(range(done, 11))


@PROGRAMS
def test_a_native_member_stores_only_finished_work(live, jobs, caplog, program, done):
    with native.Client(live.native) as client:
        program(client.join(jobs, jobs))
    assert committed(live, jobs) == done
    assert held_back(caplog) == ([] if done == 10 else ["store"])


@pytest.mark.parametrize("module", [aio, on_trio])
def test_an_asynchronous_native_member_stores_no_failed_work(live, jobs, caplog, module):
    async def work():
        async with module.Client(live.native) as client:
            member = client.join(jobs, jobs)
            try:
                await member.poll()
                raise ConnectionError
            finally:
                await member.close()

    with pytest.raises(ConnectionError):
        asyncio.run(work()) if module is aio else trio.run(work)
    assert (committed(live, jobs), len(held_back(caplog))) == (0, 1)


@pytest.mark.parametrize("module", [aio, on_trio])
def test_an_asynchronous_native_member_stores_the_finished_part_of_a_poll(live, jobs, module):
    async def work():
        async with module.Client(live.native) as client, client.join(jobs, jobs) as member:
            while True:
                for record in await member.poll():
                    if record.offset == 2:
                        return

    asyncio.run(work()) if module is aio else trio.run(work)
    assert committed(live, jobs) == 2


@pytest.mark.parametrize("auto_store", [True, False])
def test_a_native_member_that_the_loss_ends_goes_on_after_its_restart(live, live_admin, own, auto_store):
    live.produce(own, *"abcde", partition=0)
    live_admin.delete_records({(own, 0): 3})
    with native.Client(live.native) as client:
        client.store(own, own, 0, 1)
        with (
            pytest.raises(RecordsDeleted, match=f"{own}-0 offsets 1 to 2"),
            client.join(own, own, auto_store=auto_store) as member,
        ):
            next(member)
        with client.join(own, own, auto_store=auto_store) as member:
            assert next(member).value == b"d"


def test_another_task_that_closes_a_native_member_stores_no_running_record(live, jobs):
    async def work():
        async with aio.Client(live.native) as client, client.join(jobs, jobs) as member:
            async for record in member:
                if record.offset == 2:
                    await asyncio.create_task(member.close())
                    return

    asyncio.run(work())
    assert committed(live, jobs) == 2


def test_an_exit_handler_commits_nothing_after_an_uncaught_exception(live, jobs, run_app):
    program = """
        import atexit
        consumer = client.Consumer(KAFKA, TOPIC, group_id=TOPIC, auto_offset_reset="earliest")
        atexit.register(consumer.close)
        raise ConnectionError(next(consumer))
    """
    assert "ConnectionError: " in run_app(program, exit_code=1).stderr
    assert committed(live, jobs) == 0


def test_a_handler_that_interrupts_a_call_closes_after_that_call(live, own):
    producer = Producer(live.bootstrap, linger_ms=60_000)
    producer.enqueue(own, "a")

    def handler(number, frame):
        with pytest.raises(ClientError, match="signal handler cannot wait"):
            producer.flush()
        producer.close()

    with handling(handler):
        producer._do(lambda: signal.raise_signal(signal.SIGUSR2))
    assert len(live.records(own)) == 1
    with pytest.raises(Closed):
        producer.enqueue(own, "b")


@pytest.mark.long
def test_signals_at_random_moments_lose_no_record_and_never_deadlock(live, own, run_app):
    program = """
        import contextlib, faulthandler, random

        def until_signal(closable, step):
            def handler(number, frame):
                closable.close()
                if random.random() < 0.5:
                    sys.exit()

            faulthandler.dump_traceback_later(40, exit=True)
            step()
            signal.signal(signal.SIGALRM, handler)
            with contextlib.suppress(client.Closed, SystemExit):
                signal.setitimer(signal.ITIMER_REAL, random.uniform(0.0001, 0.003))
                while True:
                    step()

        deliveries, offsets = [], set()
        for _ in range(100):
            producer = client.Producer(KAFKA)
            until_signal(producer, lambda: deliveries.append(producer.enqueue(TOPIC, "x", partition=0)))
        assert all(delivery.offset >= 0 for delivery in deliveries)
        for _ in range(100):
            writer = native.Client(NATIVE)
            until_signal(writer, lambda: deliveries.append(writer.enqueue(TOPIC, "x", partition=0)))
        assert all(delivery.is_done and delivery.error is None for delivery in deliveries)
        client.Producer(KAFKA).send_batch(TOPIC, ["x"] * 50_000, partition=0)
        for _ in range(50):
            consumer = client.Consumer(KAFKA, TOPIC, group_id=TOPIC, auto_offset_reset="earliest")
            until_signal(consumer, lambda: offsets.add(next(consumer).offset))
        assert offsets == set(range(len(offsets)))
        print(len(offsets))
    """
    assert int(run_app(program).stdout) >= committed(live, own) > 0


def test_a_dropped_consumer_leaves_its_group_without_committing_its_last_poll(live, live_admin, jobs):
    first_poll(Consumer(live.bootstrap, jobs, group_id=jobs, auto_offset_reset="earliest"))
    until(lambda: not live_admin.describe_group(jobs).members)
    assert committed(live, jobs) == 0
