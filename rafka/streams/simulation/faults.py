"""The kinds of faults of a simulated application."""

from typing import Final

from rafka.sim.faults import KINDS, kinds_of

CRASH, PAUSE, STOP, MUTE = "instance.crash", "instance.pause", "instance.stop", "instance.mute"
BROKER_CRASH: Final = "broker.crash"
INSTANCE_FAULTS: Final = kinds_of(
    "instance",
    [
        ("crash", 0.008, 0.025, "an instance of a stream application is killed or loses power"),
        ("pause", 0.0015, 0.01, "an instance of a stream application is paused"),
        ("stop", 0.0015, 0.01, "an instance of a stream application is stopped, and started again later"),
        ("mute", 0.0015, 0.01, "the heartbeats of an instance are lost while it goes on working"),
    ],
) | kinds_of("broker", [("crash", 0.0015, 0.01, "a broker crashes right after an effect of an instance")])
"""The faults of instances. Each entry has a name, the rates at the two fault levels, and a description.

A fault is decided after every effect of an instance: a disk write or a network action (see `instance.py`).
"""
_PREFIXES: Final = ("net.", "loss.", "part.", "client.hang-up", "proc.kill", "proc.pause", "proc.shutdown")
SURROUNDINGS: Final = [kind for kind in KINDS if kind.startswith(_PREFIXES)]
"""The simulator's general faults that these runs use: those under which no broker may lose acknowledged records."""
