"""A simulation does not blame a correct application for the moment at which its run ends."""

from types import SimpleNamespace
from unittest.mock import Mock

import attrs
import pytest

from rafka.client.offsets import TopicPartition
from rafka.streams import every, stream
from rafka.streams.runtime.engine.merging import InputMerger
from rafka.streams.simulation.application import SimulatedApplication
from rafka.streams.simulation.journal import JOURNAL_TOPIC, OPENED, JournalEntry
from rafka.streams.simulation.oracle import ExactlyOnceOracle
from rafka.streams.simulation.run import StreamsRun, StreamsSchedule


def test_a_run_may_end_before_a_punctuation_that_the_run_without_faults_had(monkeypatch):
    monkeypatch.setattr(ExactlyOnceOracle, "_check_state", lambda *_: None)  # this test has no changelogs
    heartbeat = every("200ms", lambda context: [("key", 1)], clock="wall")
    topology = stream("events").process(lambda *_: None, heartbeat).to("beats")
    application = SimulatedApplication(topology, StreamsSchedule(1, only=()), [], partitions=1, brokers=1)
    scenario = attrs.evolve(application.scenario, quiet_ms=0)
    (subtopology,) = scenario.plan.subtopologies
    task = (subtopology.id, 0)

    def oracle_after(steps):
        run = SimpleNamespace(scenario=scenario, is_trickling=False, journal=[JournalEntry(task, steps)])
        contents = {TopicPartition(JOURNAL_TOPIC, 0): [(None, b"0")]}
        return ExactlyOnceOracle(run, contents)

    calm, ended_early = oracle_after([OPENED, 0, 1_000]), oracle_after([OPENED])
    assert calm.outputs[task] != ended_early.outputs[task]
    ended_early.compare_with(calm)


@pytest.mark.parametrize(
    ("has_output", "is_store_committed", "is_finished"),
    [(False, True, True), (True, True, False), (False, False, False)],
)
def test_a_task_is_finished_only_when_the_results_of_a_quiet_input_are_committed(
    has_output, is_store_committed, is_finished
):
    # Windows that close because the input is quiet move no offset, so the task has no lag.
    replica = SimpleNamespace(
        task=SimpleNamespace(pending_calls=0, awaits_quiet=False),
        merger=Mock(InputMerger, awaited="", is_level=True),
        inputs=[],
        plan=SimpleNamespace(order=SimpleNamespace(marked=())),
        committed_calls=0,
        has_output=has_output,
        stores={"windows": SimpleNamespace(is_committed=is_store_committed)},
    )
    run = SimpleNamespace(scenario=SimpleNamespace(quiet_ms=1_000))
    assert StreamsRun._is_finished(run, replica) == is_finished
