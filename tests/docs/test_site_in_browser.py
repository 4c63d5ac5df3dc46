"""Every page of the site in a real browser. It needs Chromium, playwright, and what `make docs` installs.

With SITE=FOLDER, it checks the site that is there, instead of building one.
"""

import functools
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest
from harness.repository import ROOT
from playwright import sync_api as playwright

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
WIDE, NARROW = {"width": 1366, "height": 768}, {"width": 390, "height": 800}
HEIGHT_MAX = 20_000
WHOLE_PAGES = {"contributing/rules/": 35_000, "reference/configuration/": 30_000, "reference/kafka-settings/": 30_000}
"""These lists stay in one piece, so that a reader can search them with the browser."""
FIRST_RESULTS = {
    "install": "install/",
    "fault injection": "testing/faults/",
    "dead letter": "use/queues/",
    "kill broker": "testing/",
    "jupyter": "use/dataframes/",
}
EVERYDAY_WORDS = {
    "acks": "use/producers/",
    "acl": "security/access/",
    "compaction": "use/retention/",
    "consumer group": "use/consumers/",
    "consumer lag": "use/consumers/",
    "exactly once": "use/transactions/",
    "fsync": "operations/disks/",
    "GDPR": "use/retention/",
    "gdpr": "use/retention/",
    "idempotence": "use/producers/",
    "isr": "tutorials/learn-replication/",
    "large messages": "operations/scaling/",
    "mirrormaker": "operations/migration/",
    "ordering": "use/producers/",
    "power failure": "operations/disks/",
    "prometheus": "operations/monitoring/",
    "rebalance": "use/consumers/",
    "replay": "use/recipes/",
    "reset offsets": "use/consumers/",
    "retention": "use/retention/",
    "sasl": "security/",
    "schema registry": "use/schemas/",
    "tiered storage": "operations/object-storage/",
    "tombstone": "use/retention/",
}
"""What Kafka's users search for, and the page that they need. The search ranks mostly by headings."""

CLIPPED = """() => [...document.querySelectorAll("article :is(pre, pre > code, .md-typeset__scrollwrap, table)")]
    .filter(each => each.scrollWidth > each.clientWidth + 1).map(each => each.innerText.slice(0, 60))"""
SCROLLS_SIDEWAYS = "() => document.documentElement.scrollWidth > document.documentElement.clientWidth"
# The theme hides each diagram in a closed shadow root.
OPEN_SHADOW_ROOTS = """const attach = Element.prototype.attachShadow;
    Element.prototype.attachShadow = function () { return attach.call(this, {mode: "open"}); };"""
DIAGRAMS_ARE_DRAWN = """() => [...document.querySelectorAll(".mermaid")]
    .filter(each => each.shadowRoot?.querySelector("svg:not([aria-roledescription=error])")).length"""

pytestmark = [
    pytest.mark.job("site"),
    pytest.mark.timeout(900),
    pytest.mark.skipif(find_spec("mkdocs") is None, reason="`make docs` installs MkDocs"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if os.environ.get("SITE"):
        return Path(os.environ["SITE"])
    folder = tmp_path_factory.mktemp("site")
    command = ["make", "--assume-old=.venv/.docs", "site", f"SITE={folder}"]  # installs no package beside running tests
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return folder


@pytest.fixture(scope="module")
def address(site: Path) -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=site)) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.fixture
def tab() -> Iterator[Any]:
    with playwright.sync_playwright() as driver, driver.chromium.launch(executable_path=CHROMIUM) as browser:
        opened = browser.new_page(viewport=WIDE)
        opened.add_init_script(OPEN_SHADOW_ROOTS)
        yield opened


def faults_of_page(tab: Any, name: str, html: str) -> Iterator[str]:
    if diagrams := html.count('<pre class="mermaid">'):
        try:
            tab.wait_for_function(f"() => ({DIAGRAMS_ARE_DRAWN})() == {diagrams}")
        except playwright.TimeoutError:
            yield "a diagram is not drawn"
    yield from (f"clipped: {text!r}" for text in tab.evaluate(CLIPPED))
    height = tab.evaluate("document.documentElement.scrollHeight")
    is_file = name.startswith("repository/")  # a copy of a file that a page links to, such as tests/README.md
    if height > WHOLE_PAGES.get(name, HEIGHT_MAX) and not is_file:
        yield f"{height} pixels long"
    for size in (WIDE, NARROW):
        tab.set_viewport_size(size)
        if tab.evaluate(SCROLLS_SIDEWAYS):
            yield f"scrolls sideways at {size['width']} pixels"


