"""Each runbook is followed from the page's own commands, on a new cluster."""

import re
from collections import defaultdict
from contextlib import ExitStack, closing

import pytest

from tests.cli.process import rafka, until
from tests.docs.pages import (
    FENCE,
    RUNBOOKS,
    Block,
    reader,  # noqa: F401 – a fixture
)
from tests.io.brokers import Ballast
from tests.previous_manual.manual import anchor, edited_pages

SECTIONS = {
    title: [Block(*one) for one in FENCE.findall(text)]
    for title, text in re.findall(r"^## (.*?)\n(.*?)(?=^## |\Z)", RUNBOOKS.read_text("utf-8"), re.M | re.S)
}
PRACTICE, FULL, QUICK = "A cluster to practise on", "Full disk", "Lost majority"


def follow(reader, blocks):  # noqa: F811
    for block in blocks:
        reader.follow(block)


def practise(reader):  # noqa: F811
    """Start the cluster. Each block has a shell of its own, so the exported variable is carried over."""
    (start,) = SECTIONS[PRACTICE]
    reader.follow(Block(start.kind, start.code + 'echo "$RAFKA_BOOTSTRAP"\n'))
    reader.environment["RAFKA_BOOTSTRAP"] = reader.printed.splitlines()[-1]


def edited_runbooks():
    """Return the previous manual's blocks of each runbook whose commands have been edited since."""
    sections = defaultdict(list)
    for block in edited_pages().get(RUNBOOKS, ()):
        sections[block.section.partition("#")[2]].append(block)
    today = {anchor(title): blocks for title, blocks in SECTIONS.items()}
    return [
        pytest.param(blocks, id=name)
        for name, blocks in sections.items()
        if blocks != today.get(name) and name not in (anchor(PRACTICE), anchor(FULL))
    ]


@pytest.mark.parametrize(
    "blocks",
    [
        pytest.param(blocks, marks=() if title == QUICK else pytest.mark.long, id=title)
        for title, blocks in SECTIONS.items()
        if title not in (PRACTICE, FULL)
    ]
    + edited_runbooks(),
)
def test_a_runbook_brings_the_cluster_back_with_its_records(blocks, reader):  # noqa: F811
    practise(reader)
    follow(reader, blocks)


@pytest.mark.long
def test_the_runbook_frees_disks_that_are_all_full(reader):  # noqa: F811
    directory = reader.work / "cluster"
    directory.mkdir()
    with ExitStack() as stack:
        disks = [
            stack.enter_context(closing(Ballast(directory / f"node-{n}", mebibytes=32))) for n in (1, 2, 3)
        ]
        if not all(disk.is_mounted for disk in disks):
            pytest.skip("nothing can be mounted here")
        stack.callback(rafka, "cluster", "down", "--data-dir", directory)
        practise(reader)
        cause, *remedy = SECTIONS[FULL]
        reader.follow(cause)
        for disk in disks:
            disk.fill()
        write = "produce", "orders", "x" * 50_000, "--retry-for", 2
        bootstrap = "--bootstrap", reader.environment["RAFKA_BOOTSTRAP"]
        until(lambda: rafka(*write, *bootstrap).returncode, "writes fail")
        follow(reader, remedy)
