"""Clients across a fork, at exit, and when they are collected."""

import threading

import pytest

from rafka import native
from rafka.client import Producer
from tests.client.interfaces import until

WRITERS = pytest.mark.parametrize(
    "writer",
    ["writer = client.Producer(KAFKA, linger_ms=100_000)", "writer = native.Client(NATIVE)"],
    ids=["kafka", "native"],
)


def values(live, topic):
    return sorted(value.decode() for _, value in live.records(topic))


@WRITERS
def test_parent_and_child_each_send_their_own_records_once(live, own, run_app, writer):
    program = """
        writer.enqueue(TOPIC, "connected")
        writer.flush()
        writer.enqueue(TOPIC, "buffered")
        if os.fork():
            os.wait()
            writer.enqueue(TOPIC, "parent")
        else:
            writer.enqueue(TOPIC, "child")
    """
    assert run_app(writer, program).stderr == ""
    assert values(live, own) == ["buffered", "child", "connected", "parent"]


def test_a_forked_client_works_or_refuses_at_once(live, own, run_app):
    live.produce(own, "a")
    program = """
        from rafka.client import aio
        import asyncio
        admin = client.Admin(KAFKA)
        member = client.Consumer(KAFKA, TOPIC, group_id=TOPIC, auto_offset_reset="earliest", group_protocol="consumer")
        unopened = aio.ShareConsumer(KAFKA, TOPIC, group_id=TOPIC + "-share")
        parent_member_id = unopened.machine._member.own_id
        producer = client.Producer(KAFKA, linger_ms=100_000)
        delivery = producer.enqueue(TOPIC, "b")
        refusing = [
            client.Producer(KAFKA, transactional_id=TOPIC).flush,
            client.Consumer(KAFKA, TOPIC).poll,
            client.Consumer(KAFKA, group_id="static", group_instance_id="a").poll,
            native.Client(NATIVE).subscribe(TOPIC).poll,
            lambda: producer.confirmed(delivery),
        ]

        async def member_id():
            async with unopened:
                return unopened.machine._member.own_id

        if os.fork():
            member.close()
            os.wait()
        else:
            print(admin.describe_topic(TOPIC).name == TOPIC, next(member).value, asyncio.run(member_id()) != parent_member_id)
            for call in refusing:
                try:
                    call()
                except client.ClientError as error:
                    print(error)
    """
    result = run_app(program)
    assert result.stdout.startswith("True b'a' True\n"), result.stderr
    assert result.stdout.count("cannot be used after a fork") == 4
    assert result.stdout.endswith("the producer was closed\n")
    assert "the parent process is a member" in result.stderr


@WRITERS
def test_the_exit_reports_what_could_not_be_sent(run_app, writer, closed_address):
    program = """
        from rafka.client.drivers import lifetime
        lifetime.EXIT_FLUSH_S = 0.05
        kept = writer.enqueue(TOPIC, "a")
        writer.enqueue(TOPIC, "b")
    """
    result = run_app(f"KAFKA = NATIVE = {closed_address!r}", writer, program)
    assert result.stderr.count("2 enqueued write(s) were not acknowledged") == 1


def test_the_exit_reports_the_records_of_an_open_asyncio_producer(run_app):
    program = """
        import asyncio
        from rafka.client.aio import Producer
        producer = Producer(KAFKA, linger_ms=100_000)

        async def main():
            await producer.__aenter__()
            await producer.enqueue(TOPIC, "a")

        asyncio.run(main())
    """
    assert "ends with enqueued records" in run_app(program).stderr


def test_sys_exit_in_the_block_of_a_native_client_keeps_its_records(live, own):
    with pytest.raises(SystemExit), native.Client(live.native) as client:
        client.enqueue(own, "a")
        raise SystemExit
    assert values(live, own) == ["a"]


def test_dropped_clients_send_their_records_and_end_their_threads(live, own):
    before = set(threading.enumerate())
    Producer(live.bootstrap).send(own, "a")
    Producer(live.bootstrap, linger_ms=100_000).enqueue(own, "b")
    native.Client(live.native).enqueue(own, "c")
    until(lambda: all(thread in before for thread in threading.enumerate() if thread.name == "rafka-client"))
    assert values(live, own) == ["a", "b", "c"]


def test_a_later_exit_handler_can_use_a_producer_without_acknowledgements(live, own, run_app):
    program = """
        import atexit
        atexit.register(lambda: (writer.send(TOPIC, "last"), writer.close()))
        writer = client.Producer(KAFKA, acks=0, enable_idempotence=False)
        import multiprocessing.util  # its exit handler runs first, and flushes all clients
        admin = client.Admin(KAFKA)
    """
    assert run_app(program).stderr == ""
    until(lambda: values(live, own) == ["last"])


def test_the_exit_transmits_records_that_need_no_acknowledgement(live, own, run_app):
    program = """
        writer = client.Producer(KAFKA, acks=0, enable_idempotence=False, linger_ms=100_000)
        writer.enqueue_batch(TOPIC, ["x" * 100_000] * 100)
    """
    assert run_app(program).stderr == ""
    until(lambda: len(values(live, own)) == 100)


def test_a_child_joins_no_batch_and_continues_no_poll_of_its_parent(live, own, run_app):
    program = """
        from rafka import speedups
        from rafka.client.consumer import cursor
        speedups.interpret(is_wanted=True)
        cursor.LIFETIME_NS = 1 << 60
        producer = client.Producer(KAFKA, linger_ms=100_000)
        producer.send_batch(TOPIC, ["a", "b", "c"], partition=0)
        consumer = client.Consumer(KAFKA, TOPIC, auto_offset_reset="earliest")
        next(consumer)
        producer.enqueue(TOPIC, "parent", partition=0)
        if os.fork():
            os.wait()
        else:
            producer.enqueue(TOPIC, "child", partition=0)
            try:
                next(consumer)
            except client.ClientError as error:
                print(error)
    """
    result = run_app(program)
    assert "cannot be used after a fork" in result.stdout, result.stderr
    assert values(live, own) == ["a", "b", "c", "child", "parent"]


def test_a_patched_getpid_is_not_taken_for_a_fork(live, own, run_app):
    program = """
        import asyncio
        from unittest import mock
        from rafka.client import aio

        async def send(value):
            async with aio.Producer(KAFKA) as producer:
                await producer.send(TOPIC, value)

        with mock.patch("os.getpid", return_value=4242):
            asyncio.run(send("patched"))
        asyncio.run(send("restored"))
    """
    run_app(program)
    assert values(live, own) == ["patched", "restored"]


def test_the_process_id_follows_a_fork_that_skips_pythons_hooks(run_app):
    program = """
        import ctypes
        from rafka.client.drivers.process_id import process_id
        assert process_id() == os.getpid()
        if ctypes.PyDLL(None).fork() == 0:
            os._exit(process_id() != os.getpid())
        print(os.wait()[1], process_id() == os.getpid())
    """
    assert run_app(program).stdout == "0 True\n"
