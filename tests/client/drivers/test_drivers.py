"""What a driver does with a connection when a machine hangs up, or its peer does."""

import asyncio
import socket
import threading
import time
from functools import partial

import pytest
import trio
import trio.testing

from rafka.client import aio
from rafka.client.aio import AsyncioDriver
from rafka.client.drivers.base import ClientDriver
from rafka.client.drivers.system import ClientEntropy
from rafka.client.drivers.thread import ThreadDriver
from rafka.client.machine import ClientMachine
from rafka.client.on_trio import TrioDriver
from rafka.client.outputs import Dial, HangUp, Pending, Transmit
from rafka.client.settings import ClientSettings
from rafka.testing.waits import TIMEOUT_S
from tests.client.interfaces import until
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
def run(request, linger):
    """Run a coroutine function with a machine that has been started, and its driver."""
    linger(TIMEOUT_S)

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
def test_a_connection_that_was_hung_up_does_not_wait_for_ever_for_a_peer_that_takes_nothing(loop, linger):
    linger(0.05)
    machine = ByHand()
    with socket.create_server(("127.0.0.1", 0)) as deaf:
        drive(
            loop,
            machine,
            (Dial(1, *deaf.getsockname()), lambda _: machine.heard),
            (Transmit(1, MUCH), lambda driver: driver.unsent_bytes() > 0),
            (HangUp(1), lambda driver: not (driver._open if loop == "asyncio" else driver._links)),
        )
    assert machine.heard[0] == ("connected", 1)


def drive(loop, machine, *steps):
    """Run a driver through steps. Each is an output, and a condition on the driver to wait for after it."""

    async def in_loop(driver, sleep):
        await driver.start()
        for output, holds in steps:
            await do(driver, output)
            end = time.monotonic() + TIMEOUT_S
            while not holds(driver):
                assert time.monotonic() < end
                await sleep(0.01)
        await driver.stop()

    def holds_locked(holds):
        with driver.lock:
            return holds(driver)

    if loop == "trio":
        trio.run(in_loop, TrioDriver(machine), trio.sleep)
    elif loop == "asyncio":
        asyncio.run(in_loop(AsyncioDriver(machine), asyncio.sleep))
    else:
        driver = ThreadDriver(machine)
        for output, holds in steps:
            do_in_thread(driver, output)
            until(partial(holds_locked, holds))
        driver.stop()


def do_in_thread(driver, *outputs):
    """Hand outputs to a driver with a thread, and wait until it has performed them."""
    with driver.lock:
        driver.machine.out.outputs += outputs
        driver.schedule_turn()
    until(lambda: not driver.machine.out.outputs)


def test_a_name_that_is_looked_up_slowly_holds_up_no_other_connection_and_no_end(monkeypatch):
    resolve, looking = socket.getaddrinfo, set()
    is_over = {"slow": threading.Event(), "slower": threading.Event()}

    def slow(host, *rest, **how):
        if host in is_over:
            looking.add(host)
            is_over[host].wait(TIMEOUT_S)
            looking.discard(host)
        return resolve("127.0.0.1", *rest, **how)

    monkeypatch.setattr(socket, "getaddrinfo", slow)
    machine = ByHand()
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        driver = ThreadDriver(machine)
        try:
            do_in_thread(driver, Dial(1, "slow", port), Dial(2, "quick", port), Dial(3, "slow", port))
            until(lambda: machine.heard == [("connected", 2)])
            do_in_thread(driver, HangUp(1))
            is_over["slow"].set()
            until(lambda: ("connected", 3) in machine.heard)
            do_in_thread(driver, Dial(4, "slower", port))
            until(lambda: "slower" in looking)
            driver.stop()
            assert "slower" in looking
            assert ("connected", 1) not in machine.heard
        finally:
            for event in is_over.values():
                event.set()
            driver.stop()


@pytest.mark.parametrize("loop", ["asyncio", "trio", "thread"])
def test_a_name_is_reached_though_its_first_address_is_silent(loop, monkeypatch):
    machine = ByHand()
    monkeypatch.setattr(aio, "NEXT_AFTER_S", 0.1)
    with deaf() as silent, socket.create_server(("127.0.0.1", 0)) as server:
        addresses = [resolved(silent.getsockname()), resolved(server.getsockname())]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)
        drive(loop, machine, (Dial(1, "two-addresses", server.getsockname()[1]), lambda _: machine.heard))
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
        await asyncio.wait([task], timeout=TIMEOUT_S)
        assert task.cancelled()
        await driver.stop()

    async def forever(driver, pending):
        await driver.wait(pending, 60)
        await asyncio.sleep(60)

    asyncio.run(steps())


def test_a_caller_is_woken_though_a_later_output_of_the_turn_fails():
    machine, pending, woken = ByHand(), Pending(), []

    class CannotHangUp(ClientDriver):
        def _wake(self, waiter):
            woken.append(waiter)

    pending.waiter = "the caller"
    machine.out.settle(pending, None)
    machine.out.outputs.append(HangUp(1))
    with pytest.raises(NotImplementedError):
        CannotHangUp(machine).turn()
    assert woken == ["the caller"]
