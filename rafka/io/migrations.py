"""Raises the data directories of earlier releases to the form of the previous release, before a node starts.

`core/migrations.py` has the migrations of what is inside.
"""

from rafka.core.metadata.features import FIRST_RELEASE, RELEASE

_LEFT_THE_MARK_EMPTY = 200


def creator_of_unmarked(*, has_empty_mark: bool, is_lone_broker: bool) -> int:
    """Return the release to write into `.finalized` of a used directory whose mark has no number.

    Release 0.2.0 left the file empty. Neither 0.1.0 nor Apache Kafka writes it, and a lone broker's directory that
    Kafka has not used is therefore from 0.1.0. In a cluster, the nodes' registrations tell the two apart.
    """
    if has_empty_mark:
        return _LEFT_THE_MARK_EMPTY
    return FIRST_RELEASE if is_lone_broker else RELEASE
