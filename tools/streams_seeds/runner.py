"""One seed of the catalogue."""

import gc
import time
import traceback
from collections import Counter
from functools import cache, partial

from rafka.streams.simulation.run import SimulationFailed, StreamsSchedule
from rafka.streams.simulation.seeds import ScheduleSearch
from tools.streams_seeds.catalogue import CASES


@cache
def search_of(case, brokers):
    gc.set_threshold(50_000)
    return ScheduleSearch(partial(case, brokers=brokers))


def run_seed(seed, *, brokers=None, every_effect=False):
    """Return counts of what has happened, and the report of a failure or ""."""
    case, began = CASES[seed % len(CASES)], time.process_time()
    search = search_of(case, brokers or (3 if seed // len(CASES) % 10 == 9 else 1))
    counts, failure = Counter(), ""
    try:
        for schedule in search.crashes_of(seed) if every_effect else [StreamsSchedule(seed)]:
            trial = search.check(schedule)
            counts.update(
                (key.partition("/")[0].partition(".")[0] + " faults" for key in trial.faults), runs=1
            )
    except SimulationFailed as error:
        failure = f"{case.__name__}: {error}"
    except Exception:  # noqa: BLE001 – a bug of the engine or the broker
        failure = f"{case.__name__}: seed {seed}\n{traceback.format_exc()}"
    counts["CPU-seconds"] = time.process_time() - began
    return counts, failure
