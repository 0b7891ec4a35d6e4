"""Rebuilds the state of producers after a truncation, from the batch headers before the log's new end.

The search goes backwards in steps. A transactional producer's batches leave memory with each marker that bumps its
epoch, so most truncations of its log need a search, and must not read a whole segment for it.
"""

from collections.abc import Mapping

from rafka.core.log.producers import BATCHES_KEPT, Producers, ProducerStateEntry
from rafka.core.log.read import search
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import Header
from rafka.core.script import Script

STEP_ENTRIES = 256
"""The entries of the offset index that one step covers."""


def search_producers(log: LogState, wanted: Mapping[int, int]) -> Script[dict[int, ProducerStateEntry]]:
    """Return the states of those wanted producers that have batches. wanted: each one's time of last append."""
    missing = dict(wanted)
    found: dict[int, ProducerStateEntry] = {}
    for segment in reversed(log.segments):
        end = log.end_of(segment)
        offsets, positions = segment.offsets[::STEP_ENTRIES], segment.positions[::STEP_ENTRIES]
        for relative, position in reversed([(0, 0), *zip(offsets[1:], positions[1:], strict=True)]):
            if not missing:
                return found
            states, first_epochs, has_reset = yield from _states_in(log, segment, position, end, missing)
            for producer, earlier in states.items():
                epoch, batches, _ = found[producer] = _joined(earlier, found.get(producer))
                if first_epochs[producer] != epoch or len(batches) == BATCHES_KEPT:
                    del missing[producer]
            if has_reset:
                return found
            end = segment.base_offset + relative
        # One batch gives the next sequence. A marker alone does not, since it may have kept the epoch.
        missing = {key: at for key, at in missing.items() if key not in found or not found[key][1]}
    return found


def _states_in(
    log: LogState, segment: Segment, position: int, end: int, wanted: Mapping[int, int]
) -> Script[tuple[dict[int, ProducerStateEntry], dict[int, int], bool]]:
    """Fold batches up to an offset; return the states, each producer's first epoch, and whether all were reset."""
    producers = Producers()
    first_epochs: dict[int, int] = {}
    resets: list[int] = []

    def take(header: Header) -> bool:
        if header.last_offset >= end:
            return True
        if header.resets_producers:
            resets.append(header.base_offset)
            producers.load({})
            first_epochs.clear()
        elif header.producer_id in wanted:
            first_epochs.setdefault(header.producer_id, header.producer_epoch)
            producers.update(header, header.base_offset, wanted[header.producer_id])
            producers.mark_written(end)
        return False

    yield from search.find_header(log, segment, position, take)
    return producers.states(), first_epochs, bool(resets)


def _joined(earlier: ProducerStateEntry, later: ProducerStateEntry | None) -> ProducerStateEntry:
    if later is None or later[0] != earlier[0]:
        return later or earlier
    return later[0], (earlier[1] + later[1])[-BATCHES_KEPT:], later[2]
