"""The high watermarks of many partitions are collected over several turns."""

from rafka.core.config.log import LogConfig
from rafka.core.effects import Write
from rafka.core.machine import Outbox
from rafka.core.node.partitions import Partitions
from rafka.core.node.restart.high_watermarks import INTERVAL_NS, PARTITION_NS, HighWatermarks
from rafka.core.sweep import SWEEP_NS
from rafka.core.types import ZERO_UUID, MonoNs, Now, WallMs

COUNT = 2 * SWEEP_NS // PARTITION_NS + 10
HEAD_BYTES, ENTRY_BYTES = 8, 28


def test_one_write_follows_the_last_turn_and_leaves_out_what_was_closed_meanwhile():
    out = Outbox()
    partitions = Partitions(out)
    names = [*["t"] * COUNT, "closed"]
    for index, name in enumerate(names):
        partitions.open(partitions.create(name, ZERO_UUID, index, LogConfig()))
    marks = HighWatermarks(out, partitions, shortened={(ZERO_UUID, one): 7 for one in range(len(names))})
    marks.begin(Now(MonoNs(0), WallMs(0)))
    out.drain()
    now, written = Now(MonoNs(INTERVAL_NS), WallMs(0)), []
    for turn in range(3):
        for alarm in out.alarms.pop_due(now.mono, 100):
            alarm(now)
        if turn == 0:
            partitions.close("closed")
        written.append([sum(map(len, one.buffers)) for one in out.drain() if isinstance(one, Write)])
    assert written == [[], [], [HEAD_BYTES + COUNT * ENTRY_BYTES]]
