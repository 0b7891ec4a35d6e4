"""Seeds of three nodes that once failed, with all their faults."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run

SEEDS = [
    pytest.param("encryption", 98009003, 2500, id="a retry of a record that retention has deleted"),
    pytest.param("space", 98021001, 2500, id="a replica is out of sync when the disks are to fill"),
    pytest.param("native", 15802489, 2000, id="a leader that an eligible replica has replaced is read"),
    pytest.param("operator", 98006043, 2500, id="brokers swap their addresses"),
    pytest.param("native", 2236979, 2000, id="a broker with old metadata lacks the key of a head"),
    pytest.param("encryption", 99009183, 2500, id="an eligible replica with a corrupt log is opened again"),
    pytest.param("operator", 99006122, 2500, id="a leader commits before it hears of an added replica"),
    pytest.param("native", 99016156, 2500, id="a leader that was replaced a moment ago is read"),
    pytest.param("receipts", 99020191, 2500, id="the only replica in sync has an unreadable sector"),
    pytest.param("operator", 99006131, 2500, id="a producer has links to the old addresses of all brokers"),
    pytest.param("topologies", 99024054, 2500, id="the output is read while a former leader is cut off"),
    pytest.param("storage", 103004085, 2500, id="a bit of an offset flips on the leader's disk"),
    pytest.param("storage", 103004190, 2500, id="a recreated topic is read from a rotten disk"),
    pytest.param("streams", 103013260, 2500, id="a standby loses its task before it has been promoted"),
    pytest.param("protocol", 103022263, 2500, id="a broker is asked right after its isolation has ended"),
    pytest.param("beyond-budget", 103005276, 2500, id="a start fails while the broker is told to stop"),
    pytest.param("space", 103021076, 2500, id="uncommitted records fill the leader's disk"),
    pytest.param("storage", 6040185, 2500, id="an eligible replica with flush=os rots while it is reopened"),
    pytest.param("storage", 6040333, 2500, id="a follower discards its log after its leader has counted it"),
    pytest.param("storage", 6040548, 2500, id="a follower loses its disk after its leader has counted it"),
    pytest.param("outage", 6070373, 2500, id="a reader is reset by a new leader that has deleted less"),
    pytest.param("storage", 6040772, 2500, id="a high bit of an offset flips before a consumer reads it"),
    pytest.param("restore", 6232398, 2500, id="a restored broker stops while it registers"),
    pytest.param("receipts", 6202413, 2500, id="a truncation cannot save the indexes that it rebuilt"),
    pytest.param("backup", 6303189, 2500, id="a clock jumps, and only a new chain's first point is left"),
    pytest.param("stretch", 6253013, 2500, id="a limit on racks makes an unconfirmed ISR enough"),
    pytest.param("outage", 6073876, 2500, id="a follower loses its files between its sync and the commit"),
    pytest.param("backup", 6303950, 2500, id="a replica goes offline with a torn tail"),
    pytest.param("topologies", 103024244, 2500, id="an idle task hears late", marks=pytest.mark.long),
]


@pytest.mark.parametrize(("profile", "seed", "time_ms"), SEEDS)
def test_a_seed_keeps_its_promises(profile, seed, time_ms):
    assert run(seed, with_nodes(profile_of(profile), 3), time_ms=time_ms).violation == ""
