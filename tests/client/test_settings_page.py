"""The manual's reference has every setting of the client, with its default."""

import ast
import re
from pathlib import Path

import attrs
import pytest

from rafka.client import settings

PAGE = Path(__file__).parents[2] / "docs/reference/client-settings.md"
SECTIONS = {
    "All clients": settings.ClientSettings,
    "Producer": settings.ProducerSettings,
    "Consumer": settings.ConsumerSettings,
    "ShareConsumer": settings.ShareConsumerSettings,
}


@pytest.mark.parametrize("title", SECTIONS)
def test_a_section_has_the_settings_and_defaults_of_its_class(title):
    section = PAGE.read_text("utf-8").split(f"\n## {title}\n")[1].split("\n## ")[0]
    rows = re.findall(r"^\| `(\w+)` \| `(.+?)` \|", section, re.MULTILINE)
    defaults = {one.name: one.default for one in attrs.fields(SECTIONS[title])}
    for elsewhere in ("bootstrap_servers", "security"):
        defaults.pop(elsewhere, None)
    assert {name: ast.literal_eval(text) for name, text in rows} == defaults
