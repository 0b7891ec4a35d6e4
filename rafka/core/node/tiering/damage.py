"""The objects of one tiered partition that the scrub has found missing or corrupt."""

from rafka.core.machine import Outbox
from rafka.core.shape import field, mutable
from rafka.core.store.extents import Extent, Extents


@mutable(repr=False)
class DamagedObjects:
    """The damaged objects that a partition's leader knows of. One stops counting when its extent leaves the list."""

    _states: dict[Extent, str] = field(factory=dict)
    """For each extent, whether its object is "missing" or "damaged"."""

    def add(self, extent: Extent, out: Outbox, *, is_missing: bool) -> None:
        """Record and log that an object is missing or corrupt."""
        if extent not in self._states:
            offsets = {"from_offset": extent.start_offset, "to_offset": extent.end_offset}
            message = "object missing" if is_missing else "object damaged"
            out.note("error", message, object=extent.object_id.name, **offsets, reason="found by the scrub")
        self._states[extent] = "missing" if is_missing else "damaged"

    def remove(self, extent: Extent) -> None:
        """Record that an object is sound, for example because an operator has restored it."""
        self._states.pop(extent, None)

    def listed(self, extents: Extents) -> list[Extent]:
        """Return the damaged extents that are still in the partition's list, oldest first, and forget the others."""
        if self._states:
            self._states = {
                extent: state for extent, state in self._states.items() if extents.has(extent.object_id)
            }
        return sorted(self._states)

    def problem(self, extents: Extents, local_start: int) -> str:
        """Describe the damage that the local log, which starts at `local_start`, cannot repair; "" if there is none."""
        lost = [extent for extent in self.listed(extents) if extent.start_offset < local_start]
        if not lost:
            return ""
        first = lost[0]
        others = f" (and {len(lost) - 1} more)" if len(lost) > 1 else ""
        return (
            f"the object with offsets {first.start_offset} to {first.end_offset - 1} is {self._states[first]}{others}, "
            f"and the leader has no copy: restore {first.object_id.name} from a backup or an earlier version in the "
            "store, or delete the records"
        )
