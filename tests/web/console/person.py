"""A person who uses the console in a browser's tab."""

import os
import re
from pathlib import Path

from tests.cli.process import ROOT

DESKTOP, PHONE = {"width": 1280, "height": 760}, {"width": 390, "height": 760}
AXE_OPTIONS = {"resultTypes": ["violations"], "preload": False}
OUT_OF_DATE = (
    "id => getComputedStyle(document.getElementById(id), '::before').content.includes('out of date')"
)


class Person:
    """A tab. problems: the errors in the browser's console, and the findings of `inspect`."""

    def __init__(self, tab, is_rewriting):
        self.tab, self.problems, self._is_rewriting = tab, [], is_rewriting
        tab.set_default_timeout(60_000)
        tab.on("console", lambda message: message.type == "error" and self.problems.append(message.text))
        tab.on("pageerror", lambda error: self.problems.append(str(error)))

    def open(self, console, path):
        self.tab.goto(str(console.url.join(path)))

    def press(self, name, role="button"):
        self.tab.wait_for_load_state()
        self.tab.get_by_role(role, name=name, exact=True).first.click()

    def field(self, label):
        self.tab.wait_for_load_state()
        return self.tab.locator(f'label:has(> span:text-is("{label}")) > :last-child')

    def sees(self, text):
        self.tab.get_by_text(text).locator("visible=true").first.wait_for()
        self.tab.wait_for_load_state()

    def inspect(self, name):
        """Check accessibility on a desktop in light colours, and on a phone in dark ones."""
        from axe_playwright_python.sync_playwright import Axe

        self.tab.evaluate(Axe().axe_script)
        for size, scheme, rules in ((PHONE, "dark", {"runOnly": ["color-contrast"]}), (DESKTOP, "light", {})):
            self.tab.set_viewport_size(size)
            self.tab.emulate_media(color_scheme=scheme)
            if folder := os.environ.get("CONSOLE_PICTURES"):
                self.tab.screenshot(
                    path=Path(folder, f"{size['width']}-{re.sub(r'[^a-z]+', '-', name)[:40]}.png")
                )
            # A selection stops the page from refreshing during the check.
            self.tab.evaluate("getSelection().selectAllChildren(document.querySelector('h1'))")
            found = self.tab.evaluate(
                "async (options) => (await axe.run(options)).violations", rules | AXE_OPTIONS
            )
            self.tab.evaluate("getSelection().empty()")
            self.problems += [f"{name}: {one['id']}: {one['nodes'][0]['html'][:200]}" for one in found]
            if self.tab.evaluate("document.documentElement.scrollWidth") > size["width"]:
                self.problems.append(f"{name} is wider than {size['width']} pixels")

    def picture(self, name, height):
        if self._is_rewriting:
            self.tab.set_viewport_size(DESKTOP | {"height": height})
            self.tab.screenshot(path=ROOT / f"docs/images/console-{name}.png")
