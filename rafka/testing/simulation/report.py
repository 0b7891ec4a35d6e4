"""The report of a failed seed: what broke, the faults that it needs, a timeline, and the command that repeats it.

A "decision" is one fault that happened, with a key by which a replay selects it. In a `RunLog`, a "lane" is a node
or process, a "mark" is an event in one lane, and an "arrow" is a message between two lanes.
"""

import re
import shlex
from itertools import groupby
from pathlib import Path

from rafka.sim.outcome import Outcome
from rafka.sim.report.failure import in_words
from rafka.sim.report.run_log import RunLog, RunLogger
from rafka.sim.report.timeline import page
from rafka.testing.simulation.cluster import HELPERS
from rafka.testing.simulation.plan import FAULTS, REPLAY, replay_text
from rafka.testing.simulation.results import RunEnd, StoryLine
from rafka.testing.simulation.transport import WRITES

FOLDER = Path(".rafka-sim")
REQUESTS = (*WRITES, "JoinGroup", "LeaveGroup")
"""The requests that the printed timeline shows."""
BEFORE, AFTER = 4, 8
"""How many lines the timeline shows before and after each fault. It also shows the last lines of the run."""
FAULTS_SHOWN = 6
FOLD_FROM = 4
"""This many equal lines in a row, or more, are folded into one."""
WIDTH = 150
UNSTEADY = """\
The run does not repeat exactly: its trace hash was {} and then {}.
Something outside the simulation decides what the code does, such as a file, an id() or the order of a set of objects
whose class is defined or imported while the test runs."""

UNREPEATED = """\
The run does not repeat exactly: the test passed when its seed was run again.
Something outside the simulation decides what the code does, such as a directory that an earlier run has left."""


def add_story(logger: RunLogger, ended: RunEnd) -> RunLog:
    """Return the log of a run, with what each process did and printed added to its lane of the timeline."""
    lanes = {who: logger.lane(who) for _, who, _ in ended.story}
    log = logger.recording(ended.outcome)
    log.marks += [(lanes[who], time_ns, "info", text) for time_ns, who, text in ended.story]
    log.marks.sort(key=lambda mark: mark[1])
    return log


def report(found: Outcome, small: Outcome, again: RunEnd, log: RunLog, name: str, command: str) -> str:
    """Describe a failure, and write the HTML page of its timeline.

    `found` is the run that failed, `small` is that run shrunk to the faults it needs, and `again` is a repetition
    of `small` that recorded `log`.
    """
    replay = replay_text(small.seed, (decision.key for decision in small.decisions))
    faults = [in_words(decision, FAULTS) for decision in small.decisions]
    needs = f"It needs {len(faults)} of the {len(found.decisions)} faults that struck:"
    parts = [
        f"Seed {small.seed}: {small.violation}",
        again.details.rstrip(),
        "\n".join([needs, *faults]) if faults else "It needs no fault.",
        "\n".join(["Timeline:", *_excerpt(again, [*_requests(log), *_crashes(log)]), _written(log, name)]),
        f"Repeat it:\n    {REPLAY}={shlex.quote(replay)} {command}",
    ]
    if again.outcome.violation != small.violation:
        parts.insert(1, f"When the seed was run again, it failed differently: {again.outcome.violation}")
    if again.outcome.trace_hash != small.trace_hash:
        parts.append(UNSTEADY.format(small.trace_hash, again.outcome.trace_hash))
    return "\n\n".join(filter(None, parts))


def report_unrepeated(first: RunEnd, command: str) -> str:
    """Describe a failure whose repetition has passed, from what the failed run itself has recorded."""
    parts = [
        f"Seed {first.outcome.seed}: {first.outcome.violation}",
        first.details.rstrip(),
        "\n".join(["Timeline:", *_excerpt(first, [])]),
        f"Repeat it:\n    {REPLAY}={first.outcome.seed} {command}",
        first.files_note or UNREPEATED,
    ]
    return "\n\n".join(filter(None, parts))


def _excerpt(ended: RunEnd, of_cluster: list[StoryLine]) -> list[str]:
    """Return the lines around the faults and at the end. `of_cluster` has the requests and the nodes' crashes."""
    struck = [(decision.time_ns, "FAULT", decision.key) for decision in ended.outcome.decisions]
    lines = sorted([*struck, *of_cluster, *ended.story], key=lambda line: line[0])
    lines = _folded(lines)
    centres = [*(lines.index(line) for line in struck[-FAULTS_SHOWN:]), len(lines) - AFTER]
    width = max(len(who) for _, who, _ in lines)
    shown: list[str] = []
    for number, (time_ns, who, text) in enumerate(lines):
        if any(-BEFORE <= number - centre <= AFTER for centre in centres):
            shown.append(f"{time_ns / 1e9:9.3f} s  {who:{width}}  {text}"[:WIDTH])
        elif shown[-1:] != ["      ..."]:
            shown.append("      ...")
    return shown


def _folded(lines: list[StoryLine]) -> list[StoryLine]:
    """Make one line of many equal ones, so that an idle client's commits do not fill the excerpt."""
    folded: list[StoryLine] = []
    for (who, text), equal in groupby(lines, key=lambda line: line[1:]):
        run = list(equal)
        summary = f"{text} ({len(run)} times, until {run[-1][0] / 1e9:.3f} s)"
        folded += run if len(run) < FOLD_FROM else [(run[0][0], who, summary)]
    return folded


def _requests(log: RunLog) -> list[StoryLine]:
    """Return the requests of the test and its applications that change something, without their routine fields."""
    lines = []
    for sender, time_ns, receiver, _, kind, text in log.arrows:
        who = log.lanes[sender]
        api = text.partition(" ")[0]
        is_from_client = sender >= log.fixed  # the clients' lanes come last
        if kind == "request" and is_from_client and who != HELPERS and api in REQUESTS:
            topics = "".join(f" {name}" for name in re.findall(r"topic\w* \[\(name ([\w.-]+)", text))
            lines.append((time_ns, who, f"-> {log.lanes[receiver]}: {api}{topics}"))
    return lines


def _crashes(log: RunLog) -> list[StoryLine]:
    ends = {"crash": "crashes", "stop": "has stopped"}
    return [(time_ns, log.lanes[lane], ends[kind]) for lane, time_ns, kind, _ in log.marks if kind in ends]


def _written(log: RunLog, name: str) -> str:
    """Write the HTML page of the timeline, and return a sentence that says where it is."""
    stem = re.sub(r"[^\w.-]+", "-", name).strip("-")[:100]
    path = FOLDER / f"{stem}-seed-{log.outcome.seed}.html"
    try:
        FOLDER.mkdir(exist_ok=True)
        path.write_text(page(log), "utf-8", "replace")
    except OSError as error:
        return f"The whole timeline cannot be written to {path}: {error.strerror}"
    return f"The whole timeline, with every message: {path}"
