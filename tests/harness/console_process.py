"""`klamm console` as a process, and a real browser for it."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from harness.klamm_command import KLAMM
from harness.waiting import WAIT_MS
from playwright.sync_api import Browser, Page, expect, sync_playwright

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")


class Console(NamedTuple):
    address: str  # as printed, with the token
    process: subprocess.Popen[str]
    errors: Path  # what it has written to stderr


@contextmanager
def running_console(folder: Path, *options: str, **variables: str) -> Iterator[Console]:
    errors = folder / "console.err"
    command = [KLAMM, "console", "--port", "0", *options]
    with (
        errors.open("w") as stderr,
        subprocess.Popen(
            command, cwd=folder, env=os.environ | variables, stdout=subprocess.PIPE, stderr=stderr, text=True
        ) as process,
    ):
        try:
            assert process.stdout is not None
            found = re.search(r"http://\S+", process.stdout.readline())
            assert found is not None, errors.read_text()
            yield Console(found[0], process, errors)
        finally:
            process.terminate()


@contextmanager
def chromium() -> Iterator[Browser]:
    expect.set_options(timeout=WAIT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield browser
        browser.close()


@contextmanager
def visit(browser: Browser, address: str) -> Iterator[Page]:
    """Opens the console in a new window, and fails if a script does."""
    errors: list[str] = []
    permissions = ["clipboard-read", "clipboard-write"]
    with browser.new_context(
        viewport={"width": 1366, "height": 768}, permissions=permissions, timezone_id="Asia/Tokyo"
    ) as context:
        context.set_default_timeout(WAIT_MS)
        context.on("weberror", lambda error: errors.append(str(error.error)))
        page = context.new_page()
        page.goto(address)
        yield page
    assert not errors


def check_fits(page: Page, name: str) -> None:
    """The page must fit a phone. With SCREENS=DIRECTORY, it is saved in both widths, for a person to look at."""
    for width, height in ((390, 800), (1366, 768)):
        page.set_viewport_size({"width": width, "height": height})
        if folder := os.environ.get("SCREENS"):
            page.screenshot(path=Path(folder) / f"{name}-{width}.png")
        assert page.evaluate("document.documentElement.scrollWidth") <= width, name
