"""The pages of the manual: parsing them by GitHub's rules, and finding broken tables, fences and links."""

import re
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token

from tools.source_tree import ROOT

MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])
CELL_BORDER = re.compile(r"(?<!\\)\|")
UNRENDERED_LINK = re.compile(r"\][(\[]")
LINK_ATTRIBUTES = {"link_open": "href", "image": "src"}


def plain_text(tokens: list[Token]) -> str:
    return "".join(token.content if token.type != "softbreak" else " " for token in tokens)


class Page:
    """A parsed Markdown file."""

    def __init__(self, path: Path, text: str) -> None:
        self.path = path
        self.lines = text.split("\n")
        self.tokens = MARKDOWN.parse(text)

    @cached_property
    def headings(self) -> dict[str, Token]:
        """The content of each heading, by the anchor that GitHub gives it."""
        headings: dict[str, Token] = {}
        for opening, content in zip(self.tokens, self.tokens[1:], strict=False):
            if opening.type == "heading_open":
                anchor = slug = re.sub(r"[^\w -]", "", plain_text(content.children).lower()).replace(" ", "-")
                repeats = 0
                while anchor in headings:
                    repeats += 1
                    anchor = f"{slug}-{repeats}"
                headings[anchor] = content
        return headings

    @property
    def title(self) -> str:
        return plain_text(next(iter(self.headings.values())).children)

    def target(self, link: Token) -> tuple[Path, str] | None:
        """The file and the anchor that a link or an image names. None for any other token, and for a web address."""
        if link.type not in LINK_ATTRIBUTES:
            return None
        url = urlsplit(link.attrs[LINK_ATTRIBUTES[link.type]])
        if url.scheme:
            return None
        path = (self.path.parent / unquote(url.path)).resolve() if url.path else self.path
        return path, unquote(url.fragment)


def read_manual(root: Path = ROOT) -> dict[Path, Page]:
    paths = [*sorted(root.glob("*.md")), *sorted((root / "docs").rglob("*.md"))]
    return {path: Page(path, path.read_text("utf-8")) for path in paths}


def faults(page: Page, manual: dict[Path, Page]) -> Iterator[str]:
    """What a reader would see broken on a page, each with its line number."""
    for index, token in enumerate(page.tokens):
        match token.type:
            case "table_open":
                yield from _table_faults(page, token)
            case "fence":
                yield from _fence_faults(page, token)
            case "inline":
                if page.tokens[index - 1].type == "paragraph_open":
                    yield from _stray_rows(token)
                yield from (f"{token.map[0] + 1}: {fault}" for fault in _inline_faults(page, token, manual))
            case "html_block" if not token.content.startswith("<!--"):
                yield f"{token.map[0] + 1}: text is taken for HTML"


def _table_faults(page: Page, table: Token) -> Iterator[str]:
    # The parser silently drops surplus cells and adds missing ones, so they are counted in the source.
    start, end = table.map
    header, *rows = (len(CELL_BORDER.findall(line)) - 1 for line in page.lines[start:end])
    for number, cells in enumerate(rows, start + 2):
        if cells != header:
            yield f"{number}: a table row has {max(cells, 1)} cell(s), and the header has {header}"


def _stray_rows(paragraph: Token) -> Iterator[str]:
    for number, line in enumerate(paragraph.content.split("\n"), paragraph.map[0] + 1):
        if line.lstrip().startswith("|"):
            yield f"{number}: a table row is outside a table"


def _fence_faults(page: Page, fence: Token) -> Iterator[str]:
    start, end = fence.map
    has_closing_line = end - start == fence.content.count("\n") + 2 and fence.markup in page.lines[end - 1]
    # A fence that lacks its closing line swallows the opening line of the next one.
    if not has_closing_line or re.search(rf"^ *{fence.markup}\w", fence.content, re.MULTILINE):
        yield f"{start + 1}: a fence is not closed"


def _inline_faults(page: Page, inline: Token, manual: dict[Path, Page]) -> Iterator[str]:
    for token in inline.children:
        if token.type == "text" and "```" in token.content:
            yield "a fence is shown as text"
        elif token.type == "text" and UNRENDERED_LINK.search(token.content):
            yield "a link is shown as text"
        elif token.type == "html_inline" and not token.content.startswith(("<br", "<!--")):
            yield f"{token.content} is taken for HTML"
        elif target := page.target(token):
            path, anchor = target
            if not path.exists():
                yield f"a link leads to the missing file {path.name}"
            elif anchor and path in manual and anchor not in manual[path].headings:
                yield f"a link leads to the missing heading {path.name}#{anchor}"
