"""Orders simulated tests before the ordinary tests that share their fixtures.

Each seed sets up and tears down fixtures of every scope, in another process. If pytest's own process had such a fixture
set up at that time, the seed's teardown would remove its directory or its table under the tests that still use it.
"""

import inspect
from collections.abc import Collection, Iterator, Sequence

import pytest

SCOPE_NODES: dict[str, type[pytest.Collector]] = {"class": pytest.Class, "module": pytest.Module}
"""The collectors to which narrow scopes belong. A package's fixture is treated like one of the session."""
ORDER_MARKERS = ("order", "dependency")
"""The markers of pytest-order and pytest-dependency, with which a test has chosen its place."""
SEPARATE_PACKAGES = ("_pytest", "rafka")
"""The packages whose fixtures share nothing between processes."""


def before_shared_fixtures(
    items: Sequence[pytest.Item], simulated: Collection[pytest.Item]
) -> list[pytest.Item]:
    """Return the tests, with a simulated test at the start of a fixture's scope if an earlier test has set it up.

    At any other place the test could divide a module or a class, whose fixtures pytest would then set up twice.
    """
    first_index: dict[object, int] = {}
    set_up: set[tuple[object, pytest.Collector]] = set()
    ranks: dict[pytest.Item, tuple[int, int]] = {}
    for index, item in enumerate(items):
        for node in item.listchain():
            first_index.setdefault(node, index)
        places: list[pytest.Item | pytest.Collector] = [item]
        if item not in simulated:
            set_up.update(_lasting_fixtures(item))
        elif not any(map(item.get_closest_marker, ORDER_MARKERS)):
            places += [scope for _, scope in set_up.intersection(_lasting_fixtures(item))]
        # Where several scopes begin at one test, the widest comes first.
        ranks[item] = min((first_index[place], len(place.listchain())) for place in places)
    return sorted(items, key=ranks.__getitem__)


def _lasting_fixtures(item: pytest.Item) -> Iterator[tuple[object, pytest.Collector]]:
    """Yield each fixture that outlives a test and may have a teardown, with the collector of its scope."""
    if not isinstance(item, pytest.Function):
        return
    for definitions in item._fixtureinfo.name2fixturedefs.values():  # noqa: SLF001 – pytest has no public way
        for fixture in definitions:
            has_teardown = inspect.isgeneratorfunction(fixture.func) or "request" in fixture.argnames
            is_separate = fixture.func.__module__.partition(".")[0] in SEPARATE_PACKAGES
            scope = item.getparent(SCOPE_NODES.get(fixture.scope, pytest.Session))
            if fixture.scope != "function" and scope is not None and has_teardown and not is_separate:
                yield fixture, scope
