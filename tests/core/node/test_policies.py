"""The request handlers and the replica manager leave the kind of a partition to its policy and its log."""

import ast
from pathlib import Path

import pytest

import rafka.core.node

KIND_QUESTIONS = {"is_diskless", "is_mirrored", "is_tiered", "tiering", "mirrors", "diskless"}


def kind_questions(source):
    """Return the attributes, names and imported modules in some source code that tell a partition's kind."""
    words = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute):
            words.add(node.attr)
        elif isinstance(node, ast.Name):
            words.add(node.id)
        elif isinstance(node, ast.ImportFrom):
            words.update(node.module.split("."))
    return words & KIND_QUESTIONS


@pytest.mark.parametrize("folder", ["requests", "replicas"])
def test_the_data_path_never_asks_for_the_kind_of_a_partition(folder):
    paths = list((Path(rafka.core.node.__file__).parent / folder).rglob("*.py"))
    questions = {path.name: words for path in paths if (words := kind_questions(path.read_text("utf-8")))}
    assert paths
    assert not questions, "ask `partition.policy` or `partition.log` instead"


def test_a_question_for_the_kind_is_noticed():
    source = (
        "from rafka.core.metadata.mirrors.model import fact\nif log.config.tiering: is_diskless(settings)"
    )
    assert kind_questions(source) == {"mirrors", "tiering", "is_diskless"}
