"""Recordings made by the simulator: a whole broker under faults, recorded as `rafka run --record` would."""

from pathlib import Path

from rafka.core.config.settings import Settings
from rafka.core.node.node import Node
from rafka.io.broker import serving
from rafka.io.recorder import FlightRecorder, begin
from rafka.io.recording_schedule import SegmentSchedule
from rafka.net.compression import Compression
from rafka.sim.knobs import Knobs
from rafka.sim.profile import profile_of
from rafka.sim.replay.replayer import Replay, life_in
from rafka.sim.run import Run
from rafka.sim.world.broker import IDENTITY

ABOUT = {"rafka": "0", "source": "here", "python": "3", "codecs": "none"}


class Recorded(FlightRecorder):
    """A recorder that the simulator can ask for invariants."""

    def check(self):
        self._machine.check()


def record(
    directory, seed=1, *, profile="calm", time_ms=1500, segment_bytes=0, bytes_max=64 << 20, data_dir=None
):
    """Run a seed with a recorder around every life of its broker; the recorders. data_dir: where its disk is left."""
    recorders, notes = [], []
    pairs = Knobs().settings() | {"log.segment.bytes": "1048576"}

    def boot(entropy, now):
        if recorders:
            leave(recorders[-1])
        recorder = begin(
            str(directory), bytes_max, ABOUT, Settings.from_pairs(pairs), IDENTITY, entropy, notes.append
        )
        recorder.__class__ = Recorded
        recorder._files.bytes_max = bytes_max
        if segment_bytes:
            recorder._files.segment_bytes = segment_bytes
            recorder._schedule = SegmentSchedule(segment_bytes)
        recorders.append(recorder)
        settings = Settings.from_pairs(pairs)
        recorder.around(serving(Node(settings, IDENTITY, recorder.entropy, Compression()), settings))
        return recorder

    run = Run(seed, profile_of(profile), None, time_ms, None, False, False, lambda _: boot)
    assert run.outcome().violation == ""
    recorders[-1].close()
    for name, inode in sorted(run.world.disk.files.items()) if data_dir is not None else ():
        if inode is None:
            (data_dir / name).mkdir(exist_ok=True)
        else:
            (data_dir / name).write_bytes(inode.data)
    return recorders, notes


def leave(recorder):
    """Leave a recording as a killed process does: with the data written so far and no end marker."""
    recorder._flush()
    recorder._state = "ended"
    recorder.close()


def replayed(chain, **bounds):
    """Replay to the end; the replay."""
    run = Replay(chain)
    for _ in run.turns(**bounds):
        pass
    return run


def lives_in(directory):
    """Return every life in a recording, the oldest first."""
    lives = {int(path.name.partition("-")[0]) for path in Path(directory).glob("*.flight")}
    return [life_in(directory, life) for life in sorted(lives)]
