"""The timeline in a real browser, as docs/internals/simulation.md describes it, for one node and for three."""

from itertools import count

import pytest

from rafka.sim.oracles.ledger import Violation
from rafka.sim.report.run_log import record
from rafka.sim.report.timeline import page
from rafka.sim.shrink import Case
from rafka.sim.world.broker import CheckedBroker
from tests.chromium import chromium

FAULTS = {"net.reset": "heavy", "net.tail": "heavy", "proc.kill": "heavy"}
TURNS = {1: 500, 3: 3_000}
"""The turn in which the violation occurs, by number of nodes."""


def failed(nodes):
    """Record a run that breaks a promise of the partition t0-0."""
    right, turns = CheckedBroker.check, count()

    def check(self):
        right(self)
        if next(turns) == TURNS[nodes]:
            raise Violation("LO1", "t0-0: that is what it is")

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(CheckedBroker, "check", check)
        return record(Case(1, 1000, faults=FAULTS, knobs={"nodes": nodes, "partitions": 2}))


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module", params=[1, 3], ids=["one node", "three nodes"])
def recording(request, browser):
    return failed(request.param)


class TimelinePage:
    """A timeline in a browser, with its errors and network requests recorded."""

    def __init__(self, browser, path, **how):
        self.page = browser.new_page(**{"viewport": {"width": 1280, "height": 800}} | how)
        self.faults, self.asked = [], []
        self.page.on("pageerror", lambda error: self.faults.append(str(error)))
        self.page.on("console", lambda message: self.faults.append(message.text))
        self.page.on("request", lambda request: self.asked.append(request.url))
        self.page.goto(path.as_uri())
        self.page.wait_for_selector("html[data-ready]")

    def said(self, name):
        """Return a state value of the page, after it has drawn."""
        self.page.evaluate("new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
        return self.page.evaluate(f"document.documentElement.dataset.{name}")

    @property
    def view(self):
        low, high = map(int, self.said("view").split())
        return low, high

    @property
    def span(self):
        return self.view[1] - self.view[0]

    def press(self, key):
        self.page.keyboard.press(key)

    def point_at(self, lane, time_ns):
        """Move the pointer to a time in a lane."""
        x, y = self.page.evaluate(
            f"[x({time_ns}), lanes.find(one => one.name === '{lane}').y + LANE / 2].map(Math.round)"
        )
        box = self.page.locator("#lanes").bounding_box()
        self.page.mouse.move(box["x"] + x, box["y"] + y)


@pytest.fixture
def path(recording, tmp_path):
    path = tmp_path / "timeline.html"
    path.write_text(page(recording), "utf-8")
    return path


@pytest.fixture
def shown(browser, path):
    shown = TimelinePage(browser, path)
    yield shown
    shown.page.close()
    assert shown.faults == []
    assert shown.asked == [path.as_uri()], "it needs no network"


@pytest.mark.long_cases("three nodes-light-1280-800", "three nodes-dark-1920-1080")
@pytest.mark.sampled("scheme", "width", "height")
@pytest.mark.parametrize("scheme, width, height", [("light", 1280, 800), ("dark", 1920, 1080)])
def test_it_opens_at_the_violation(browser, path, recording, scheme, width, height) -> None:
    shown = TimelinePage(browser, path, color_scheme=scheme, viewport={"width": width, "height": height})
    at = recording.outcome.virtual_ns
    assert shown.said("theme") == scheme
    assert shown.view[0] < at < shown.view[1]
    assert shown.page.inner_text("#verdict") == recording.outcome.violation == "LO1: t0-0: that is what it is"
    assert "An acknowledged record is on disk" in shown.page.inner_text("h1")
    assert shown.page.evaluate("getComputedStyle(stage).colorScheme") == scheme, (
        "the scroll bar follows the theme"
    )
    pixel = f"big.getContext('2d').getImageData(Math.round(x({at})), 100, 1, 1).data"
    red, green, blue, _ = shown.page.evaluate(f"[...{pixel}]")
    assert f"#{red:02x}{green:02x}{blue:02x}" == shown.page.evaluate("theme.bad"), "a line marks it"
    assert shown.page.evaluate("document.body.scrollWidth <= innerWidth")
    assert shown.faults == []
    shown.page.close()


def test_every_node_and_client_has_its_lanes_and_messages_go_between_them(shown, recording) -> None:
    lanes = shown.page.evaluate("lanes.map(one => one.name)")
    nodes = [f"node-{number}" for number in (1, 2, 3)] if "node-1" in lanes else ["broker"]
    syncs = [f"{node}: syncs" for node in nodes] if len(nodes) > 1 else ["disk: syncs"]
    assert {"faults", "producer-0", "reader-0", *nodes, *syncs} <= set(lanes)
    pairs = shown.page.evaluate("arrows.map(one => [D.lanes[one.from], D.lanes[one.to]])")
    met = {frozenset(pair) for pair in pairs}
    assert {frozenset((one, other)) for one in nodes for other in nodes if one != other} <= met
    assert any("producer-0" in pair for pair in met)
    charts = shown.page.evaluate("charts.map(one => [one.name, one.named])")
    assert [name for name, named in charts if named] == [name for name, _ in charts[: len(nodes)]]
    assert all(name.startswith("t0-0") for name, _ in charts[: len(nodes)])


def test_labels_are_whole_in_a_narrow_window(shown) -> None:
    shown.page.set_viewport_size({"width": 700, "height": 800})
    left_edges = shown.page.evaluate("""() => {
        const pen = big.getContext("2d"), edges = {};
        pen.fillText = (text, at) => { if (pen.textAlign === "right") edges[text] = at - pen.measureText(text).width; };
        draw();
        return edges;
    }""")
    assert "t0-0" in left_edges
    assert min(left_edges.values()) > 0


@pytest.mark.long_cases("three nodes")
def test_n_and_p_go_from_fault_to_fault(shown, recording) -> None:
    keys = [struck.key for struck in recording.outcome.decisions]
    assert len(keys) > 3
    shown.page.click("#faults li >> nth=0")
    seen = []
    for _ in keys:
        seen.append(shown.said("picked").partition(",")[0])
        low, high = shown.view
        assert low <= recording.outcome.decisions[len(seen) - 1].time_ns <= high
        shown.press("n")
    assert seen == keys
    shown.press("p")
    assert shown.said("picked").startswith(keys[-2])
    shown.press("v")
    assert shown.view[0] < recording.outcome.virtual_ns < shown.view[1]


def test_the_wheel_zooms_where_the_pointer_is_and_dragging_moves(shown, recording) -> None:
    shown.press("a")
    whole, middle = shown.span, recording.outcome.virtual_ns // 2
    assert whole >= recording.outcome.virtual_ns
    shown.point_at("producer-0", middle)
    for _ in range(4):
        shown.page.mouse.wheel(0, -300)
    low, high = shown.view
    assert high - low < whole / 4
    assert low < middle < high
    shown.page.mouse.down()
    shown.page.mouse.move(700, 500, steps=3)
    shown.page.mouse.move(600, 400, steps=3)
    shown.page.mouse.up()
    assert shown.view != (low, high)
    assert shown.span == pytest.approx(high - low, abs=2)
    shown.press("-")
    assert shown.span > high - low


def test_the_search_finds_a_record_by_its_value(shown, recording) -> None:
    value = next(value for points in recording.points.values() for _, _, value in points)
    shown.page.fill("#find", value)
    assert value in shown.said("picked")
    assert value in shown.page.inner_text("#detail")
    shown.page.fill("#find", "a word that nobody says")
    assert "Nothing" in shown.page.inner_text("#detail")


def test_hovering_describes_an_item(shown, recording) -> None:
    first = recording.outcome.decisions[0]
    shown.page.click("#faults li >> nth=0")
    shown.point_at("faults", first.time_ns)
    assert first.key in shown.page.inner_text("#tip")


@pytest.mark.long
def test_a_large_run_draws_only_visible_items(browser, tmp_path) -> None:
    crowded = failed(1)
    step = max(crowded.outcome.virtual_ns // 50_000, 1)
    times = [n * step for n in range(50_000)]
    crowded.spans += [(2, at, at + step // 2, "disk", f"Write {at % 7}") for at in times]
    crowded.marks += [(6, at, "ok", f"ok {at % 7}") for at in times]
    crowded.arrows += [(6, at, 0, at + step, "request", "Produce") for at in times]
    for notes in (crowded.spans, crowded.arrows, crowded.marks):
        notes.sort(key=lambda one: one[1])
    path = tmp_path / "timeline.html"
    path.write_text(page(crowded), "utf-8")
    shown = TimelinePage(browser, path)
    shown.press("a")
    assert shown.said("arrows") == "too many"
    assert "Zoom in to see messages" in shown.page.inner_text("#where")
    assert 100 < int(shown.said("drawn")) < 20_000
    for _ in range(14):
        shown.press("+")
    assert shown.said("arrows") not in ("too many", "0")
    assert shown.faults == []
    shown.page.close()
