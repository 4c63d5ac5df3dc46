"""The console as a process, and a tab of Chromium that shows it."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from harness.klamm_command import KLAMM
from harness.waiting import WAIT_MS
from playwright.sync_api import Page, expect, sync_playwright

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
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
    errors: list[str] = []
    command = [KLAMM, "console", "--port", "0", *options]
    expect.set_options(timeout=WAIT_MS)
    with (
        subprocess.Popen(command, cwd=folder, env=os.environ | variables, stdout=subprocess.PIPE, text=True) as process,
        sync_playwright() as playwright,
    ):
        try:
            assert process.stdout is not None
            address = re.search(r"http://\S+", process.stdout.readline())
            assert address is not None
            with playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"]) as browser:
                page = browser.new_page(timezone_id="Asia/Kolkata")
                page.set_default_timeout(WAIT_MS)
                page.on("pageerror", lambda error: errors.append(str(error)))
                page.goto(address[0])
                yield Tab(page, page.url.rstrip("/"))
        finally:
            process.terminate()
    assert not errors
