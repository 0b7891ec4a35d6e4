"""The log of one run for the timeline: messages, disk operations and the growth of partitions.

A `RunLogger` observes each event and effect of the brokers, and each request and response of the clients. It does
not change the run or its trace hash. A lane is a row of the timeline, such as a broker, a disk or a client, and
"words" are the text shown for an entry. The logger records:

    spans    intervals in one lane: a broker process, a write, a sync, a request with its response
    marks    instants in one lane: a fault, a crash, a warning, an operation of the history
    arrows   a request or a response in transit, between a client and a broker or between two brokers
    series   per partition: log start, high watermark and log end, at each change
"""

from collections.abc import Callable
from errno import ENOENT
from typing import Any

import attrs

from rafka.core.effects import (
    Effect,
    Fill,
    HashBatches,
    MakeDir,
    Note,
    Read,
    ReadDirect,
    Rename,
    Send,
    Stop,
    Sync,
    SyncDir,
    Truncate,
    Unlink,
    Write,
)
from rafka.core.errors import ErrorCode
from rafka.core.events import Done, Event, Failed, Filled, Loaded, Received, Synced, Written
from rafka.core.machine import Entropy
from rafka.core.message import Message
from rafka.core.pieces import total_size
from rafka.core.types import ConnId, MonoNs, Now
from rafka.sim.clients.scripted_client import ScriptDisconnected, ScriptedClient, Wait, WorkloadScript
from rafka.sim.layout import CONTROLLER_GROUP, layout_in
from rafka.sim.report.messages import End, Messages
from rafka.sim.run import Outcome, Run, Wrap
from rafka.sim.shrink import Case, entity_of, kind_of
from rafka.sim.workloads.interface import Simulation
from rafka.sim.world.broker import CheckedBroker
from rafka.sim.world.host import Host
from rafka.sim.world.host_link import HostConnection
from rafka.sim.world.network import SimConnection
from rafka.sim.world.process import Boot, CheckedMachine
from rafka.sim.world.world import World

NOTES_MAX = 120_000
"""The limit on spans, on marks and on arrows. The oldest are dropped."""
WORDS_MAX = 220
EMPTY: tuple[object, ...] = (None, -1, 0, "", [], b"", bytes(16), (1 << 63) - 1)
"""The field values that the summary of a message leaves out."""
BROKER, FAULTS, WRITES, SYNCS, NAMES, READS = range(6)
LANES = ("broker", "faults", "disk: writes", "disk: syncs", "disk: names", "disk: reads")
"""The lanes of a single broker. In a cluster each node has three: process, disk and syncs."""
LANE_OF = {
    Write: WRITES, Sync: SYNCS, Read: READS, SyncDir: NAMES, Rename: NAMES, Unlink: NAMES, MakeDir: NAMES,
    HashBatches: READS, ReadDirect: READS,
    Truncate: NAMES,
}  # fmt: skip
"""The lane of each kind of disk operation, for a single broker."""
ANSWERS = (Written, Synced, Loaded, Done, Failed)
"""The events that complete a disk operation."""
Span = tuple[int, int, int, str, str]
"""Lane, begin and end in ns, kind, words."""
TimelineMark = tuple[int, int, str, str]
"""Lane, ns, kind, words."""
Arrow = tuple[int, int, int, int, str, str]
"""Lane and ns of one end, lane and ns of the other, kind, words."""
Level = tuple[int, int, int, int]
"""Time (ns), log start, high watermark, log end; all -1 while the broker is down."""


@attrs.define(eq=False)
class RunLog:
    """The log and the outcome of a run."""

    outcome: Outcome
    lanes: list[str] = attrs.field(factory=lambda: list(LANES))
    fixed: int = len(LANES)
    """The number of lanes before those of the clients."""
    spans: list[Span] = attrs.field(factory=list)
    marks: list[TimelineMark] = attrs.field(factory=list)
    arrows: list[Arrow] = attrs.field(factory=list)
    series: dict[str, list[Level]] = attrs.field(factory=dict)
    points: dict[str, list[tuple[int, int, str]]] = attrs.field(factory=dict)
    """For each partition: the time in ns, offset and value of each acknowledged record."""


@attrs.define(eq=False)
class _Exchange:
    """The pipelined requests of a scripted client that are in flight."""

    lane: int
    asked_ns: int
    words: str
    arrived_ns: int = -1
    """When the broker got the first byte, or -1."""
    answered_ns: int = -1
    """When the broker last sent bytes of a response, or -1."""
    broker: int = BROKER
    """The lane of the broker that received the requests."""


