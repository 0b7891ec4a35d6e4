"""Decides at which address a Raft replica connects to each peer: a learned address, or else that of the voter set.

Only a leader can change the voter set. If most voters have moved to new addresses, nobody could therefore be
elected to correct it. So a Vote request that fails is also sent to the bootstrap servers, as a guess. The request
names the voter and its directory, and only that replica answers it without an error. Once there is a leader,
UpdateRaftVoter stores the new addresses in the voter set.
"""

from rafka.core.effects import Unlink
from rafka.core.errors import ErrorCode
from rafka.core.machine import Address, Outbox
from rafka.core.node.quorum.config import DIRECTORY, QuorumConfig
from rafka.core.raft.storage.moves import MOVES, Moves
from rafka.core.raft.voters import VoterSet
from rafka.core.shape import field, mutable
from rafka.core.types import File, Token


@mutable(repr=False)
class PeerAddresses:
    """The addresses of one replica's peers, by node id. Bootstrap servers have the ids -2, -3 and so on."""

    config: QuorumConfig
    learned: dict[int, Address] = field(factory=dict)
    """Addresses from peers' messages, which may be newer than the local voter set."""
    votes: dict[Token, tuple[Address, bool]] = field(factory=dict)
    """The address of each unanswered request for a vote, and whether it is a guess."""
    moves: Moves = field(factory=dict)
    """The old and new address of each voter that an operator has moved (`rewrite.py`), by node id."""
    taken: set[Address] = field(factory=set)
    """The addresses at which another node than the expected voter has last answered a request for a vote."""

    def begin(self, moves: Moves, voters: VoterSet, out: Outbox) -> None:
        """Take the stored moves. Remove their file once the voter set has caught up with it."""
        # A move still matters if the voter set has its old address.
        if any(_stored(node_id, voters) == old != new for node_id, (old, new) in moves.items()):
            self.moves = moves
        elif moves:
            out.effects.append(Unlink(File(f"{DIRECTORY}/{MOVES}")))

    def of(self, node_id: int, voters: VoterSet) -> Address | None:
        """Return the address to dial; None: not known."""
        config = self.config
        if node_id == config.key.id and config.endpoints:
            return config.endpoints[0].host, config.endpoints[0].port
        if 0 <= -2 - node_id < len(config.bootstrap):
            return config.bootstrap[-2 - node_id]
        if node_id in self.learned:
            return self.learned[node_id]
        stored = _stored(node_id, voters)
        old, new = self.moves.get(node_id, (None, None))
        return new if stored == old else stored

    def answered(
        self, token: Token, node_id: int, error: ErrorCode | None, voters: VoterSet
    ) -> list[Address] | None:
        """Learn from the result of a request. `error` is None if there was no response.

        Return further addresses to send the request to. Return None if the request went to a wrongly guessed
        address, so that its result must be ignored.
        """
        address, is_guess = self.votes.pop(token, (None, False))
        if address is not None and is_guess:
            if error is ErrorCode.NONE:
                self.learned[node_id] = address
            return [] if error in (ErrorCode.NONE, ErrorCode.FENCED_LEADER_EPOCH) else None
        if error not in (None, ErrorCode.INVALID_VOTER_KEY, ErrorCode.INCONSISTENT_CLUSTER_ID):
            self.taken -= {address}
            return []
        if address is not None and error is not None:
            self.taken.add(address)
        self.learned.pop(node_id, None)  # the peer may have moved: use the voter set again
        return [] if address is None else self.elsewhere(address, voters, is_taken=error is not None)

    def elsewhere(self, tried: Address, voters: VoterSet, *, is_taken: bool) -> list[Address]:
        """Return the bootstrap servers at which a voter may be, after it was not found at `tried`.

        `is_taken` means that another node answered at `tried`, so the voters may have exchanged their addresses.
        Otherwise the other voters' addresses are left out unless they are in `taken`, so that a voter that is
        merely down causes no further request.
        """
        others = [] if is_taken else [self.of(node_id, voters) for node_id in voters.voters]
        return [
            address
            for address in self.config.bootstrap
            if address != tried and (address in self.taken or address not in others)
        ]


def _stored(node_id: int, voters: VoterSet) -> Address | None:
    voter = voters.voters.get(node_id)
    if voter is None or not voter.endpoints:
        return None
    return voter.endpoints[0].host, voter.endpoints[0].port
