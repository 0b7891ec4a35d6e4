"""The world of the Raft simulation: replicas, their disks and clocks, and a network, in virtual time.

Everything follows from one seed. Packets are dropped, delayed, duplicated and reordered. TCP would hide that, so
the same Raft messages meet more faults in less time. Events are ordered by their time, and then by the order in
which they were scheduled.

A turn is a replica's reaction to one event. It produces effects, such as messages and disk writes, and a crash may
come between any two of them. After each event `oracle.py` checks the changed state.

Only this file moves time. Other faults are in `nemesis.py`.

`local` is the time on a node's own clock. A chain is the running hash of a log's batches, by which logs are compared.
"""

from heapq import heappop, heappush
from typing import Any

from rafka.core.errors import ErrorCode
from rafka.core.raft.batch import VOTERS
from rafka.core.raft.effects import (
    AppendLog,
    Apply,
    DeleteBefore,
    RaftNote,
    ResetLog,
    Restore,
    RoleChanged,
    SaveElection,
    SaveSnapshot,
    TicketResolved,
    TruncateLog,
)
from rafka.core.raft.messages import FetchRequest, RaftMessage
from rafka.core.raft.raft import Raft
from rafka.core.raft.roles import NEVER, Leader
from rafka.core.raft.voters import NO_VOTERS, Voter, VoterSet
from rafka.sim.raft.disk import RaftDisk
from rafka.sim.raft.knobs import RaftKnobs
from rafka.sim.raft.member import MASK, RaftHost, encode, step
from rafka.sim.raft.oracle import RaftOracle, RaftViolation
from rafka.sim.random_streams import RandomStream

# The kinds of events. VOTED and WRITTEN complete a sync of the election file and of the log. STRIKE is a fault.
MESSAGE, TIMER, VOTED, WRITTEN, CLIENT, START, RESUME, STRIKE = range(8)
RESIGNS = "no majority fetches: resigning"
"""The text of the log message with which a leader resigns for lack of fetches."""
CHECK_EVERY = 64
"""After how many events the replicas check all their own invariants."""


