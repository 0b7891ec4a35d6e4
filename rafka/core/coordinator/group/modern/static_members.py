"""The member that holds each instance id (KIP-345), as an index over member records in any order."""

from collections.abc import Iterator, Mapping


class StaticMembers(Mapping[str, str]):
    """A mapping from instance id to member id.

    In the middle of a load or a rollback, several members can claim one instance id. The last claim counts.
    """

    def __init__(self) -> None:
        self._claimants: dict[str, list[str]] = {}

    def __getitem__(self, instance_id: str) -> str:
        return self._claimants[instance_id][-1]

    def __iter__(self) -> Iterator[str]:
        return iter(self._claimants)

    def __len__(self) -> int:
        return len(self._claimants)

    def move(self, member_id: str, before: str | None, after: str | None) -> None:
        """Change a member's instance id. None means that the member has no instance id, or is not in the group."""
        if before is not None:
            self._claimants[before].remove(member_id)
            if not self._claimants[before]:
                del self._claimants[before]
        if after is not None:
            self._claimants.setdefault(after, []).append(member_id)
