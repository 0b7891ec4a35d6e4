"""The invariants of a Raft quorum, checked incrementally after every event of the Raft simulation.

    RA1   an epoch has at most one leader
    RA2   offset and epoch identify the same log prefix in every log
    RA3   a new leader has all committed records
    RA4   all replicas apply the same batch at an offset
    RA5   a leader only appends; no replica truncates committed records
    RA6   epoch, high watermark, progress, and the stored epoch and vote never regress
    RA7   a leader counts no more of a replica's log than the replica has acknowledged in this epoch
    RA8   a high watermark is durable on a majority of the latest voters; a leader counts only its own synced log
    RA9   no message leaves before the state that it promises is durable
    RA10  a leader commits nothing before its first record
    RA11  voters change one at a time; consecutive sets overlap; only voters lead
    RA12  a log starts at 0 or at a snapshot's end; snapshots cover only committed records; leaders load none
    RA13  roles change as `transitions` allows; a restarted leader never leads the same epoch again
    J     a read sees every write that was acknowledged before it began; an acknowledged write is in the history
    LV    once faults stop, a leader is elected and commits

Logs are compared by their chain, a running hash of all batches up to an offset. The oracle sees all state and
influences no replica. Source: Kafka's RaftEventSimulationTest; SandTable.

A `member` is a simulated host. Its `disk` has only what is durable, `life` counts its starts, `promised` is the
highest epoch in any message that it has sent, and `chains` has the chain at each end offset of its log.
"""

from collections import Counter

from rafka.core.raft.batch import DATA, LEADER_CHANGE, VOTERS, RaftBatch
from rafka.core.raft.effects import AppendLog, ElectionState, RoleChanged, Snapshot
from rafka.core.raft.messages import FetchRequest, FetchResponse, RaftMessage, VoteRequest, VoteResponse
from rafka.core.raft.raft import Raft
from rafka.core.raft.roles import Leader
from rafka.core.raft.transitions import START, is_legal
from rafka.core.raft.voters import NO_OFFSET, ReplicaKey, VoterSet
from rafka.sim.raft.member import RaftHost, decode, step


class RaftViolation(Exception):
    """A broken invariant. `invariant` is its code, such as "RA1"."""

    def __init__(self, invariant: str, text: str) -> None:
        super().__init__(f"{invariant}: {text}")
        self.invariant = invariant