class RaftWorld:
    """The nodes, the clients and the event queue of one run."""

    def __init__(self, seed: int, knobs: RaftKnobs) -> None:
        self.seed = seed
        self.knobs = knobs
        chance = RandomStream(seed)
        self.draw = chance.fork("net").draw
        self.disk_draw = chance.fork("disk").draw
        self.client_draw = chance.fork("clients").draw
        self.chance = chance
        self.now = 0
        """The virtual time in nanoseconds."""
        self.queue: list[tuple[int, int, int, int, Any]] = []
        """A heap of events: time, sequence number, kind, node id and payload."""
        self.number = 0
        """The sequence number of the last scheduled event."""
        self.events = 0
        self.trace = seed & MASK
        """A running hash of all events, which shows whether two runs were the same."""
        self.oracle = RaftOracle()
        self.fired: dict[str, int] = {}
        """How often each kind of fault has struck."""
        self.blocked: dict[int, int] = {}
        """Sender → a bitmap of the nodes that its packets do not reach."""
        self.faults = dict(knobs.faults)
        self.sites: dict[tuple[type, str], list[int]] = {}
        """The active fault sites: message type and sender's role → the number of faults injected there."""
        self.site_draw = chance.fork("sites").draw
        self.late_draw = chance.fork("late").draw
        self.waiting: dict[int, tuple[str, int]] = {}
        """Ticket → a pending write with its content, or a pending read with the offset acknowledged before it."""
        self.ticket = 0
        self.committed_writes = 0
        self.members: dict[int, RaftHost] = {}
        self.strike: Any = None
        """The handler of STRIKE events, set by the nemesis."""
        self.said: list[str] | None = None
        """The readable event log, if enabled."""
        self._build(chance.fork("build"))

    def _build(self, chance: RandomStream) -> None:
        knobs = self.knobs
        ids = range(1, knobs.voters + knobs.observers + 1)
        for member_id in ids:
            rate = 1.0 + (2 * chance.draw() - 1) * knobs.clock_spread
            self.members[member_id] = RaftHost(member_id, RaftDisk(NO_VOTERS), rate)
            self.blocked[member_id] = 0
        first = VoterSet(Voter(self.members[voter_id].key) for voter_id in ids[: knobs.voters])
        for member_id in ids[: knobs.voters]:
            self.members[member_id].disk = RaftDisk(first)
        for member_id in ids:
            self.at(0, START, member_id)
        self.at(knobs.propose_ns, CLIENT, 0)

    # ---- the loop --------------------------------------------------------------------------------

    def at(self, delay_ns: int, kind: int, member_id: int, thing: Any = None) -> None:
        """Schedule an event."""
        self.number += 1
        heappush(self.queue, (self.now + delay_ns, self.number, kind, member_id, thing))

    def run(self, until_ns: int, events_max: int = 1 << 60) -> None:
        """Process events until `until_ns`. Reaching `events_max` is a liveness violation."""
        queue = self.queue
        members = self.members
        events_left = events_max
        while queue and queue[0][0] <= until_ns and events_left > 0:
            when, number, kind, member_id, payload = heappop(queue)
            self.now = when
            events_left -= 1
            self.events += 1
            self.trace = (self.trace * 1_000_003 ^ when ^ kind << 8 ^ member_id) & MASK
            if kind == MESSAGE:
                member = members[member_id]
                if member.raft is not None:
                    if member.paused_until > when:
                        heappush(queue, (member.paused_until, number, kind, member_id, payload))
                    else:
                        self.deliver(member, payload)
            elif kind == CLIENT:
                self.client()
            elif kind == STRIKE:
                self.strike(payload)
            else:
                self.local_event(members[member_id], kind, payload, number)
        if events_left <= 0:
            raise RaftViolation(
                "LV", f"{events_max} events came before virtual time {until_ns / 1e9:.3f} s: it spins"
            )
        self.now = max(self.now, until_ns)

    def deliver(self, member: RaftHost, message: RaftMessage) -> None:
        """Deliver a packet to a running replica."""
        raft = member.raft
        assert raft is not None
        if self.said is not None:
            self.tell(f"{message.sender} → {member.id} {message}")
        local = int(self.now * member.rate) + member.offset_ns
        raft.receive(message, local)
        if type(message) is FetchRequest:
            self.oracle.counted(member, raft, message)
        self.turn(member, raft, local)

    def local_event(self, member: RaftHost, kind: int, thing: Any, number: int) -> None:
        """Handle a node's timer, disk completion or start.

        Except for a start, `thing` is the number of the node's life (process) that the event is meant for.
        """
        if kind == START:
            if member.raft is None:
                self.start(member)
            return
        raft = member.raft
        if raft is None or thing != member.life:
            return
        if member.paused_until > self.now:
            heappush(self.queue, (member.paused_until, number, kind, member.id, thing))
            return
        local = int(self.now * member.rate) + member.offset_ns
        if kind == TIMER:
            if member.timer_at > self.now:
                return  # the timer was rescheduled
            member.timer_at = NEVER
        elif kind == VOTED:
            former = member.disk.election
            token = member.disk.election_done()
            self.oracle.election_written(member, former)
            raft.election_synced(token, local)
        elif kind == WRITTEN:
            token = member.disk.log_done()
            if token:
                raft.log_synced(token, local)
        self.turn(member, raft, local)

    def turn(self, member: RaftHost, raft: Raft, local: int) -> None:
        """End a replica's turn: tick, perform its effects, and schedule its timer."""
        raft.tick(local)
        raft.log.flush()
        out = raft.out
        while out:
            effects = out[:]
            out.clear()
            for effect in effects:
                PERFORM[type(effect)](self, member, effect)
                if member.raft is not raft:
                    return  # the node crashed between two effects
            raft.log.flush()
        self.oracle.turned(member, raft)
        if self.events % CHECK_EVERY == 0:
            raft.check()
        disk = member.disk
        # Start a sync of each file that has pending writes and no running sync. A `_flight` field counts the writes
        # that the running sync covers.
        if disk.logs and not disk.log_flight:
            disk.log_flight = len(disk.logs)
            self.at(self.disk_delay(), WRITTEN, member.id, member.life)
        if disk.elections and not disk.election_flight:
            disk.election_flight = len(disk.elections)
            self.at(self.disk_delay(), VOTED, member.id, member.life)
        deadline = raft.deadline()
        if deadline < NEVER:
            when = int((deadline - member.offset_ns) / member.rate) + 1
            if when < member.timer_at:
                member.timer_at = max(when, self.now)
                self.number += 1
                heappush(self.queue, (member.timer_at, self.number, TIMER, member.id, member.life))

    # ---- the network and the disks -----------------------------------------------------------------

    def transmit(self, member: RaftHost, message: Any) -> None:
        """Send a packet, subject to loss, delay, duplication, reordering and fault sites."""
        self.oracle.sends(member, message)
        faults = self.faults
        draw = self.draw
        chance = draw()
        is_partitioned = self.blocked[member.id] & (1 << message.to)
        if is_partitioned:
            # With `is_late`, a partition delays packets instead of dropping them.
            if self.knobs.is_late:
                self.at(self.lateness(), MESSAGE, message.to, message)
            return
        delay = int(self.knobs.delay_ns * (0.5 + chance))
        if faults:
            if chance < faults.get("drop", 0.0):
                self.hit("drop")
                return
            if self.sites and self.site(member, message):
                return
            if draw() < faults.get("slow", 0.0):
                self.hit("slow")
                delay += int(draw() * self.knobs.settings.election_timeout_ns * 2)
            elif draw() < faults.get("reorder", 0.0):
                delay += int(draw() * 4 * self.knobs.delay_ns)
            if draw() < faults.get("duplicate", 0.0):
                self.hit("duplicate")
                self.at(delay + int(draw() * 8 * self.knobs.delay_ns), MESSAGE, message.to, message)
        self.number += 1
        heappush(self.queue, (self.now + delay, self.number, MESSAGE, message.to, message))
        # A "boundary" fault crashes the node between this effect and its next.
        boundary = faults.get("boundary", 0.0)
        if boundary and draw() < boundary:
            self.hit("boundary")
            self.crash(member)

    def lateness(self) -> int:
        """Draw the delay of a packet across a partition: long enough for a new election."""
        return int((1 + self.late_draw()) * self.knobs.settings.fetch_timeout_ns)

    def site(self, member: RaftHost, message: RaftMessage) -> bool:
        """Maybe drop or delay a packet, or crash its sender, and return whether that has happened.

        Such a fault strikes only at an active site, a pair of a message type and a sender's role. Its rate falls
        with each fault there.
        """
        hits = self.sites.get((type(message), member.role))
        if hits is None or self.site_draw() * (1 + hits[0] / 50) >= self.faults.get("site", 0.0):
            return False
        hits[0] += 1
        self.hit("site")
        variant = self.site_draw()
        if variant < 0.4:
            return True
        delay = int(self.site_draw() * 3 * self.knobs.settings.election_timeout_ns)
        self.at(delay, MESSAGE, message.to, message)
        if variant > 0.7:
            self.crash(member)
        return True

    def disk_delay(self) -> int:
        """Draw how long a sync takes."""
        delay = int(self.knobs.disk_ns * (0.5 + self.disk_draw()))
        rate = self.faults.get("slow_disk", 0.0)
        if rate and self.disk_draw() < rate:
            self.hit("slow_disk")
            delay += int(self.disk_draw() * 2 * self.knobs.settings.election_timeout_ns)
        return delay

    def hit(self, kind: str) -> None:
        """Count a fault."""
        self.fired[kind] = self.fired.get(kind, 0) + 1

    def tell(self, text: str) -> None:
        """Add a line to the event log."""
        if self.said is not None:
            self.said.append(f"{self.now / 1e6:12.3f} {text}")

    # ---- starts and crashes --------------------------------------------------------------------------

    def start(self, member: RaftHost) -> None:
        """Start a new incarnation of a node."""
        member.life += 1
        chance = self.chance.fork(f"node{member.id}/{member.life}")
        bootstrap = tuple(range(1, self.knobs.voters + 1))
        raft = Raft(member.key, self.knobs.settings, chance, bootstrap)
        member.raft = raft
        member.role = "(start)"
        member.epoch = 0
        member.timer_at = NEVER
        member.applied_offset = member.applied_chain = member.snapshot_offset = member.high_watermark = 0
        stored = member.disk.stored()
        chain = self.oracle.history[stored.snapshot.id.end_offset] if stored.snapshot else 0
        member.chains = {stored.snapshot.id.end_offset if stored.snapshot else 0: chain}
        local = member.local(self.now)
        raft.open(stored, local)
        for batch in raft.log.batches:
            chain = member.chains[batch.end_offset] = step(chain, batch)
        member.disk.end_offset = raft.log.end_offset
        self.tell(f"{member.id} starts, life {member.life}")
        self.turn(member, raft, local)

    def crash(self, member: RaftHost, reboot_ns: int | None = None) -> None:
        """Crash a node. It restarts after `reboot_ns`: random by default, never if negative."""
        if member.raft is None:
            return
        member.raft = None
        member.timer_at = NEVER
        member.paused_until = 0
        member.disk.crash(self.disk_draw, self.faults.get("torn", 0.0))
        self.tell(f"{member.id} crashes")
        if reboot_ns is None:
            reboot_ns = int(self.knobs.reboot_ns * (0.2 + 2 * self.draw()))
        if reboot_ns >= 0:
            self.at(reboot_ns, START, member.id)

    def leader(self) -> RaftHost | None:
        """Return the running leader with the highest epoch, if any."""
        newest = None
        for member in self.members.values():
            if (
                member.raft is not None
                and isinstance(member.raft.role, Leader)
                and (newest is None or member.epoch > newest.epoch)
            ):
                newest = member
        return newest

    # ---- clients ---------------------------------------------------------------------------------------

    def client(self) -> None:
        """Send a client's write or read to the leader or a random node, and schedule the next."""
        draw = self.client_draw
        self.at(int(self.knobs.propose_ns * 2 * draw()) + 1, CLIENT, 0)
        pick = draw()
        variant = draw()
        members = self.members
        for member in members.values():
            if member.role == "leader" and member.raft is not None and member.paused_until < self.now:
                self.oracle.leads_on(member, member.raft, member.local(self.now))
        # A fifth of the requests go to a random node. 15 % of all requests are reads.
        is_read = variant < 0.15
        target = members[int(pick * 1000) % len(members) + 1] if pick < 0.2 else self.leader()
        if is_read and pick > 0.4:  # many reads go to the stalest leader
            leaders = [member for member in members.values() if member.role == "leader" and member.raft]
            target = min(leaders, key=lambda member: member.epoch) if leaders else None
        if target is None or target.raft is None or target.paused_until > self.now:
            return
        self.ask(target, is_read=is_read)

    def ask(self, member: RaftHost, *, is_read: bool) -> int:
        """Send a client's request to one node and return its ticket."""
        raft = member.raft
        assert raft is not None
        self.ticket += 1
        ticket = self.ticket
        if is_read:
            self.waiting[ticket] = ("read", self.oracle.acknowledged)
            raft.read(ticket)
        else:
            self.waiting[ticket] = ("write", ticket)
            raft.propose(ticket, 1 + ticket % self.knobs.batch_max, ticket)
        self.turn(member, raft, member.local(self.now))
        return ticket

    def answered(self, effect: TicketResolved) -> None:
        """Complete a client's request."""
        kind, detail = self.waiting.pop(effect.ticket, ("", 0))
        if effect.error is not ErrorCode.NONE:
            return
        if kind == "write":
            self.committed_writes += 1
            self.oracle.write_done(detail)
        elif kind == "read":
            self.oracle.read_done(effect.offset, detail)