def record(case: Case, wrap: Wrap | None = None) -> RunLog:
    """Run a case, and return its log."""
    layout = layout_in(case.knobs)
    recorder = RunLogger(wrap, layout.brokers, layout.controllers)
    outcome = case.run(keep_trace=True, wrap=recorder.wrap, prepare=recorder.prepare)
    return recorder.recording(outcome)


class RunLogger:
    """Builds the log of one run. `wrap` is a further wrapper of boot functions, such as one that plants a bug."""

    def __init__(self, wrap: Wrap | None = None, nodes: int = 1, controllers: int = 0) -> None:
        self._wrap = wrap
        self._process_names: Callable[[], dict[int, str]] = dict
        self._world: World | None = None
        hosts = [f"node-{number}" for number in range(1, nodes + 1)]
        hosts += [f"{CONTROLLER_GROUP}-{number}" for number in range(1, controllers + 1)]
        names = LANES if nodes == 1 else ("faults", *node_lanes(hosts))
        self._lanes: dict[str, int] = {name: number for number, name in enumerate(names)}
        self._fixed = len(names)
        self._spans: list[Span] = []
        self._marks: list[TimelineMark] = []
        self._arrows: list[Arrow] = []
        self._series: dict[str, list[Level]] = {}
        self._open: dict[int, _Exchange] = {}
        self._messages = Messages()
        self._host_loggers = [
            _HostLogger(self, number, name, is_alone=nodes == 1) for number, name in enumerate(hosts, 1)
        ]
        self._wrapped = 0

    def prepare(self, run: Simulation) -> None:
        """Attach to the run before it starts."""
        if isinstance(run, Run):
            self._process_names = run.shared.process_names
        self._world = run.world
        run.world.wrap_script = self._logged_script
        run.world.on_bytes = self._of_client
        crashed = run.world.on_crash

        def on_crash(host: Host, how: str) -> None:
            self._host_loggers[host.number - 1].died(how)
            crashed(host, how)

        run.world.on_crash = on_crash

    def wrap(self, boot: Boot) -> Boot:
        """Wrap the boot function of the next host, so that its machines are logged."""
        host_logger = self._host_loggers[self._wrapped]
        self._wrapped += 1

        def kept(entropy: Entropy, now: Now) -> CheckedMachine:
            machine = boot(entropy, now)
            host_logger.broker = machine if isinstance(machine, CheckedBroker) else None
            return machine

        inner = kept if self._wrap is None else self._wrap(kept)

        def booted(entropy: Entropy, now: Now) -> CheckedMachine:
            machine = inner(entropy, now)
            host_logger.started_ns = self.time_ns
            return _LoggedMachine(machine, host_logger)

        return booted

    @property
    def time_ns(self) -> int:
        """The world's time; 0 during the first boot, before the world exists."""
        return 0 if self._world is None else self._world.time_ns

    def host(self, number: int) -> Host | None:
        """Return a host, once there is a world."""
        return None if self._world is None else self._world.all_hosts[number - 1]

    def span(self, lane: int, began_ns: int, kind: str, words: str) -> None:
        """Record a span that ends now."""
        self._spans.append((lane, began_ns, self.time_ns, kind, words))

    def mark(self, lane: int, kind: str, words: str) -> None:
        """Record a mark at the current time."""
        self._marks.append((lane, self.time_ns, kind, words[:WORDS_MAX]))

    def level(self, name: str, level: tuple[int, int, int]) -> None:
        """Record the offsets of a log, if they have changed."""
        levels = self._series.setdefault(name, [])
        if not levels or levels[-1][1:] != level:
            levels.append((self.time_ns, *level))

    def down(self, of: str) -> None:
        """Record that all logs whose names end with `of` are down."""
        for name, levels in self._series.items():
            _, _, _, log_end = levels[-1]
            if name.endswith(of) and log_end >= 0:
                levels.append((self.time_ns, -1, -1, -1))

    def lane(self, name: str) -> int:
        """Return the lane of a name."""
        return self._lanes.setdefault(name, len(self._lanes))

    def exchange_of(self, entity: str) -> _Exchange | None:
        """Return the requests that a client has in flight."""
        return self._open.get(self.lane(entity))

    # ---- clients -------------------------------------------------------------------------------------

    def _logged_script(self, name: str, script: WorkloadScript) -> WorkloadScript:
        """Forward a script's steps and responses, and record them."""
        lane = self.lane(entity_from(name))
        try:
            step = next(script)
            while True:
                if isinstance(step, list):
                    words = " + ".join(map(words_of, step))[:WORDS_MAX]
                    self._open[lane] = _Exchange(lane, self.time_ns, words)
                try:
                    answers = yield step
                except ScriptDisconnected:
                    self._close(lane, "lost", "no answer")
                    step = script.throw(ScriptDisconnected())
                    continue
                if isinstance(step, Wait) or answers is None:
                    step = next(script)
                else:
                    self._close(lane, "request", " + ".join(map(words_of, answers))[:WORDS_MAX])
                    step = script.send(answers)
        except StopIteration:
            return

    def _close(self, lane: int, kind: str, words: str) -> None:
        exchange = self._open.pop(lane, None)
        if exchange is None:
            return
        now = self.time_ns
        description = f"{exchange.words}  ⟶  {words}"
        self._spans.append((lane, exchange.asked_ns, now, kind, description))
        if exchange.arrived_ns >= 0:
            self._arrows.append(
                (lane, exchange.asked_ns, exchange.broker, exchange.arrived_ns, "request", exchange.words)
            )
        if exchange.answered_ns >= 0 and kind == "request":
            self._arrows.append((exchange.broker, exchange.answered_ns, lane, now, "answer", words))

    # ---- messages of nodes and of library clients ----------------------------------------------------

    def _of_client(self, wire: SimConnection, data: bytes, is_sent: bool) -> None:
        """Record the bytes that a library client sends or receives."""
        client = self.lane(entity_from(wire.peer.entity)), wire.conn
        if is_sent:
            self.sent(client, len(data))
            return
        node = next(
            (host_logger.lane for host_logger in self._host_loggers if host_logger.wire(wire.conn) is wire),
            None,
        )
        if node is not None:
            self._came((node, wire.conn), client, data, asks=False)

    def sent(self, end: End, count: int) -> None:
        """Record that one end of a connection sends bytes."""
        self._messages.sent(end, count, self.time_ns)

    def reached(self, lane: int, wire: SimConnection, data: bytes) -> None:
        """Record the bytes that a node receives from another node or a library client."""
        far, to = wire.peer, (lane, wire.conn)
        if isinstance(far, HostConnection):
            host_logger = self._host_loggers[far.host.number - 1]
            if host_logger.wire(far.conn) is far:
                # The end of a connection that has dialled it has a negative id, and sends the requests.
                self._came((host_logger.lane, far.conn), to, data, asks=far.conn < 0)
        elif not isinstance(far, ScriptedClient):  # a script's steps are logged instead
            self._came((self.lane(entity_from(far.entity)), wire.conn), to, data, asks=True)

    def forget(self, lane: int) -> None:
        """Forget the connections of a process that has died."""
        self._messages.forget(lane)

    def _came(self, end: End, to: End, data: bytes, *, asks: bool) -> None:
        """Draw an arrow for each message that `data` completes. An end is a lane and a connection id."""
        kind = "request" if asks else "answer"
        for left_ns, message in self._messages.came(end, to, data, asks=asks):
            words = "something unreadable" if message is None else words_of(message)[:WORDS_MAX]
            self._arrows.append((end[0], left_ns, to[0], self.time_ns, kind, words))

    # ---- the result ----------------------------------------------------------------------------------

    def recording(self, outcome: Outcome) -> RunLog:
        """Return the log, once the run is over."""
        for lane in list(self._open):
            self._close(lane, "open", "the run ends here")
        for host_logger in self._host_loggers:
            if host_logger.started_ns >= 0:
                self.span(host_logger.lane, host_logger.started_ns, "life", "alive until the run ends")
        faults = self._lanes["faults"]
        # Mark each injected fault in the lane of faults, and in that of the host, disk or client that it hit.
        for struck in outcome.decisions:
            words = f"{struck.key}, strength {struck.strength:.3f}"
            self._marks.append((faults, struck.time_ns, "fault", words))
            number = self._lanes.get(place_of(entity_of(struck.key)), faults)
            if number == faults and kind_of(struck.key).startswith("proc."):
                number = self._lanes.get("broker", faults)
            if number != faults:
                self._marks.append((number, struck.time_ns, "fault", words))
        points = self._mark_history(outcome)
        return RunLog(
            outcome,
            list(self._lanes),
            self._fixed,
            sorted(self._spans, key=lambda span: span[1])[-NOTES_MAX:],
            sorted(self._marks, key=lambda mark: mark[1])[-NOTES_MAX:],
            sorted(self._arrows, key=lambda arrow: arrow[1])[-NOTES_MAX:],
            self._series,
            points,
        )

    def _mark_history(self, outcome: Outcome) -> dict[str, list[tuple[int, int, str]]]:
        """Mark the history's operations in their clients' lanes, and return the acknowledgements."""
        names = self._process_names()
        points: dict[str, list[tuple[int, int, str]]] = {}
        for line in outcome.history:
            lane = self.lane(entity_from(names.get(line["process"], str(line["process"]))))
            words = f"{line['type']} {line['f']} {line['value']}"[:WORDS_MAX]
            self._marks.append((lane, line["time"], line["type"], words))
            if line["type"] == "ok" and line["f"] == "send":
                for _, key, (offset, sent) in line["value"]:
                    points.setdefault(key, []).append((line["time"], offset, str(sent)))
        return points


