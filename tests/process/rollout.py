"""Three nodes and three programs under load, each of which a test can restart with another version."""

import json
import threading
from collections import defaultdict
from contextlib import ExitStack

from rafka.core.metadata.features import PREVIOUS_RELEASE
from tests.cli.process import ROOT
from tests.frozen.broker.nodes import PATIENCE_S, cluster_in
from tests.frozen.programs.deployment import Deployment, key_of
from tests.process.cluster import Asked

CITIES = ("Oslo", "Rome", "Lima")
PIPELINES = {
    "sales": ('type = "file", path = "sales.jsonl", follow = true', 'type = "topic", topic = "sales"')
}
VIEW = "CREATE MATERIALIZED VIEW totals AS SELECT city, count(*) AS sales, sum(n) AS total FROM sales GROUP BY ALL"
APPLICATION = """
from rafka.streams import stream

topology = stream("sales").key_by(lambda sale: sale["city"]).count(name="cities").to("counts")
"""
SALE_INTERVAL_S = 0.05


class Nodes(Asked):
    """The nodes `node-1` to `node-3` in a directory. They all begin with the version in `source`."""

    def __init__(self, directory, source):
        super().__init__(directory)
        self.by_id = dict(enumerate(cluster_in(directory), 1))
        self._earlier_output = ""
        for node in self.by_id.values():
            node.source = source

    def addresses(self):
        return {node_id: node.bootstrap for node_id, node in self.by_id.items()}

    @property
    def log_output(self):
        return self._earlier_output + "".join(node.output() for node in self.by_id.values())

    def restart(self, node_id, source):
        node = self.by_id[node_id]
        node.process.terminate()
        assert node.process.wait(PATIENCE_S) == 0
        self._earlier_output += node.output()
        node.source = source
        node.start()
        node.await_ready()


class Programs:
    """A pipeline copies the sales from a growing file to a topic, where a view sums and an application counts them.

    They run in a `with` statement, at first with the version in `source`. When its block ends, their output is judged.
    """

    def __init__(self, nodes, folder, source):
        self._folder, self._bootstrap = folder, nodes.bootstrap
        self._site = self._site_of(source)
        self._processes = ExitStack()
        self._sales = []
        self._is_over = threading.Event()
        self._seller = threading.Thread(target=self._sell)
        folder.mkdir()
        (folder / "counts.py").write_text(APPLICATION)
        (folder / "sales.jsonl").touch()
        nodes.create("sales", 2)
        nodes.create("counts", 1)

    def _site_of(self, source):
        site = Deployment(source, self._folder, PREVIOUS_RELEASE)
        site.bootstrap = self._bootstrap
        return site

    def _sell(self):
        with (self._folder / "sales.jsonl").open("a") as file:
            while not self._is_over.wait(SALE_INTERVAL_S):
                sale = {"n": len(self._sales), "city": CITIES[len(self._sales) % len(CITIES)]}
                print(json.dumps(sale), file=file, flush=True)
                self._sales.append(sale)

    def __enter__(self):
        self._seller.start()
        with ExitStack() as on_failure:
            on_failure.callback(self._stop_selling)
            with self._site.pipelines(PIPELINES):
                self._site.until(
                    lambda: self._site.records("sales")["sales"], "the view's columns can be found"
                )
            self._site.command("sql", VIEW)
            self.restart(self._site.source)
            on_failure.pop_all()
        return self

    def __exit__(self, kind, *_):
        with self._processes:
            self._stop_selling()
            if kind is None:
                self.go_on()
        if kind is None:  # the programs have stopped, so no repeat can still be on its way
            self._judge()

    def _stop_selling(self):
        self._is_over.set()
        self._seller.join()

    def restart(self, source):
        """Stop the programs, and start them with the version in `source`."""
        self._processes.close()
        if self._site.source == ROOT != source:
            self._site.command("sql", "--roll-back")
        site = self._site = self._site_of(source)
        words = ["streams", "run", "counts.py:topology", "--state-dir", "state"]
        for program in (site.pipelines(PIPELINES), site.views(), site.background("counts", *words)):
            self._processes.enter_context(program)

    def go_on(self):
        """Wait until the outputs include every sale up to now."""
        wanted = len(self._sales)

        def has_caught_up():
            _, counts, totals = self._outputs()
            summed = sum(row["sales"] for row in totals.values())
            return min(sum(map(len, counts.values())), summed) >= wanted

        self._site.until(has_caught_up, "the programs go on")

    def _outputs(self):
        """Return the copied sales, and by city all counts and the last total."""
        records = self._site.records("sales", "counts", "totals")
        counts = defaultdict(list)
        for record in records["counts"]:
            counts[key_of(record)].append(json.loads(record.value))
        latest = {(record.partition, record.key): record.value for record in records["totals"]}
        totals = {row["city"]: row for row in map(json.loads, filter(None, latest.values()))}
        return [json.loads(record.value) for record in records["sales"]], counts, totals

    def _judge(self):
        copied, counts, totals = self._outputs()
        assert sorted(copied, key=lambda sale: sale["n"]) == self._sales
        numbers = {city: [sale["n"] for sale in self._sales if sale["city"] == city] for city in CITIES}
        assert counts == {city: list(range(1, len(own) + 1)) for city, own in numbers.items()}
        assert totals == {
            city: {"city": city, "sales": len(own), "total": sum(own)} for city, own in numbers.items()
        }
