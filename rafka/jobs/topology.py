"""Runs the dispatcher as a stream application, which gives it a store, transactions and a failover."""

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from rafka.client.dead_letters.letters import origin_of
from rafka.client.jobs.records import UNREADABLE, decode_event, queued_job
from rafka.client.jobs.topics import JobTopics
from rafka.jobs.dispatcher import Dispatcher, Output
from rafka.streams.dsl.sources import stream
from rafka.streams.dsl.topology import StreamTopology
from rafka.streams.operators.operation import Push, Wiring

SETTINGS: Final = {"commit_interval_ms": 25, "fetch_interval_ms": 25, "state_commit_delay_ms": 2000}
"""The interval is also that of the timers. Most jobs succeed at once, and need no prompt transaction."""
_LOG: Final = logging.getLogger("rafka.jobs")


def dispatcher_topology(topics: JobTopics, dead_letters: str, now_ms: Callable[[], int]) -> StreamTopology:
    """Return the topology. It also reads the dead letters, since nobody else reports a job that kills its workers."""
    # Event time is not used, so no writer's clock can make a record late or early.
    events, letters = (
        stream(topic, "bytes", key="bytes", time=lambda _: 0).flow for topic in (topics.events, dead_letters)
    )
    build = partial(_operator, topics, now_ms)
    flow = events.stateful("dispatch", build, letters, layout="private", name="state", timing="any")
    outputs = flow.with_new_keys().with_new_values()
    sinks = (*topics.queues.values(), topics.states, topics.cancels)
    return StreamTopology(tuple(outputs.port(topic).written(topic, "text", "bytes") for topic in sinks))


def _operator(topics: JobTopics, now_ms: Callable[[], int], wiring: Wiring) -> list[Push]:
    context = wiring.context

    def emit(output: Output) -> None:
        context.headers = ()
        wiring.outputs[output.topic](output.key, output.value, output.timestamp)

    def push_event(_key: object, value: bytes | None, _time: int) -> None:
        assert context.row is not None
        offset = context.row[4]
        try:
            event = decode_event(value or b"")
        except UNREADABLE:
            _LOG.warning("the record at offset %d of %s is no event, and is skipped", offset, topics.events)
        else:
            dispatcher.take_event(event, offset, now_ms())

    def push_letter(_key: object, value: bytes | None, _time: int) -> None:
        origin = origin_of(context.headers)
        # A worker rejects a job only after it has reported the job's end.
        if origin is not None and "rejected" not in origin.reason:
            with suppress(*UNREADABLE):
                job = queued_job(value, origin.topic, origin.partition, origin.offset)
                dispatcher.take_lost_job(job, origin.offset, now_ms())

    dispatcher = Dispatcher(wiring.store.raw, topics, emit)
    context.on_tick.append(lambda _: dispatcher.tick(now_ms()))
    return [push_event, push_letter]
