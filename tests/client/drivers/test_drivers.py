"""What a driver does with a connection when a machine hangs up, or its peer does."""

import asyncio
import socket
import threading
import time

import pytest
import trio
import trio.testing

from rafka.client import aio, on_trio
from rafka.client.aio import AsyncioDriver
from rafka.client.drivers import thread
from rafka.client.drivers.system import ClientEntropy
from rafka.client.drivers.thread import ThreadDriver
from rafka.client.machine import ClientMachine
from rafka.client.on_trio import TrioDriver
from rafka.client.outputs import Dial, HangUp, Pending, Transmit
from rafka.client.settings import ClientSettings
from tests.io.support import deaf, resolved

MUCH = bytes(16 << 20)
"""More than two sockets hold."""


class ByHand(ClientMachine):
    """Asks for what the test says, and keeps what it hears."""

    def __init__(self):
        super().__init__(ClientSettings("127.0.0.1:1"), ClientEntropy())
        self.heard = []

    def connected(self, link, now):
        self.heard.append(("connected", link))

    def lost(self, link, now, reason="the connection ended"):
        self.heard.append(("lost", link))


class Slow:
    """Takes connections one after the other, hangs up the first `refused`, and is slow to read the next."""

    def __init__(self, refused=0):
        self.sock = socket.create_server(("127.0.0.1", 0))
        self.address = self.sock.getsockname()
        self.refused = refused
        self.received = 0
        self.may_read = threading.Event()
        self.may_read.set()
        self.thread = threading.Thread(target=self.serve)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *trouble):
        self.may_read.set()
        self.thread.join()
        self.sock.close()

    def serve(self):
        for _ in range(self.refused):
            self.sock.accept()[0].close()
        connection, _ = self.sock.accept()
        with connection:
            self.may_read.wait()
            time.sleep(0.1)
            while data := connection.recv(1 << 20):
                self.received += len(data)


@pytest.fixture(params=["asyncio", "trio"])
def run(request):
    """Run a coroutine function with a machine that has been started, and its driver."""

    async def whole(steps):
        machine = ByHand()
        driver = (TrioDriver if request.param == "trio" else AsyncioDriver)(machine)
        await driver.start()
        try:
            await steps(machine, driver)
        finally:
            await driver.stop()

    if request.param == "trio":
        return lambda steps: trio.run(whole, steps)
    return lambda steps: asyncio.run(whole(steps))


async def do(driver, *outputs):
    driver.machine.out.outputs += outputs
    driver.turn()


async def until_heard(driver, news):
    while news not in driver.machine.heard:
        await driver.checkpoint()


@pytest.mark.parametrize("breaths", [0, 5])
def test_what_was_to_be_sent_is_sent_though_the_machine_hangs_up(run, breaths):
    async def steps(machine, driver):
        await do(driver, Dial(1, *server.address))
        await until_heard(driver, ("connected", 1))
        await do(driver, Transmit(1, MUCH))
        for _ in range(breaths):
            await driver.checkpoint()
        assert len(MUCH) // 2 < machine.unsent_bytes() <= len(MUCH)
        await do(driver, HangUp(1))
        server.may_read.set()

    with Slow() as server:
        server.may_read.clear()
        run(steps)
    assert server.received == len(MUCH)


def test_what_was_to_be_sent_is_sent_though_another_connection_had_ended_before(run):
    async def steps(machine, driver):
        await do(driver, Dial(1, *server.address))
        await until_heard(driver, ("lost", 1))
        await do(driver, Dial(2, *server.address))
        await until_heard(driver, ("connected", 2))
        await do(driver, Transmit(2, MUCH), HangUp(2))

    with Slow(refused=1) as server:
        run(steps)
    assert server.received == len(MUCH)


def test_nothing_is_left_of_a_connection_that_the_broker_has_ended():
    async def steps():
        machine = ByHand()
        driver = TrioDriver(machine)
        await driver.start()
        tasks = len(driver._nursery.child_tasks)
        for link in range(1, 4):
            await do(driver, Dial(link, *server.address))
            await until_heard(driver, ("lost", link))
        await trio.testing.wait_all_tasks_blocked()
        left = len(driver._nursery.child_tasks) - tasks
        await do(driver, Dial(4, *server.address))
        await until_heard(driver, ("connected", 4))
        await do(driver, HangUp(4))
        await driver.stop()
        assert left == 0

    with Slow(refused=3) as server:
        trio.run(steps)