# ---- effects ---------------------------------------------------------------------------------------------


def _append(world: RaftWorld, member: RaftHost, effect: AppendLog) -> None:
    world.oracle.appends(member, effect)
    if member.role == "leader" and any(batch.kind == VOTERS for batch in effect.batches):
        member.led_since = member.local(world.now)  # other voters have to fetch from now on
    member.disk.logs.append(effect)
    _boundary(world, member)


def _truncate(world: RaftWorld, member: RaftHost, effect: TruncateLog) -> None:
    world.oracle.cuts(member, effect.end_offset)
    member.disk.logs.append(effect)


def _reset(world: RaftWorld, member: RaftHost, effect: ResetLog) -> None:
    world.oracle.cuts(member, effect.start_offset)
    world.oracle.begins(member, effect.start_offset)
    member.disk.logs.append(effect)


def _delete(world: RaftWorld, member: RaftHost, effect: DeleteBefore) -> None:
    world.oracle.begins(member, effect.start_offset)
    member.disk.logs.append(effect)


def _snapshot(world: RaftWorld, member: RaftHost, effect: SaveSnapshot) -> None:
    world.oracle.saves(member, effect.snapshot)
    member.disk.logs.append(effect)
    _boundary(world, member)


def _election(world: RaftWorld, member: RaftHost, effect: SaveElection) -> None:
    member.disk.elections.append(effect)
    _boundary(world, member)