class _HostLogger:
    """The logger of one host."""

    def __init__(self, recorder: RunLogger, number: int, name: str, *, is_alone: bool) -> None:
        self.broker: CheckedBroker | None = None
        self.started_ns = -1
        self.lane = BROKER if is_alone else recorder.lane(name)
        self._of = "" if is_alone else f" on {name}"
        disk = self.lane + 1
        self._lane_of = LANE_OF if is_alone else dict.fromkeys(LANE_OF, disk) | {Sync: disk + 1}
        self._recorder = recorder
        self._number = number
        self._operations: dict[tuple[str, int], tuple[int, int, str]] = {}
        """The lane, start time and words of each running disk operation, by its file and token."""
        self._fills: dict[int, memoryview] = {}
        """The buffer of the pending Fill, by connection."""

    def on_event(self, event: Event) -> None:
        """Record an event before the broker handles it."""
        recorder = self._recorder
        if isinstance(event, Received | Filled):
            exchange = self._exchange_of(event.conn)
            if exchange is not None and exchange.arrived_ns < 0:
                exchange.arrived_ns, exchange.broker = recorder.time_ns, self.lane
            wire = self.wire(event.conn)
            data = event.data if isinstance(event, Received) else self._fills.pop(event.conn, memoryview(b""))
            if wire is not None:
                recorder.reached(self.lane, wire, bytes(data))
        elif isinstance(event, ANSWERS):
            lane, began_ns, words = self._operations.pop(
                (event.file, event.token), (self._lane_of[Write], -1, "")
            )
            has_failed = isinstance(event, Failed) and event.errno != ENOENT  # ENOENT: a check for a file
            if isinstance(event, Failed):
                recorder.mark(
                    lane, "error" if has_failed else "disk", f"{event.op} {event.file}: {event.text}"
                )
            if began_ns >= 0:
                recorder.span(lane, began_ns, "failed" if has_failed else "disk", words)

    def on_effect(self, effect: Effect) -> None:
        """Record an effect."""
        recorder = self._recorder
        lane = self._lane_of.get(type(effect))
        if lane is not None:
            words = _disk_words(effect)
            token: int = effect.token  # type: ignore[union-attr]  # those of LANE_OF have one
            if token:
                file: str = effect.file  # type: ignore[union-attr]
                self._operations[file, token] = (lane, recorder.time_ns, words)
            else:
                recorder.mark(lane, "disk", words)
        elif isinstance(effect, Send):
            exchange = self._exchange_of(effect.conn)
            if exchange is not None:
                exchange.answered_ns = recorder.time_ns
            recorder.sent((self.lane, effect.conn), total_size(effect.pieces))
        elif isinstance(effect, Fill):
            self._fills[effect.conn] = effect.buffer
        elif isinstance(effect, Note) and effect.level in ("warning", "error"):
            recorder.mark(self.lane, effect.level, f"{effect.name} {effect.fields}")
        elif isinstance(effect, Stop):
            self.died(f"it stops with {effect.code}", "stop")

    def turned(self) -> None:
        """Record the offsets of the logs after a turn."""
        if self.broker is None or self.started_ns < 0:
            return
        for partition in self.broker.core.partitions:
            log = partition.log
            level = (log.log_start_offset, partition.high_watermark, log.log_end_offset)
            self._recorder.level(f"{partition.topic}-{partition.index}{self._of}", level)

    def died(self, how: str, kind: str = "crash") -> None:
        """Record the end of the current process. `kind` is the kind of its mark."""
        if self.started_ns < 0:
            return
        recorder, host = self._recorder, self._recorder.host(self._number)
        process = 1 if host is None else host.lives
        recorder.span(self.lane, self.started_ns, "life", f"process {process}, ended by: {how}")
        recorder.mark(self.lane, kind, how)
        self.started_ns = -1
        for lane, began_ns, words in self._operations.values():
            recorder.span(lane, began_ns, "cut", words + " – cut off")
        self._operations.clear()
        self._fills.clear()
        recorder.forget(self.lane)
        recorder.down(self._of)

    def wire(self, conn: int) -> SimConnection | None:
        """Return a connection that is open."""
        host = self._recorder.host(self._number)
        process = None if host is None else host.process
        return None if process is None else process.network.wires.get(ConnId(conn))

    def _exchange_of(self, conn: int) -> _Exchange | None:
        wire = self.wire(conn)
        return None if wire is None else self._recorder.exchange_of(wire.peer.entity)


