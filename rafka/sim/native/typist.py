"""Simulated clients that send raw APPEND commands without SEQUENCE, and so are not idempotent.

All of them send on a common beat, so that the broker may put their records into one batch.
"""

from collections.abc import Generator
from typing import Final

from rafka.client.offsets import TopicPartition
from rafka.native.values import Appended
from rafka.sim.clients.library import settings_of
from rafka.sim.clients.library_driver import LibraryClient, User, UserStep
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.native.listener import NATIVE_PORT
from rafka.sim.native.oracle import NativeOracle
from rafka.sim.native.terminal import LineTerminal
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World

_BEAT_MS: Final = 50


class NativeTypist:
    """Sends one APPEND at a time, and never repeats one. After anything but OK it tries another connection."""

    def __init__(
        self, name: str, world: World, shared: SharedState, oracle: NativeOracle, chance: RandomStream
    ) -> None:
        self._world = world
        self._shared = shared
        self._oracle = oracle
        self._chance = chance
        self._calls = 0
        self._terminal = LineTerminal(settings_of(name, shared))
        self.client = LibraryClient(name, self._terminal, self._run, world, chance)
        self.client.entity = name.partition(".")[0]

    def _run(self) -> User:
        terminal, is_served = self._terminal, False
        while not self._shared.is_over:
            rest_ms = self._shared.rest_ms
            yield Wait(rest_ms + _BEAT_MS - (self._world.time_ns / 1e6 + rest_ms) % _BEAT_MS)
            if is_served:
                is_served = yield from self._append(TopicPartition(next(iter(self._shared.topics)), 0))
            else:
                terminal.dial(self._chance.one_of(*self._world.hosts).address, NATIVE_PORT)
                is_served = bool((yield from terminal.hear("* OK")))
        terminal.abandon()

    def _append(self, partition: TopicPartition) -> Generator[UserStep, None, bool]:
        shared, name, key = self._shared, self.client.name, str(partition)
        values = [shared.value(name) for _ in range(self._chance.one_of(1, 1, 2))]
        self._calls += 1
        process = shared.process(f"{name}.{self._calls}")
        shared.ledger.sends(key, values)
        shared.note(process, "invoke", "send", [["send", key, value] for value in values])
        # A literal is its length in braces, and then its bytes. The "+" says that they follow at once.
        literals = " ".join(f"{{{len(value) + 1}+}}\r\n{value}\0" for value in values)
        self._terminal.lines.clear()
        self._terminal.say(f"a1 APPEND {partition.topic}/{partition.partition} {literals}")
        answer = yield from self._terminal.hear("a1 ")
        if not answer.startswith("a1 OK "):
            shared.note(process, "info", "send")
            return False
        # The answer ends with the first and the last offset, the time and the hash.
        first, last, time, record_hash = answer.removesuffix("]").split()[3:]
        shared.note(
            process, "ok", "send", [["send", key, list(pair)] for pair in enumerate(values, int(first))]
        )
        stored = Appended(partition.topic, partition.partition, int(first), int(last), int(time), record_hash)
        self._oracle.acknowledged(stored, values, name)
        return True