@pytest.mark.parametrize("loop", ["asyncio", "trio", "thread"])
def test_a_connection_that_was_hung_up_does_not_wait_for_ever_for_a_peer_that_takes_nothing(
    loop, monkeypatch
):
    module = {"asyncio": aio, "trio": on_trio, "thread": thread}[loop]
    monkeypatch.setattr(module, "LINGER_S", 0.05)
    machine = ByHand()
    with socket.create_server(("127.0.0.1", 0)) as deaf:
        steps = [Dial(1, *deaf.getsockname())], [Transmit(1, MUCH)], [HangUp(1)]
        if loop == "thread":
            driver = ThreadDriver(machine)
            for outputs in steps:
                with driver.lock:
                    machine.out.outputs += outputs
                    driver.schedule_turn()
                time.sleep(0.1)
            time.sleep(0.2)
            left = list(driver._links)
            driver.stop()
        else:
            left = in_loop(loop, machine, steps)
    assert machine.heard[0] == ("connected", 1)
    assert left == []


def in_loop(loop, machine, steps):
    """Do what is asked for, and return which connections are left."""
    sleep = trio.sleep if loop == "trio" else asyncio.sleep

    async def whole():
        driver = (TrioDriver if loop == "trio" else AsyncioDriver)(machine)
        await driver.start()
        for outputs in steps:
            await do(driver, *outputs)
            await sleep(0.1)
        await sleep(0.2)
        left = list(driver._links if loop == "trio" else driver._open)
        await driver.stop()
        return left

    return trio.run(whole) if loop == "trio" else asyncio.run(whole())


def threaded(machine, *outputs):
    """A driver with a thread, and what it is asked for."""
    driver = ThreadDriver(machine)
    with driver.lock:
        machine.out.outputs += outputs
        driver.schedule_turn()
    return driver


def until(condition):
    end = time.monotonic() + 10
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.01)


def test_a_name_that_is_looked_up_slowly_holds_up_no_other_connection_and_no_end(monkeypatch):
    resolve, is_over = socket.getaddrinfo, threading.Event()

    def slow(host, *rest, **how):
        if host == "slow":
            is_over.wait(30)
        return resolve("127.0.0.1", *rest, **how)

    monkeypatch.setattr(socket, "getaddrinfo", slow)
    machine = ByHand()
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        driver = threaded(machine, Dial(1, "slow", port), Dial(2, "quick", port), Dial(3, "slow", port))
        try:
            until(lambda: machine.heard == [("connected", 2)])
            with driver.lock:
                machine.out.outputs.append(HangUp(1))
                driver.schedule_turn()
            began = time.monotonic()
            is_over.set()
            until(lambda: ("connected", 3) in machine.heard)
            assert ("connected", 1) not in machine.heard
            is_over.clear()
            with driver.lock:
                machine.out.outputs.append(Dial(4, "slow", port))
                driver.schedule_turn()
            time.sleep(0.05)
            driver.stop()
            assert time.monotonic() - began < 5
        finally:
            is_over.set()
            driver.stop()


@pytest.mark.parametrize("loop", ["asyncio", "trio", "thread"])
def test_a_name_is_reached_though_its_first_address_is_silent(loop, monkeypatch):
    machine = ByHand()
    with deaf() as silent, socket.create_server(("127.0.0.1", 0)) as server:
        addresses = [resolved(silent.getsockname()), resolved(server.getsockname())]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)
        dial = Dial(1, "two-addresses", server.getsockname()[1])
        if loop == "thread":
            driver = threaded(machine, dial)
            until(lambda: machine.heard)
            driver.stop()
        else:
            monkeypatch.setattr(aio, "NEXT_AFTER_S", 0.1)
            in_loop(loop, machine, [[dial], [], [], []])
    assert machine.heard[0] == ("connected", 1)


@pytest.mark.parametrize("breaths", range(5))
def test_a_task_that_is_cancelled_just_when_its_result_is_there_is_cancelled(breaths):
    async def steps():
        driver = AsyncioDriver(ByHand())
        await driver.start()
        pending = Pending()
        task = asyncio.create_task(forever(driver, pending))
        await asyncio.sleep(0.01)
        driver.machine.out.settle(pending, None)
        driver.turn()
        for _ in range(breaths):
            await driver.checkpoint()
        task.cancel()
        await asyncio.wait([task], timeout=1)
        assert task.cancelled()
        await driver.stop()

    async def forever(driver, pending):
        await driver.wait(pending, 60)
        await asyncio.sleep(60)

    asyncio.run(steps())