class RaftOracle:
    """The global history of one run, and the checks against it."""

    def __init__(self) -> None:
        self.leaders: dict[int, tuple[int, int]] = {}
        """Epoch → its leader's node id and incarnation."""
        self.names: dict[tuple[int, int], int] = {}
        """End offset and epoch → chain."""
        self.history: dict[int, int] = {0: 0}
        """Committed end offset → chain."""
        self.epochs: dict[int, int] = {0: 0}
        """Committed end offset → the epoch of the record before it."""
        self.writes: dict[object, int] = {}
        """The content of a committed client write → its end offset."""
        self.committed = 0
        self.starts: dict[int, int] = {}
        """Epoch → the offset of its leader change record."""
        self.acked: dict[tuple[ReplicaKey, int], int] = {}
        """Replica and epoch → the highest acknowledged offset."""
        self.acks: dict[tuple[ReplicaKey, int, int], int] = {}
        """Replica, epoch and offset that it has acknowledged → the chain of its log there."""
        self.sets: list[tuple[int, VoterSet]] = []
        """The committed voter sets with their end offsets."""
        self.progress: dict[tuple[int, ReplicaKey], int] = {}
        """Epoch and replica → the end offset that the leader has recorded."""
        self.acknowledged = 0
        """The end offset of the latest write acknowledged to a client."""
        self.checked: Counter[str] = Counter()

    # ---- roles -----------------------------------------------------------------------------------

    def became(self, member: RaftHost, effect: RoleChanged) -> None:
        """Check a change of role: RA1, RA3, RA6, RA11, RA13."""
        raft = member.raft
        assert raft is not None
        old = member.role
        role = effect.role
        epoch = effect.epoch
        if not is_legal(old, role, old_epoch=member.epoch if old != START else epoch, new_epoch=epoch):
            raise RaftViolation("RA13", f"{member.id} was {old} in {member.epoch}, is {role} in {epoch}")
        if epoch < member.promised:
            raise RaftViolation(
                "RA6", f"{member.id} has spoken of epoch {member.promised}, and is in {epoch}"
            )
        if role in ("prospective", "candidate", "leader") and not raft.is_voter:
            raise RaftViolation("RA11", f"{member.id} is {role} in {epoch}, and no voter of {raft.voters}")
        member.role = role
        member.epoch = epoch
        self.checked["RA13"] += 1
        if role == "leader":
            self._leads(member, epoch)

    def _leads(self, member: RaftHost, epoch: int) -> None:
        first_id, first_life = self.leaders.setdefault(epoch, (member.id, member.life))
        if first_id != member.id:
            raise RaftViolation("RA1", f"{first_id} and {member.id} lead epoch {epoch}")
        if first_life != member.life:
            raise RaftViolation("RA13", f"{member.id} leads epoch {epoch} again after a restart")
        committed = self.committed
        role = member.raft.role if member.raft is not None else None
        has_committed = isinstance(role, Leader) and role.start_offset >= committed
        if not has_committed or member.chains.get(committed) != self.history[committed]:
            raise RaftViolation(
                "RA3", f"{member.id} leads epoch {epoch} without the committed records below {committed}"
            )
        self.checked["RA1"] += 1
        self.checked["RA3"] += 1

    # ---- logs ------------------------------------------------------------------------------------

    def appends(self, member: RaftHost, effect: AppendLog) -> None:
        """Check an append: RA2, RA11."""
        names = self.names
        chains = member.chains
        for batch in effect.batches:
            chain = chains[batch.end_offset] = step(chains[batch.base_offset], batch)
            if names.setdefault((batch.end_offset, batch.epoch), chain) != chain:
                raise RaftViolation(
                    "RA2", f"{member.id} has another batch at {batch.base_offset} of epoch {batch.epoch}"
                )
            if batch.kind >= LEADER_CHANGE:
                self._control(member, batch)
        self.checked["RA2"] += len(effect.batches)

    def _control(self, member: RaftHost, batch: RaftBatch) -> None:
        """Check a leader's control batch: a majority has elected it, and it changes the voters safely (RA11)."""
        raft = member.raft
        assert raft is not None
        role = raft.role
        if not isinstance(role, Leader) or batch.epoch != raft.epoch:
            return
        if batch.kind == LEADER_CHANGE:
            self.starts[batch.epoch] = batch.base_offset
            voters = raft.log.voters_at(batch.base_offset)
            granting = [voter_id for voter_id in batch.content.granting if voter_id in voters.voters]
            if len(granting) < voters.majority:
                raise RaftViolation(
                    "RA11", f"{member.id} was elected by {batch.content.granting} of {voters}"
                )
        elif batch.kind == VOTERS:
            former = raft.log.voters_at(batch.base_offset)
            previous_change = max(
                (offset for offset, _ in raft.log.voters.entries if offset < batch.base_offset),
                default=NO_OFFSET,
            )
            is_first = batch.base_offset == role.start_offset + 1 and previous_change == NO_OFFSET
            is_previous_committed = previous_change < self.committed
            has_committed_in_epoch = role.high_watermark > role.start_offset
            if not is_first and not (is_previous_committed and has_committed_in_epoch):
                raise RaftViolation(
                    "RA11",
                    f"{member.id} changes voters at {batch.base_offset}; {previous_change} is not committed",
                )
            if not former.overlaps(batch.content):
                raise RaftViolation("RA11", f"majorities of {former} and {batch.content} need not meet")
            self.checked["RA11"] += 1

    def cuts(self, member: RaftHost, end_offset: int) -> None:
        """Check a truncation: RA5, RA7."""
        raft = member.raft
        assert raft is not None
        if isinstance(raft.role, Leader):
            raise RaftViolation("RA5", f"{member.id} cuts its log while it leads")
        if end_offset < max(member.high_watermark, member.applied_offset):
            raise RaftViolation(
                "RA5", f"{member.id} cuts its log at {end_offset}, committed is {member.high_watermark}"
            )
        if end_offset < self.progress.get((raft.epoch, member.key), -1):
            raise RaftViolation(
                "RA7", f"{member.id} cuts its log at {end_offset}, and its leader counts more"
            )
        self.checked["RA5"] += 1

    def begins(self, member: RaftHost, start_offset: int) -> None:
        """Check a new log start offset: RA12."""
        raft = member.raft
        assert raft is not None
        snapshot = raft.log.snapshot
        if snapshot is None or snapshot.id.end_offset != start_offset:
            raise RaftViolation(
                "RA12", f"{member.id} begins its log at {start_offset}, its snapshot is {snapshot}"
            )
        durable = member.disk.snapshot
        if durable is None or durable.id.end_offset < start_offset:
            raise RaftViolation(
                "RA12", f"{member.id} begins its log at {start_offset} before its snapshot is durable"
            )
        self.checked["RA12"] += 1

    # ---- snapshots ---------------------------------------------------------------------------------

    def saves(self, member: RaftHost, snapshot: Snapshot) -> None:
        """Check a snapshot that is written: RA12."""
        end_offset = snapshot.id.end_offset
        if self.epochs.get(end_offset) != snapshot.id.epoch:
            raise RaftViolation(
                "RA12", f"{member.id} has a snapshot {end_offset}/{snapshot.id.epoch}, not committed so"
            )
        if decode(snapshot.data) != (end_offset, self.history[end_offset]):
            raise RaftViolation("RA12", f"{member.id}'s snapshot of {end_offset} holds something else")
        voters = [voters for set_end, voters in self.sets if set_end <= end_offset]
        if voters and voters[-1] != snapshot.voters:
            raise RaftViolation(
                "RA11", f"{member.id}'s snapshot of {end_offset} names {snapshot.voters}: {voters[-1]}"
            )
        self.checked["RA12"] += 1

    def restores(self, member: RaftHost, snapshot: Snapshot) -> None:
        """Check a snapshot that is loaded: RA4, RA6, RA12."""
        raft = member.raft
        assert raft is not None
        end_offset, chain = decode(snapshot.data)
        if isinstance(raft.role, Leader):
            raise RaftViolation("RA12", f"{member.id} loads a snapshot while it leads")
        if end_offset < member.applied_offset:
            raise RaftViolation("RA6", f"{member.id} goes back from {member.applied_offset} to {end_offset}")
        if end_offset != snapshot.id.end_offset or self.history.get(end_offset) != chain:
            raise RaftViolation(
                "RA4", f"{member.id} loads {snapshot.id}, whose state differs from the committed state"
            )
        member.chains[end_offset] = member.applied_chain = chain
        member.applied_offset = member.snapshot_offset = end_offset

    # ---- committing ----------------------------------------------------------------------------------

    def applies(self, member: RaftHost, batch: RaftBatch) -> None:
        """Check an applied batch: RA4."""
        if batch.base_offset != member.applied_offset:
            raise RaftViolation(
                "RA4", f"{member.id} applies {batch.base_offset} after {member.applied_offset}"
            )
        end_offset = batch.end_offset
        chain = member.applied_chain = step(member.applied_chain, batch)
        member.applied_offset = end_offset
        if batch.base_offset == self.committed:
            self.committed = end_offset
            self.history[end_offset] = chain
            self.epochs[end_offset] = batch.epoch
            if batch.kind == DATA:
                self.writes[batch.content] = end_offset
            elif batch.kind == VOTERS:
                self.sets.append((end_offset, batch.content))
        elif self.history.get(end_offset) != chain:
            raise RaftViolation(
                "RA4", f"{member.id} applies at {batch.base_offset} a batch that was not committed there"
            )
        self.checked["RA4"] += 1

    def turned(self, member: RaftHost, raft: Raft) -> None:
        """Check a replica after each of its turns: RA6, RA8, RA10, RA12."""
        if raft.high_watermark != member.high_watermark:
            if raft.high_watermark < member.high_watermark:
                raise RaftViolation("RA6", f"{member.id}'s high watermark falls to {raft.high_watermark}")
            member.high_watermark = raft.high_watermark
            if isinstance(raft.role, Leader):
                self._committed_by(member, raft)
            if raft.high_watermark > raft.log.end_offset:
                raise RaftViolation("RA6", f"{member.id}'s high watermark is beyond its log")

    def _committed_by(self, member: RaftHost, raft: Raft) -> None:
        """A leader has raised the high watermark: RA8, RA10."""
        reached = raft.high_watermark
        if reached <= self.starts.get(raft.epoch, 1 << 62):
            raise RaftViolation(
                "RA10", f"{member.id} commits {reached} before its first record of epoch {raft.epoch}"
            )
        durable_on = 0
        for key in raft.voters.keys:
            is_leader = key == member.key
            durable_end = member.disk.end_offset if is_leader else self.acked.get((key, raft.epoch), -1)
            if durable_end >= reached:
                durable_on += 1
        if durable_on < raft.voters.majority:
            raise RaftViolation(
                "RA8", f"{member.id} commits {reached}, which {durable_on} of {raft.voters} have durably"
            )
        self.checked["RA8"] += 1

    def leads_on(self, member: RaftHost, raft: Raft, local: int) -> None:
        """Check that a leader resigns without fetches from a majority (LV), with a grace period for new voters.

        `local` is the time on the leader's own clock, in nanoseconds.
        """
        role = raft.role
        if not isinstance(role, Leader):
            return
        since = local - raft.settings.fetch_timeout_ns * 5  # check-quorum periods, with slack
        needed = raft.voters.majority - (1 if role.is_voter else 0)  # a leader that votes counts itself
        if member.led_since >= since or needed <= 0:
            return
        heard = sum(progress.fetched_at >= since for progress in role.voters.values())
        if heard < needed:
            raise RaftViolation("LV", f"{member.id} leads epoch {raft.epoch} on, though no majority fetches")

    # ---- messages --------------------------------------------------------------------------------------

    def sends(self, member: RaftHost, message: RaftMessage) -> None:
        """Check an outgoing message: RA9, RA10."""
        election: ElectionState = member.disk.election
        epoch = message.epoch
        if epoch > election.epoch:
            raise RaftViolation(
                "RA9", f"{member.id} speaks of epoch {epoch}, its disk knows {election.epoch}"
            )
        member.promised = max(member.promised, epoch)
        kind = type(message)
        if kind is FetchRequest:
            self._acknowledges(member, message)  # type: ignore[arg-type]
        elif kind is FetchResponse:
            watermark: int = message.high_watermark  # type: ignore[union-attr]
            if watermark >= 0 and watermark <= self.starts.get(epoch, 1 << 62):
                raise RaftViolation(
                    "RA10", f"{member.id} shows high watermark {watermark} too early in epoch {epoch}"
                )
        elif kind is VoteResponse or kind is VoteRequest:
            self._votes(member, message, election)  # type: ignore[arg-type]

    def _acknowledges(self, member: RaftHost, message: FetchRequest) -> None:
        """Check that a fetch acknowledges only durable records (RA9), and remember the acknowledgement."""
        if message.fetch_offset > member.disk.end_offset:
            raise RaftViolation(
                "RA9",
                f"{member.id} acknowledges {message.fetch_offset}, its disk has {member.disk.end_offset}",
            )
        key = (member.key, message.epoch)
        offset = message.fetch_offset
        if offset > self.acked.get(key, -1):
            self.acked[key] = offset
        chain = member.chains.get(offset)
        if chain is not None:
            self.acks[member.key, message.epoch, offset] = chain

    def _votes(self, member: RaftHost, message: VoteRequest | VoteResponse, election: ElectionState) -> None:
        """Check that a vote is durable before a message tells of it (RA9)."""
        if message.pre_vote or message.epoch < election.epoch:
            return
        if isinstance(message, VoteRequest):
            if election.voted != member.key:
                raise RaftViolation(
                    "RA9", f"{member.id} stands in {message.epoch} before its own vote is durable"
                )
        elif message.granted and (election.voted is None or election.voted.id != message.to):
            raise RaftViolation(
                "RA9", f"{member.id} votes for {message.to} in {message.epoch}, its disk does not say so"
            )
        self.checked["RA9"] += 1

    def counted(self, member: RaftHost, raft: Raft, message: FetchRequest) -> None:
        """Check the progress that a leader records for a fetch: RA6, RA7."""
        role = raft.role
        if not isinstance(role, Leader):
            return
        progress = role.voters.get(message.sender)
        if progress is None or progress.key != message.replica:
            return
        name = (raft.epoch, progress.key)
        end_offset = progress.end_offset
        if end_offset < self.progress.get(name, -1):
            raise RaftViolation(
                "RA6", f"{member.id} counts {end_offset} of {message.sender} after {self.progress[name]}"
            )
        self.progress[name] = end_offset
        if end_offset > self.acked.get((progress.key, raft.epoch), -1):
            raise RaftViolation(
                "RA7", f"{member.id} counts {end_offset} of {message.sender}, which never said so"
            )
        chain = self.acks.get((progress.key, raft.epoch, end_offset))
        leader_chain = member.chains.get(end_offset)
        if chain is not None and leader_chain is not None and chain != leader_chain:
            raise RaftViolation(
                "RA7", f"{member.id} counts {end_offset} of {message.sender}, whose log is another"
            )
        self.checked["RA7"] += 1

    # ---- disks -----------------------------------------------------------------------------------------

    def election_written(self, member: RaftHost, former: ElectionState) -> None:
        """Check an election file that has become durable: RA6."""
        election = member.disk.election
        if election.epoch < former.epoch:
            raise RaftViolation(
                "RA6", f"{member.id}'s disk goes back from epoch {former.epoch} to {election.epoch}"
            )
        if election.epoch == former.epoch and former.voted not in (None, election.voted):
            raise RaftViolation("RA6", f"{member.id}'s disk has another vote in epoch {election.epoch}")
        self.checked["RA6"] += 1

    # ---- clients ---------------------------------------------------------------------------------------

    def write_done(self, content: object) -> None:
        """Check that an acknowledged write is committed."""
        end_offset = self.writes.get(content)
        if end_offset is None:
            raise RaftViolation("J", f"write {content} is acknowledged, and not committed")
        self.acknowledged = max(self.acknowledged, end_offset)
        self.checked["J"] += 1

    def read_done(self, offset: int, before: int) -> None:
        """Check a completed read. `before` is the highest offset that was acknowledged when the read began."""
        if offset < before:
            raise RaftViolation("J", f"a read sees {offset}, and {before} was acknowledged before it began")
        self.checked["J"] += 1