def test_every_page_fits_and_needs_no_other_host(site: Path, address: str, tab: Any) -> None:
    faults: list[str] = []
    tab.on("request", lambda request: request.url.startswith((address, "data:")) or faults.append(request.url))
    tab.add_init_script("window.Worker = class extends EventTarget { postMessage() {} }")  # builds no search index
    pages = {str(each.relative_to(site)).removesuffix("index.html"): each for each in site.rglob("index.html")}
    assert "reference/sdk/producer/" in pages
    assert '<pre class="mermaid">' in pages["contributing/architecture/"].read_text(), "Mermaid needs npm"
    for name, file in sorted(pages.items()):
        tab.set_viewport_size(WIDE)
        tab.goto(address + name)
        faults += (f"{name}: {fault}" for fault in faults_of_page(tab, name, file.read_text(encoding="utf-8")))
    assert not faults, "\n".join(faults)


def test_a_line_of_88_characters_does_not_wrap_and_code_is_copied_as_it_is(address: str, tab: Any) -> None:
    tab.context.grant_permissions(["clipboard-read", "clipboard-write"])
    tab.goto(f"{address}reference/sdk/producer/")
    block = tab.locator(".highlight", has_text="producer.init_transactions()")
    block.locator("button[data-clipboard-target]").click()
    assert tab.evaluate("navigator.clipboard.readText()") == block.locator("code").text_content().rstrip()
    heights = "line => [1, 88].map(length => { line.textContent = 'x'.repeat(length); return line.offsetHeight; })"
    short, long = block.locator("code > span").last.evaluate(heights)
    assert long == short


def test_the_site_has_the_logo_and_the_colors_of_the_console(address: str, tab: Any) -> None:
    static = ROOT / "console" / "static"
    tab.goto(address)
    logo = tab.request.get(tab.evaluate("document.querySelector('.md-logo img').src"))
    assert logo.body() == (static / "icon.svg").read_bytes()

    link_color = """scheme => {
        document.body.dataset.mdColorScheme = scheme;
        return getComputedStyle(document.body).getPropertyValue("--md-typeset-a-color");
    }"""
    light = tab.evaluate(link_color, "default")
    dark = tab.evaluate(link_color, "slate")
    assert f"--accent: light-dark({light}, {dark});" in (static / "console.css").read_text()


def pages_found(tab: Any, address: str, words: str) -> list[str]:
    """Returns the pages that a search lists, with the best one first."""
    tab.goto(f"{address}?q={words}")
    results = tab.locator(".md-search-result__item")
    results.first.wait_for()
    links = results.evaluate_all("items => items.map(item => item.querySelector('a').href)")
    return [link.removeprefix(address).partition("?")[0] for link in links]


def test_a_search_finds_the_right_page_first(address: str, tab: Any) -> None:
    assert {words: pages_found(tab, address, words)[0] for words in FIRST_RESULTS} == FIRST_RESULTS


def test_everyday_words_find_their_page_among_the_first_three(address: str, tab: Any) -> None:
    found = {words: pages_found(tab, address, words)[:3] for words in EVERYDAY_WORDS}
    missed = [f"{words}: {pages}" for words, pages in found.items() if EVERYDAY_WORDS[words] not in pages]
    assert not missed, "\n".join(missed)


def test_the_guides_begin_with_the_basics_and_the_other_groups_are_folded(address: str, tab: Any) -> None:
    tab.goto(address)
    tab.locator(".md-tabs").get_by_role("link", name="How-to guides").click()
    playwright.expect(tab).to_have_url(f"{address}use/producers/")
    menu = tab.locator(".md-sidebar--primary")
    guide = menu.get_by_role("link", name="Job queues", exact=True)
    playwright.expect(guide).to_be_hidden()
    menu.get_by_text("Run background jobs").first.click()
    playwright.expect(guide).to_be_visible()
