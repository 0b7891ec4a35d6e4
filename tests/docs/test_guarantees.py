"""Every promise and limit on the pages of guarantees names a test that exists."""

import re
from pathlib import Path

import pytest

DOCS = Path(__file__).parents[2] / "docs"
PAGES = [DOCS / "reference/guarantees.md", DOCS / "reference/further-guarantees.md"]
SECTION = re.compile(r"^##+ (.*?)\n(.*?)(?=^##+ |\Z)", re.MULTILINE | re.DOTALL)
TITLES_AND_TEXTS = [section for page in PAGES for section in SECTION.findall(page.read_text("utf-8"))]
SECTIONS = [text for title, text in TITLES_AND_TEXTS if title != "Conditions"]
ITEMS = [" ".join(item.split()) for section in SECTIONS for item in section.split("\n- ") if item.strip()]


@pytest.mark.parametrize("item", ITEMS, ids=lambda item: item[:50])
def test_a_promise_is_one_sentence_with_its_test(item):
    found = re.fullmatch(r"(.+)\. <!-- (\S+)::(test_\w+) -->", item)
    assert found, "write: - Sentence. <!-- tests/FILE.py::test_NAME -->"
    sentence, path, name = found.groups()
    assert ". " not in sentence
    assert f"\ndef {name}(" in (DOCS.parent / path).read_text("utf-8")
