"""The ACLs of a cluster, indexed so that a check reads only the rules for its resource and its principal."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from rafka.core.message import Message
from rafka.core.security.acl.model import (
    WILDCARD,
    Acl,
    PatternType,
    ResourceType,
)
from rafka.core.security.acl.wire import acl_of
from rafka.core.types import Uuid

_ENTRY_RECORD: Final = 18
_REMOVAL_RECORD: Final = 19

AclsByPrincipal = dict[str, dict[Uuid, Acl]]


class AclIndex:
    """Part of the metadata image. changed_at: the offset of the last change, which invalidates cached decisions."""

    def __init__(self, acls: Iterable[Acl] = ()) -> None:
        self.replace({Uuid(number.to_bytes(16)): acl for number, acl in enumerate(acls)}, -1)

    def replace(self, by_id: Mapping[Uuid, Acl], offset: int) -> None:
        """Take the ACLs of a snapshot."""
        self.changed_at = offset
        self.by_id: dict[Uuid, Acl] = {}
        self.by_principal: AclsByPrincipal = {}
        self._by_pattern: dict[tuple[ResourceType, bool, str], AclsByPrincipal] = {}
        self._prefix_lengths: Counter[int] = Counter()
        for acl_id, acl in by_id.items():
            self._add(acl_id, acl)

    def apply(self, record: Message, offset: int) -> None:
        """Apply a metadata record, if it adds or removes an ACL."""
        entry: Any = record
        if entry.API_KEY in (_ENTRY_RECORD, _REMOVAL_RECORD):
            self.changed_at = offset
            self._remove(entry.id)
            if entry.API_KEY == _ENTRY_RECORD:
                self._add(entry.id, acl_of(entry))

    def __contains__(self, acl: Acl) -> bool:
        return acl in self._by_pattern.get(_pattern(acl), {}).get(acl.principal, {}).values()

    def covering(self, resource_type: ResourceType, name: str) -> Iterator[AclsByPrincipal]:
        """Yield the ACLs of each pattern that covers a resource, the most specific first."""
        lengths = sorted(self._prefix_lengths, reverse=True)
        prefixes = [(resource_type, True, name[:length]) for length in lengths if length <= len(name)]
        keys = (resource_type, False, name), *prefixes, (resource_type, False, WILDCARD)
        return filter(None, map(self._by_pattern.get, keys))

    def _add(self, acl_id: Uuid, acl: Acl) -> None:
        self.by_id[acl_id] = acl
        for table in (self.by_principal, self._by_pattern.setdefault(_pattern(acl), {})):
            table.setdefault(acl.principal, {})[acl_id] = acl
        if acl.pattern_type == PatternType.PREFIXED:
            self._prefix_lengths[len(acl.name)] += 1

    def _remove(self, acl_id: Uuid) -> None:
        acl = self.by_id.pop(acl_id, None)
        if acl is None:
            return
        pattern = _pattern(acl)
        for table in (self.by_principal, self._by_pattern[pattern]):
            del table[acl.principal][acl_id]
            if not table[acl.principal]:
                del table[acl.principal]
        if not self._by_pattern[pattern]:
            del self._by_pattern[pattern]
        if acl.pattern_type == PatternType.PREFIXED:
            self._prefix_lengths -= Counter([len(acl.name)])


def _pattern(acl: Acl) -> tuple[ResourceType, bool, str]:
    return acl.resource_type, acl.pattern_type == PatternType.PREFIXED, acl.name
