"""Final results depend only on the input: under drawn schedules, in the simulator, and not with a planted bug."""

import pytest

from rafka.client.offsets import TopicPartition
from rafka.streams import every, stream, table, tumbling
from rafka.streams.runtime.engine.channels import FeedChannels, InputChannel
from rafka.streams.runtime.engine.feeds import NEVER
from rafka.streams.runtime.engine.idleness import IdlenessTracker
from rafka.streams.runtime.engine.lanes import _LAST, InputLane
from rafka.streams.simulation.catalogue import generated
from rafka.streams.simulation.run import SimulationFailed, StreamsSchedule
from rafka.streams.simulation.seeds import ScheduleSearch
from rafka.streams.timing.clock import StepClock
from rafka.streams.timing.clocks import TimeReached
from tests.streams.timing.schedules import ListLogs, check_schedule

COUNTS = stream("in").key_by(lambda _: "all").window(tumbling("1s", grace="0s")).count().to("out")
SEEDS = ScheduleSearch(lambda simulate: generated(simulate, simulate.seed)() or pytest.fail("not compared"))


def write(cluster, partition, times, topic="in"):
    cluster.logs[TopicPartition(topic, partition)] += [(b"k", b"1", (), time) for time in times]


def times_of(cluster):
    return [row[3] for row in cluster.rows("out")]


@pytest.mark.long
@pytest.mark.parametrize("seeds", [range(1, 41), pytest.param(range(41, 2001), marks=pytest.mark.long)])
@pytest.mark.timeout(3600)
def test_generated_topologies_keep_the_promise_under_drawn_schedules(seeds):
    for seed in seeds:
        check_schedule(seed)


def hundred_seeds(first):
    """Return a case of a few minutes. One case with all seeds would run for more than an hour."""
    return pytest.param(
        range(first, first + 100), marks=[pytest.mark.long, pytest.mark.endurance], id=str(first)
    )


@pytest.mark.simulator
@pytest.mark.parametrize("seeds", [(1, 2, 3), *map(hundred_seeds, range(4, 2001, 100))])
@pytest.mark.timeout(3600)
def test_generated_topologies_keep_the_promise_in_the_simulator(seeds):
    for seed in seeds:
        SEEDS.check(StreamsSchedule(seed, time_ms=500))


def takes_an_empty_input_for_idle(monkeypatch):
    monkeypatch.setattr(InputChannel, "complete_at", -NEVER)


def waits_for_no_input(monkeypatch):
    monkeypatch.setattr(InputLane, "_limit", lambda *_: (_LAST, None))


def ignores_what_windows_hold(monkeypatch):
    monkeypatch.setattr(StepClock, "limits", lambda _: [])


def forgets_how_far_each_writer_was_read(monkeypatch):
    monkeypatch.setattr(FeedChannels, "progress", lambda _: [])


def takes_a_lag_for_quiet(monkeypatch):
    def advance(tracker, now_at, real=IdlenessTracker.advance):
        with monkeypatch.context() as patch:
            patch.setattr("rafka.streams.runtime.engine.idleness.lanes_complete_at", lambda _: now_at)
            return real(tracker, now_at)

    monkeypatch.setattr(IdlenessTracker, "advance", advance)


def never_spreads_the_time(monkeypatch):
    monkeypatch.setattr(
        "rafka.streams.runtime.engine.lanes.TimeReached", lambda topic, _: TimeReached(topic, 0)
    )


def lets_a_lane_run_ahead(monkeypatch):
    monkeypatch.setattr(InputLane, "reached", 1 << 40)


