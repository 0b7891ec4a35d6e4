"""The legal transitions between roles. The machine asserts this table, and docs/internals/raft.md shows it.

"same" and "higher" describe the new epoch. An epoch never falls. A leader that has resigned, or has crashed,
stays Resigned in its epoch, because a second leadership of it could give an offset and an epoch two contents
(KAFKA-10527, KAFKA-18379). Source: Kafka's `QuorumState`; KIP-595, KIP-996.
"""

from rafka.core.shape import value

SAME, HIGHER = "same", "higher"


@value
class Transition:
    """One legal change from the role `old` to the role `new`. `epoch` is SAME or HIGHER; `cause` says when."""

    old: str
    new: str
    epoch: str
    cause: str


START = "(start)"

TABLE: tuple[Transition, ...] = (
    Transition(START, "unattached", SAME, "the election file names no vote and no leader of the epoch"),
    Transition(START, "voted", SAME, "the file names a vote, also one for this replica itself"),
    Transition(START, "follower", SAME, "the file names a leader"),
    Transition(START, "resigned", SAME, "the file names this replica as the leader"),
    Transition("unattached", "unattached", HIGHER, "it sees a higher epoch"),
    Transition("unattached", "voted", SAME, "it grants a vote"),
    Transition("unattached", "follower", SAME, "it learns the leader of the epoch"),
    Transition("unattached", "follower", HIGHER, "it learns the leader of a higher epoch"),
    Transition("unattached", "prospective", SAME, "the election timeout expires"),
    Transition("voted", "unattached", HIGHER, "it sees a higher epoch"),
    Transition("voted", "follower", SAME, "it learns the leader of the epoch"),
    Transition("voted", "follower", HIGHER, "it learns the leader of a higher epoch"),
    Transition("voted", "prospective", SAME, "the election timeout expires"),
    Transition("prospective", "unattached", HIGHER, "it sees a higher epoch"),
    Transition("prospective", "unattached", SAME, "the pre-vote fails or times out"),
    Transition("prospective", "voted", SAME, "the pre-vote fails and it has voted; or it grants a vote"),
    Transition(
        "prospective", "follower", SAME, "the pre-vote fails and it knows the leader; or it learns the leader"
    ),
    Transition("prospective", "follower", HIGHER, "it learns the leader of a higher epoch"),
    Transition("prospective", "candidate", HIGHER, "it wins the pre-vote"),
    Transition("candidate", "unattached", HIGHER, "it sees a higher epoch"),
    Transition("candidate", "follower", SAME, "another candidate has won the epoch"),
    Transition("candidate", "follower", HIGHER, "it learns the leader of a higher epoch"),
    Transition("candidate", "prospective", SAME, "it lost and has waited, or the election timeout expires"),
    Transition("candidate", "leader", SAME, "a majority has voted for it"),
    Transition("leader", "unattached", HIGHER, "it sees a higher epoch"),
    Transition("leader", "follower", HIGHER, "it learns the leader of a higher epoch"),
    Transition("leader", "resigned", SAME, "it is asked to, no majority fetches, or it is no voter any more"),
    Transition("resigned", "unattached", HIGHER, "it sees a higher epoch, or the election timeout expires"),
    Transition("resigned", "follower", HIGHER, "it learns the leader of a higher epoch"),
    Transition("follower", "unattached", HIGHER, "it sees a higher epoch"),
    Transition("follower", "follower", HIGHER, "it learns the leader of a higher epoch"),
    Transition("follower", "prospective", SAME, "the leader does not respond, or has resigned"),
)

LEGAL = {(row.old, row.new, row.epoch) for row in TABLE}


def is_legal(old: str, new: str, *, old_epoch: int, new_epoch: int) -> bool:
    """Whether a replica in role `old` of one epoch may take role `new` in another."""
    if new_epoch < old_epoch:
        return False
    return (old, new, SAME if new_epoch == old_epoch else HIGHER) in LEGAL


def markdown() -> str:
    """Return the table as the documentation shows it."""
    lines = ["| from | to | epoch | when |", "|---|---|---|---|"]
    lines += [f"| {row.old} | {row.new} | {row.epoch} | {row.cause} |" for row in TABLE]
    return "\n".join(lines)
