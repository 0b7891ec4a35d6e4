"""Writes the table of metrics in docs/reference/metrics.md from the catalogue, so that it always matches the code.

    python tools/generate_metrics.py

The rest of the page is written by hand. tests/docs/test_generated_pages.py fails if the table is out of date.
"""

from pathlib import Path

from rafka.observe import catalogue
from rafka.observe.catalogue import Metric

PAGE = Path(__file__).parents[1] / "docs/reference/metrics.md"
BEGIN = "<!-- Written by tools/generate_metrics.py from rafka/observe/catalogue.py. Change it there. -->\n"
END = "<!-- End of the generated table. -->\n"
HEADER = "| metric | type | labels | meaning | in Kafka |\n|---|---|---|---|---|\n"

CATALOGUE = [metric for metric in vars(catalogue).values() if isinstance(metric, Metric)]
"""All metrics, in the order of their definition."""


def row(metric: Metric) -> str:
    labels = ", ".join(f"`{label}`" for label in metric.labels)
    cells = [f"`{metric.name}`", metric.kind, labels, metric.text, metric.kafka]
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |\n"


def page() -> str:
    """Return the page with a new table between its two markers."""
    before, rest = PAGE.read_text("utf-8").split(BEGIN)
    _old_table, after = rest.split(END)
    table = HEADER + "".join(map(row, CATALOGUE))
    return f"{before}{BEGIN}\n{table}\n{END}{after}"


if __name__ == "__main__":
    PAGE.write_text(page(), "utf-8")
