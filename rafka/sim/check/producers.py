"""Checks idempotent producers in a history: in a log, their records are ordered by epoch and then by sequence.

A history may record producer ids, which allows two anomalies that Jepsen's Kafka test lacks: `sequence-order` and
`fenced-ack`. An op is the number of an operation, a key that of a partition, and a vid that of a value
(`history.py`).

Source: KIP-98 (sequences count up per producer and partition, and after 2^31 - 1 comes 0), KIP-360 and KIP-890
(fencing by epoch).
"""

from typing import Final

from rafka.sim.check.history import OK, UNKNOWN, History
from rafka.sim.check.orders import Orders
from rafka.sim.check.report import Findings

SEQUENCES: Final = 1 << 31


def check_producers(history: History, orders: Orders, found: Findings) -> None:
    """Check the records of producers with a known producer id."""
    if not history.producer or max(history.producer) == UNKNOWN:
        return
    for key, vids in enumerate(orders.vids):
        check_key(history, key, vids, found)
    check_fencing(history, found)


def check_key(history: History, key: int, vids: list[int], findings: Findings) -> None:
    """Walk a log in offset order."""
    last: dict[int, int] = {}
    for vid in dict.fromkeys(vids):
        op = history.v_op[vid]
        producer = UNKNOWN if op == UNKNOWN else history.producer[op]
        if producer == UNKNOWN:
            continue
        before = last.get(producer)
        last[producer] = vid
        if before is None:
            continue
        other = history.v_op[before]
        epoch, previous_epoch = history.epoch[op], history.epoch[other]
        if epoch < previous_epoch:
            template = "{} has a record of producer {} of epoch {} after one of epoch {}"
            findings.add(
                "fenced-ack", [other, op], template, history.keys[key], producer, epoch, previous_epoch
            )
        elif epoch == previous_epoch and not follows(history.v_seq[before], history.v_seq[vid]):
            template = "{} has sequence {} of producer {} after sequence {}"
            details = history.keys[key], history.v_seq[vid], producer, history.v_seq[before]
            findings.add("sequence-order", [other, op], template, *details)


def follows(before: int, after: int) -> bool:
    """Whether one sequence is later than another, with wrap-around; true if either is unknown."""
    if UNKNOWN in (before, after):
        return True
    return 0 < (after - before) % SEQUENCES < SEQUENCES // 2


def check_fencing(history: History, findings: Findings) -> None:
    """Find committed transactions that began after a newer epoch was in use.

    A transaction without sends or offset commits is exempt, since it never contacts a broker.
    """
    writing = {row.op for row in history.commits}
    writing.update(op for op, vids in enumerate(history.sends) if vids)
    by_producer: dict[int, list[int]] = {}
    for op, producer in enumerate(history.producer):
        if producer != UNKNOWN and history.outcome[op] == OK:
            by_producer.setdefault(producer, []).append(op)
    for producer, ops in by_producer.items():
        if len({history.epoch[op] for op in ops}) == 1:
            continue
        ended = sorted(ops, key=history.end.__getitem__, reverse=True)
        newest = UNKNOWN
        for op in ops:
            while ended and history.end[ended[-1]] < history.begin[op]:
                other = ended.pop()
                if newest == UNKNOWN or history.epoch[newest] < history.epoch[other]:
                    newest = other
            if (
                op in writing
                and history.f[op] == "txn"
                and newest != UNKNOWN
                and history.epoch[op] < history.epoch[newest]
            ):
                template = "producer {} committed with epoch {} after epoch {} had been at work"
                findings.add(
                    "fenced-ack", [newest, op], template, producer, history.epoch[op], history.epoch[newest]
                )