@pytest.mark.long_cases("forgets_how_far_each_writer_was_read")
@pytest.mark.parametrize(
    "plant",
    [
        takes_an_empty_input_for_idle,
        waits_for_no_input,
        ignores_what_windows_hold,
        forgets_how_far_each_writer_was_read,
        takes_a_lag_for_quiet,
        never_spreads_the_time,
        lets_a_lane_run_ahead,
    ],
)
def test_a_planted_bug_breaks_the_promise(plant, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(SimulationFailed, match="differ from the TestDriver's"):
        list(map(check_schedule, range(1, 300)))


@pytest.mark.long
@pytest.mark.simulator
def test_the_simulator_finds_a_planted_bug_that_is_exactly_once(monkeypatch):
    waits_for_no_input(monkeypatch)
    trials = (SEEDS._try(StreamsSchedule(seed, time_ms=500)) for seed in range(1, 100))
    assert next(trial.kind for trial in trials if trial.kind) == "promise"


def test_a_task_that_is_far_ahead_waits_until_the_slowest_follows():
    cluster = ListLogs(COUNTS, 2, ahead_records=40)
    for partition in range(2):
        write(cluster, partition, range(partition, 2000, 2))
    cluster.workers[0].asleep = 30
    cluster.run(1400, budget=20)
    assert cluster.workers[1].merger.awaited == "slower tasks of its subtopology"
    assert sum(worker.waiting_records for worker in cluster.workers) == 60
    cluster.settle()
    assert times_of(cluster) == list(range(2000))


def test_a_task_is_idle_however_late_its_news_comes_but_not_without_any():
    counts = (
        stream("in")
        .key_by(lambda _: "first")
        .window(tumbling("1s", grace="0s"))
        .count(name="first")
        .to_stream()
    )
    topology = counts.key_by(lambda _: "all").window(tumbling("1s", grace="0s")).count().to("out")
    cluster = ListLogs(topology, 2, ahead_records=1, fetch_wait_ms=50)
    write(cluster, 0, [5] * 20)
    above = [worker for worker in cluster.workers if "in" in worker.part.input_topics]
    middle = [worker for worker in cluster.workers if worker.part.order.writes and worker not in above]
    for _ in range(20):
        for worker in above:
            worker.asleep = 60  # a turn every three seconds
        cluster.run(3050, budget=2)
    assert len(cluster.rows("out")) == 20
    assert [worker.pace.is_idle for worker in middle] == [True, True]
    for worker in above:
        worker.asleep = 1000
    cluster.run(3000)
    assert [worker.pace.is_idle for worker in middle] == [False, False]


def test_a_partition_that_was_idle_is_not_overtaken_while_its_task_is_away():
    cluster = ListLogs(COUNTS, 2)
    cluster.run(1000)
    cluster.workers[0].asleep = 40
    write(cluster, 0, [0])
    write(cluster, 1, [60_000])
    cluster.run(1900)
    assert times_of(cluster) == []
    assert any(one.merger.awaited.endswith("from task 0") for one in cluster.workers)
    cluster.settle()
    assert times_of(cluster) == [0, 60_000]


def test_the_time_before_a_burst_is_not_counted_as_silence_after_its_first_record():
    final_counts = stream("in").window(tumbling("1s", grace="0s")).count().suppress().to("out")
    cluster = ListLogs(final_counts, 1, quiet_ms=500)
    cluster.run(500)
    cluster.workers[0].asleep = 60  # the task learns of these three seconds together with the first record
    cluster.run(3000)
    write(cluster, 0, [0])
    cluster.run(200)
    assert cluster.rows("out") == []
    write(cluster, 0, [10])
    cluster.settle()
    assert [value for _, value, *_ in cluster.rows("out")] == [b"2"]


def test_a_slow_producer_is_waited_for_and_a_silent_one_is_not():
    cluster = ListLogs(COUNTS, 2, idle_ms=500)
    write(cluster, 1, [60_000])
    for time in range(10):
        write(cluster, 0, [time])
        cluster.run(200)
    cluster.settle()
    write(cluster, 0, [10])
    cluster.settle()
    assert times_of(cluster) == [*range(10), 60_000]
    assert [one.task.dropped for one in cluster.workers if one.task.dropped] == [{"late": 1}]


def test_a_time_far_beyond_the_clock_does_not_hold_up_its_partition():
    cluster = ListLogs(stream("in").join(table("rows"), lambda *_: 1).to("out"), 1)
    write(cluster, 0, [0, 10**14, 20])
    for time in (0, *range(30, 50)):
        write(cluster, 0, [time], "rows")
        cluster.step()
    assert times_of(cluster) == [0, 10**14, 20]


def test_the_wall_clock_of_punctuations_stands_where_the_input_has_been_read():
    cluster = ListLogs(stream("in").process(lambda *_: None, every("1s", print, clock="wall")).to("out"), 1)
    write(cluster, 0, range(100))
    (worker,) = cluster.workers
    worker.open()
    cluster.run(4000, budget=1)
    assert worker.merger.wall_ms() is None
    cluster.run(2000, budget=1)
    caught_up = 10**12 + cluster.ms
    assert worker.merger.wall_ms() == caught_up
    write(cluster, 0, range(100))
    cluster.run(4000, budget=1)
    assert caught_up - 100 <= worker.merger.wall_ms() <= caught_up
