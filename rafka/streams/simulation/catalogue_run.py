"""A seed of `rafka sim --profile topologies`: a case of the catalogue, or a generated one, under its faults."""

import time
from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from typing import Final

from rafka.sim.outcome import Outcome
from rafka.sim.profile import Profile, ProfileError, knobs_of, levels_of
from rafka.sim.random_streams import RandomStream
from rafka.sim.runs.single_node import outcome_of, violation_of
from rafka.sim.workloads.interface import Wrap
from rafka.streams.simulation.application import CalmRuns
from rafka.streams.simulation.catalogue import CASES, VARIANTS, generated
from rafka.streams.simulation.faults import INSTANCE_FAULTS, SURROUNDINGS
from rafka.streams.simulation.run import SimulationFailed, StreamsRun, StreamsSchedule
from rafka.streams.simulation.seeds import StreamsSimulator

_CALM_RUNS: Final[dict[str, CalmRuns]] = defaultdict(list)
"""The runs without faults for each case, which all seeds in a process share."""


class CatalogueRun:
    """A run of one stream topology, with the interface of the simulator's `Run`.

    The arguments for the number of clients and for the history do not apply, and are ignored.
    """

    def __init__(
        self,
        seed: int,
        profile: Profile,
        only: Iterable[str] | None,
        time_ms: int | None,
        _clients: int | None,
        keep_trace: bool,
        _history: bool,
        wrap: Wrap | None,
    ) -> None:
        self._began_s = time.process_time()
        self.seed = seed
        self._profile = profile
        chance = RandomStream(seed, "run")
        self._knobs = knobs_of(profile, chance.fork("knobs"))
        nodes = self._knobs.nodes
        if nodes not in (1, 3, 5):
            raise ProfileError(f"a stream application is simulated on 1, 3 or 5 nodes, not on {nodes}")
        drawn = levels_of(profile, chance.fork("levels"), nodes)
        schedule = StreamsSchedule(
            seed,
            None if only is None else list(only),
            levels={kind: drawn[kind] for kind in (*SURROUNDINGS, *INSTANCE_FAULTS) if kind in drawn},
            time_ms=profile.time_ms if time_ms is None else time_ms,
        )
        pick = chance.fork("case")
        case = pick.one_of(*CASES)
        variant = pick.below(3 * VARIANTS)
        if pick.happens(0.5):
            case = generated
            variant = seed
        self._case = case.__name__
        simulator = StreamsSimulator(schedule, {0: _CALM_RUNS[self._case]})
        self._is_as_expected = case(partial(simulator, brokers=nodes), variant)
        (self._application,) = simulator.applications
        self._run = StreamsRun(self._application.scenario, schedule, keep_trace=keep_trace, wrap=wrap)
        self.world = self._run.world

    def outcome(self) -> Outcome:
        """Run to the end."""
        violation = ""
        checked = {}
        try:
            self._application.check(self._run)
            # How often each promise was checked: SE1 is exactly-once processing, SE2 the same results as without
            # faults, and SE3 the same final results as the TestDriver. LV, below, is liveness.
            checked = {
                "SE1": len(self._application.scenario.records),
                "SE2": 1,
                "SE3": len(self._application.compared),
            }
            if not self._is_as_expected():
                violation = f"SE2: {self._case} has other results"
        except SimulationFailed as failure:
            name = {"stuck": "LV", "stopped": "LV", "promise": "SE3"}.get(failure.kind, "SE1")
            violation = f"{name}: {self._case}: {'; '.join(map(str.strip, str(failure).splitlines()))}"
        except Exception as error:  # noqa: BLE001 – any exception in the engine or the broker is a finding
            violation = violation_of(error, "chaos")
        return outcome_of(self.world, self._profile, self._knobs, violation, self._began_s, checked)
