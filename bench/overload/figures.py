"""The figures of a row, their targets, and the Markdown table that compares them."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from statistics import median

from bench.side_by_side.report import line, number
from bench.side_by_side.results import KAFKA, RELEASE

RAFKA = "Rafka"


@dataclass(frozen=True)
class Figure:
    """One measured number, with at most one target for Rafka."""

    title: str
    value: float
    at_most: float | None = None
    at_least: float | None = None
    times_kafka_at_most: float | None = None

    def __str__(self) -> str:
        return f"{self.value:,}" if isinstance(self.value, int) else number(self.value)

    @property
    def target(self) -> str:
        if self.at_most is not None:
            return f"at most {self.at_most:g}"
        if self.at_least is not None:
            return f"at least {self.at_least:g}"
        if self.times_kafka_at_most is not None:
            return f"at most {self.times_kafka_at_most:g} times Kafka's"
        return ""

    def misses_target(self, kafka: "Figure | None") -> bool:
        if self.at_most is not None:
            return self.value > self.at_most
        if self.at_least is not None:
            return self.value < self.at_least
        if self.times_kafka_at_most is not None and kafka is not None:
            return self.value > self.times_kafka_at_most * kafka.value
        return False


def medians(rounds: list[list[Figure]]) -> list[Figure]:
    """Return the figures of a row, each with the median of its values in all rounds."""
    return [
        replace(repeats[0], value=median(figure.value for figure in repeats))
        for repeats in zip(*rounds, strict=True)
    ]


def table(results: dict[str, dict[str, list[Figure]]]) -> Iterator[str]:
    """Yield a line for each figure. `results` has the figures by row and server."""
    others = [RELEASE] if any(RELEASE in by_server for by_server in results.values()) else []
    yield line("row", "figure", KAFKA, RAFKA, "target", *others)
    yield "|---|---|--:|--:|---|" + "--:|" * len(others)
    for row, by_server in results.items():
        of_kafka = {figure.title: figure for figure in by_server.get(KAFKA, [])}
        of_rafka = {figure.title: figure for figure in by_server.get(RAFKA, [])}
        of_release = {figure.title: figure for figure in by_server.get(RELEASE, [])}
        for title, figure in (of_kafka | of_rafka).items():
            rafka_cell = str(of_rafka.get(title, ""))
            if rafka_cell and figure.misses_target(of_kafka.get(title)):
                rafka_cell = f"**{rafka_cell}**"
            more = [str(of_release.get(title, "")) for _ in others]
            yield line(row, title, str(of_kafka.get(title, "")), rafka_cell, figure.target, *more)