def _boundary(world: RaftWorld, member: RaftHost) -> None:
    """Maybe crash a node between the disk operation that it has just asked for and its next effect."""
    rate = world.faults.get("boundary", 0.0)
    if rate and world.draw() < rate * 4:
        world.hit("boundary")
        world.crash(member)


def _apply(world: RaftWorld, member: RaftHost, effect: Apply) -> None:
    world.oracle.applies(member, effect.batch)
    if member.applied_offset - member.snapshot_offset >= world.knobs.snapshot_every:
        raft = member.raft
        assert raft is not None
        if raft.applied_offset == member.applied_offset:
            state = encode(member.applied_offset, member.applied_chain, world.knobs.snapshot_bytes)
            if raft.save_snapshot(member.applied_offset, state):
                member.snapshot_offset = member.applied_offset
                world.hit("snapshot")


def _restore(world: RaftWorld, member: RaftHost, effect: Restore) -> None:
    world.oracle.restores(member, effect.snapshot)


def _became(world: RaftWorld, member: RaftHost, effect: RoleChanged) -> None:
    world.oracle.became(member, effect)
    if effect.role == "leader":
        member.led_since = member.local(world.now)
    if world.said is not None:
        world.tell(f"{member.id} is {effect.role} in epoch {effect.epoch}, led by {effect.leader_id}")
    # A "state" fault strikes a node that has just become candidate or leader.
    state = world.faults.get("state", 0.0)
    if state and effect.role in ("leader", "candidate") and world.draw() < state:
        world.strike(("state", member.id))


def _answer(world: RaftWorld, member: RaftHost, effect: TicketResolved) -> None:
    del member
    world.answered(effect)


def _noted(world: RaftWorld, member: RaftHost, effect: RaftNote) -> None:
    raft = member.raft
    if effect.text == RESIGNS and raft is not None and raft.is_voter and len(raft.voters) == 1:
        raise RaftViolation("LV", f"{member.id} is all the voters there are, and resigns")
    if world.said is not None:
        world.tell(f"{member.id} notes: {effect.text} ({effect.offset})")


class _Perform(dict[type, Any]):
    def __missing__(self, kind: type) -> Any:
        return RaftWorld.transmit


PERFORM: Any = _Perform(
    {
        AppendLog: _append,
        TruncateLog: _truncate,
        ResetLog: _reset,
        DeleteBefore: _delete,
        SaveSnapshot: _snapshot,
        SaveElection: _election,
        Apply: _apply,
        Restore: _restore,
        RoleChanged: _became,
        TicketResolved: _answer,
        RaftNote: _noted,
    }
)
"""The handler of each effect type; all other effects are messages."""
