"""Lets a client read logs, and compares what it gets with what was acknowledged.

The *problems* of a reading are a dict with one example for each kind of problem, such as "stall" or "aborted record".
"""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from queue import Empty
from random import Random
from typing import NamedTuple

from tests.clients.support import PATIENCE
from tests.matrix.aged.agents import Agent
from tests.matrix.aged.logs import Record

BEGINNING = -2
ISOLATIONS = ("read_uncommitted", "read_committed")
FETCH_SIZES = (1 << 20, 150)
"""The usual limit, and one that ends most responses inside their second batch."""
CONCURRENT_READINGS = 16
LINGER_S = 0.3
"""How long a consumer that cannot tell its position stays open after its last record, in case it gets another."""


class Reading(NamedTuple):
    """One consumer that reads a log from an offset to the end."""

    topic: str
    offset: int
    isolation: str
    fetch_bytes: int


def after_last_record(log):
    return max((record.offset + 1 for record in log.required("read_committed")), default=log.start)


def plan(logs, seed, starts_per_log=None):
    """Return the readings of some logs: from the beginning with all settings, and from a sample of telling offsets."""
    readings = []
    for log in logs:
        random = Random(f"{seed} {log.topic}")
        settings = list(itertools.product(ISOLATIONS, FETCH_SIZES))
        readings += [Reading(log.topic, BEGINNING, *setting) for setting in settings]
        kept = {record.offset for record in log.required("read_committed")}
        gaps = sorted(set(range(log.start, log.end)) - kept)
        segment_ends = [start + step for start in log.segment_starts for step in (-1, 0)]
        starts = {log.end, after_last_record(log)}
        for offsets, count in ((gaps, 3), (segment_ends, 3), (sorted(kept), 1)):
            starts.update(random.sample(offsets, min(count, len(offsets))))
        starts = [start for start in sorted(starts) if start >= log.start]
        random.shuffle(starts)
        readings += [Reading(log.topic, start, *random.choice(settings)) for start in starts[:starts_per_log]]
    return readings


def fault_of(record, last_offset, allowed, log):
    """Return why a consumer must not get this record, or None."""
    if record.offset <= last_offset:
        return "repeated record"
    if record in allowed:
        return None
    if record.offset in log.aborted:
        return "aborted record"
    return "marker as a record" if record.offset in log.markers else "wrong record"


def judge(reports, reading, log, *, tells_position):
    """Follow a consumer's reports until it has reached the log's end, and return its problems."""
    position = max(reading.offset, log.start)
    allowed = {record for record in log.allowed(reading.isolation) if record.offset >= position}
    awaited = [record.offset for record in log.required(reading.isolation) if record.offset >= position]
    last_offset, end = -1, log.visible_end(reading.isolation)
    problems, progress_time = {}, time.monotonic()
    while True:
        is_complete = not awaited and (position >= end or not tells_position)
        wait_s = progress_time + (LINGER_S if is_complete else PATIENCE) - time.monotonic()
        try:
            kind, *words = reports.get(timeout=max(0, wait_s))
        except Empty:
            if not is_complete:
                problems["stall" if awaited else "lag"] = f"at {position} of {end}"
            return problems
        if kind == "record":
            offset, key, label, size = words
            record = Record(int(offset), bytes.fromhex(key), bytes.fromhex(label), int(size))
            if fault := fault_of(record, last_offset, allowed, log):
                problems.setdefault(fault, f"{record} after offset {last_offset}")
            if awaited and awaited[0] < record.offset:
                problems.setdefault("missing record", f"{awaited[0]}, before {record.offset}")
            awaited = [offset for offset in awaited if offset > record.offset]
            last_offset = max(last_offset, record.offset)
            reached = last_offset + 1
        elif kind == "position":
            reached = int(words[0])
        else:
            return problems | {kind: " ".join(words)}
        if reached > position:
            position, progress_time = reached, time.monotonic()


def read(agent, reading, log, meanwhile=dict):
    """Return the problems of one reading. meanwhile: runs once the consumer is started, and returns its own problems."""
    command_id, reports = agent.start("read", *reading)
    try:
        return meanwhile() or judge(reports, reading, log, tells_position=agent.client.tells_position)
    finally:
        agent.stop(command_id)


def problems_of(function, cases):
    """Call a function for all cases concurrently, and return the problems of each case that has any."""
    with ThreadPoolExecutor(CONCURRENT_READINGS) as pool:
        problems = dict(zip(cases, pool.map(function, cases), strict=True))
    return {case: found for case, found in problems.items() if found}


def read_all(client, site, readings):
    """Return the problems of each reading that has any."""

    def read_one(reading):
        problems = read(shared, reading, site.logs[reading.topic])
        if "crash" in problems:  # another reading may have caused it
            with Agent(client, site.bootstrap) as alone:
                problems = read(alone, reading, site.logs[reading.topic])
        return problems

    with Agent(client, site.bootstrap) as shared:
        return problems_of(read_one, readings)


def write_on(client, site):
    """Let a client append to logs while it waits behind their last records. Return the problems of each reading."""

    def write_one(reading):
        log = site.logs[reading.topic]
        labels = [f"{number:08}" for number in range(log.end, log.end + 3)]
        records = [(label if log.is_compacted else "", label) for label in labels]

        def send():
            problems = agent.send(log.topic, records)
            for key, value in records:
                log.append(key.encode(), value.encode())
            return problems

        return read(agent, reading, log, send)

    logs = site.logs.values()
    readings = [Reading(log.topic, after_last_record(log), ISOLATIONS[0], FETCH_SIZES[0]) for log in logs]
    with Agent(client, site.bootstrap) as agent:
        return problems_of(write_one, readings)
