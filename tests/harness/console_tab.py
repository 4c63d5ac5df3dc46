"""One tab of Chromium that shows a console of its own, for tests that need neither the process nor a second tab."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from harness.console_process import CHROMIUM, chromium, running_console, visit
from playwright.sync_api import Page

needs_chromium = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")


@dataclass
class Tab:
    page: Page
    home: str

    def open(self, path: str, width: int = 1366) -> Page:
        self.page.set_viewport_size({"width": width, "height": 768})
        self.page.goto(self.home + path)
        return self.page


@contextmanager
def console_tab(folder: Path, *options: str, **variables: str) -> Iterator[Tab]:
    """Starts the console, and opens it in a browser that is not in UTC. It fails at its end if a script has."""
    with (
        running_console(folder, *options, **variables) as console,
        chromium() as browser,
        visit(browser, console.address) as page,
    ):
        yield Tab(page, page.url.rstrip("/"))