class _LoggedMachine:
    """A machine whose events and effects are recorded."""

    def __init__(self, machine: CheckedMachine, host_logger: _HostLogger) -> None:
        self._machine = machine
        self._host_logger = host_logger
        self.core: Any = getattr(machine, "core", None)

    def handle(self, event: Event, now: Now) -> None:
        self._host_logger.on_event(event)
        self._machine.handle(event, now)

    def tick(self, now: Now) -> None:
        self._machine.tick(now)

    def drain(self) -> list[Effect]:
        effects = self._machine.drain()
        for effect in effects:
            self._host_logger.on_effect(effect)
        return effects

    def deadline(self) -> MonoNs | None:
        return self._machine.deadline()

    def check(self) -> None:
        self._host_logger.turned()
        self._machine.check()


def node_lanes(hosts: list[str]) -> list[str]:
    """Name the lanes of several hosts."""
    return [lane for host in hosts for lane in (host, f"{host}: disk", f"{host}: syncs")]


def place_of(entity: str) -> str:
    """Return the lane of a fault's entity: the host's lane for its links and sites, the disk lane for its disk."""
    if entity.startswith("disk-"):
        host = entity.removeprefix("disk-")
        return f"node-{host}: disk" if host.isdecimal() else f"{host}: disk"
    is_of_host = entity.startswith(("node-", f"{CONTROLLER_GROUP}-"))
    return entity.partition(">")[0].partition(" ")[0] if is_of_host else entity


