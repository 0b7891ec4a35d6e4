"""Nodes of a cluster, recorded in short segments: each goes on from the machine that was written down."""

import attrs
import pytest

from rafka.core.config.settings import Settings
from rafka.core.recording.frozen import freeze
from rafka.io import recorder as recording
from rafka.io.recording_schedule import SegmentSchedule
from rafka.net.server import Server
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.replay.replayer import Chain
from rafka.sim.run import run
from rafka.sim.world.broker import IDENTITY
from tests.recording.support import ABOUT, Recorded, leave, lives_in, replayed

SEGMENT = 60_000


class Member(Recorded):
    """A recorder that the simulator can look into."""

    @property
    def core(self):
        return self._machine.core


def written_down(seat, entropy):
    """Record the production part of a simulated node."""
    server = Server.__new__(Server)
    for field in attrs.fields(Server):
        setattr(server, field.name, getattr(seat, field.name))
    return freeze(server, entropy)


@pytest.mark.long
def test_a_node_of_a_cluster_is_written_down_and_goes_on_from_there(tmp_path, monkeypatch):
    monkeypatch.setattr(recording, "freeze", written_down)
    members = {}

    def wrap(boot):
        directory = tmp_path / str(len(members))
        lives = members[directory] = []

        def booted(entropy, now):
            if lives:
                leave(lives[-1])
            settings = Settings.from_pairs({})
            one = recording.begin(str(directory), 64 << 20, ABOUT, settings, IDENTITY, entropy, print)
            one.__class__ = Member
            one._files.segment_bytes = SEGMENT
            one._schedule = SegmentSchedule(SEGMENT)
            lives.append(one)
            return one.around(boot(one.entropy, now))

        return booted

    assert run(3, with_nodes(profile_of("calm"), 3), time_ms=2500, wrap=wrap).violation == ""
    for directory, lives in members.items():
        lives[-1].close()
        frozen = [one for one in lives_in(str(directory))[0].segments if one.header.frozen]
        assert frozen, "the recording of a member goes on in new segments"
        done = replayed(Chain(frozen))
        assert (done.first, done.turn) == (frozen[0].header.turn, lives[0].turn_number)