def entity_from(name: str) -> str:
    """Return the client of an incarnation ("producer-0.2") or of a process of the history ("producer-0.2.0.1")."""
    return name.partition(".")[0]


def words_of(message: Message) -> str:
    """Summarize a message by its non-empty fields."""
    return f"{type(message).__name__.removesuffix('Request').removesuffix('Response')} {_fields(message)}"


def _fields(thing: object) -> str:
    if isinstance(thing, Message):
        named = ((name, getattr(thing, name)) for name in type(thing).__slots__ if name != "topic_id")
        parts = [_field(name, content) for name, content in named if content not in EMPTY]
        return "(" + ", ".join(filter(None, parts)) + ")"
    if isinstance(thing, list):
        return "[" + ", ".join(map(_fields, thing[:8])) + ("…" if len(thing) > 8 else "") + "]"
    if isinstance(thing, bytes | bytearray | memoryview):
        return f"‹{len(thing)} bytes›"
    return str(thing)[:60]


def _field(name: str, content: object) -> str:
    if name == "error_code" and isinstance(content, int):
        return ErrorCode(content).name
    text = _fields(content)
    return "" if text == "()" else f"{name} {text}"


def _disk_words(effect: Any) -> str:
    name = type(effect).__name__
    if isinstance(effect, Write):
        return f"Write {effect.file} at {effect.position}, {sum(map(len, effect.buffers))} bytes"
    if isinstance(effect, Read | ReadDirect | HashBatches):
        return f"{type(effect).__name__} {effect.file} at {effect.position}, {effect.length} bytes"
    if isinstance(effect, Rename):
        return f"Rename {effect.file} to {effect.to}"
    if isinstance(effect, Truncate):
        return f"Truncate {effect.file} to {effect.length} bytes"
    return f"{name} {effect.file}"
