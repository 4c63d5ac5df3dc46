"""The console in a real browser, with a cluster of its own. It needs Chromium.

With PICTURES=DIRECTORY, it also saves the pictures of the documentation there.
"""

import io
import json
import math
import os
import random
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from harness.free_ports import free_range
from harness.klamm_command import KLAMM
from harness.waiting import WAIT_MS, wait_for
from klamm.cli.demo.faults import flip_bit
from klamm.client import Admin, Consumer, NewTopic, Producer, ShareConsumer, TopicPartition
from klamm.client.admin.security import ClientQuota
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster
from klamm.proto.dead_letter_headers import dead_letter_headers
from klamm.testing import Kit
from PIL import Image
from playwright.sync_api import Browser, Locator, Page, expect, sync_playwright

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
WIDE, NARROW = {"width": 1366, "height": 768}, {"width": 390, "height": 800}
FIRST_ID = 2**60  # more digits than a number of JavaScript has
PICTURES = os.environ.get("PICTURES")

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StandingCluster]:
    first = free_range(13)
    plan = ClusterPlan(
        first_broker_port=first,
        first_controller_port=first + 3,
        first_kafka_port=first + 6,
        combined=True,
        registry_port=first + 9,
        first_http_port=first + 10,
    )
    cluster = StandingCluster.create(tmp_path_factory.mktemp("console") / ".klamm", plan)
    cluster.start()
    try:
        with Admin(bootstrap_servers=cluster.layout.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", 1, 3, topic_configs={"retention.ms": "43200000"})])
        with Producer(bootstrap_servers=cluster.layout.bootstrap_servers) as producer:
            for number in range(40):
                customer = {"name": ("Ann", "Ben", "Eva")[number % 3], "country": ("DE", "FR")[number % 2]}
                order = {"id": FIRST_ID + number, "customer": customer, "total": 20 + 3 * number}
                order["items"] = ["lamp", "desk", "chair", "shelf"][number % 4 :][:2]
                producer.send("orders", json.dumps(order).encode(), key=b"order-%d" % number)
        with Consumer(
            "orders",
            bootstrap_servers=cluster.layout.bootstrap_servers,
            group_id="billing",
            auto_offset_reset="earliest",
            consumer_timeout_ms=WAIT_MS,
        ) as consumer:
            for _, _ in zip(range(25), consumer, strict=False):
                pass
            consumer.commit()
        yield cluster
    finally:
        StandingCluster.load(cluster.layout.folder).processes.kill_all()  # the console may have started some of them


@pytest.fixture
def address(cluster: StandingCluster) -> Iterator[str]:
    """Where the console is, with the token. Each test has its own, or it could find the events of earlier ones."""
    with console(cluster.layout.folder.parent) as address:
        yield address


@contextmanager
def console(folder: Path, *options: str, **variables: str) -> Iterator[str]:
    command, environment = [KLAMM, "console", "--port", "0", *options], os.environ | variables
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            found = re.search(r"http://\S+", process.stdout.readline())
            assert found is not None
            yield found[0]
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    expect.set_options(timeout=WAIT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield browser
        browser.close()


@pytest.fixture
def page(browser: Browser, address: str) -> Iterator[Page]:
    """A visit that fails if a page causes an error, such as a script that the security policy forbids."""
    errors: list[str] = []
    with browser.new_context(viewport=WIDE) as context:  # type: ignore[arg-type]
        context.set_default_timeout(WAIT_MS)
        page = context.new_page()
        page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(address)
        yield page
    assert not errors


def picture(page: Page, name: str, *, is_whole: bool = False) -> None:
    if PICTURES:
        if page.locator("[data-chart]").count() and name not in ("charts", "topic"):  # these two have their traffic
            page.wait_for_timeout(16_000)  # so that the charts have a few measurements to draw
        taken = Image.open(io.BytesIO(page.screenshot(animations="disabled", full_page=is_whole))).convert("RGB")
        small = taken.quantize(256, Image.Quantize.MEDIANCUT, dither=Image.Dither.NONE)
        small.save(Path(PICTURES) / f"console-{name}.png", optimize=True)


def check_width(page: Page, name: str) -> None:
    """The page must fit a phone. With SCREENS=DIRECTORY, all of it is saved in both widths, for a person to look at."""
    for size in (NARROW, WIDE):
        page.set_viewport_size(size)  # type: ignore[arg-type]
        if folder := os.environ.get("SCREENS"):
            page.screenshot(path=Path(folder) / f"{name}-{size['width']}.png", full_page=True)
        assert page.evaluate("document.documentElement.scrollWidth") <= size["width"], name
        for dialog in page.get_by_role("dialog").all():
            expect(dialog).to_be_in_viewport(ratio=0.99)


def open_dialog(page: Page, button: str, within: Locator | None = None) -> Locator:
    """Opens a confirmation, cancels it, and opens it again."""
    opener, dialog = (within or page).get_by_role("button", name=button), page.get_by_role("dialog")
    opener.click()
    dialog.get_by_role("button", name="Cancel").click()
    expect(dialog).to_have_count(0)
    opener.click()
    check_width(page, "dialog-" + re.sub(r"\W+", "-", dialog.get_attribute("aria-label") or ""))
    return dialog


def reject(settings: dict[str, Any], queue: str, reasons: dict[str, str]) -> None:
    """Adds a dead letter for each recipient. The queue reads the topic of its own name."""
    with Producer(**settings) as producer, ShareConsumer(queue, group_id=queue, **settings) as jobs:
        for name, reason in reasons.items():
            producer.send(queue, json.dumps({"to": f"{name}@example.org", "template": "welcome"}).encode()).get()
            next(jobs).reject(reason)
    with Admin(**settings) as admin:
        wait_for(lambda: admin.list_share_group_offsets(queue)[TopicPartition(queue, 0)].lag == 0)


def test_a_learner_kills_a_leader_and_goes_back_in_time(page: Page, cluster: StandingCluster) -> None:
    expect(page.get_by_role("button", name="Kill Node 1")).to_be_visible()
    with Admin(bootstrap_servers=cluster.layout.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("before-the-kill", 1, 3)])  # an earlier moment, even if the demo's topic exists
    expect(page.get_by_text("Topic before-the-kill was created").first).to_be_visible()
    page.get_by_role("link", name="Learn", exact=True).click()
    page.get_by_role("button", name="Start the experiment").click()
    expect(page.get_by_text(re.compile(r"[1-9]\d* records acknowledged"))).to_be_visible()
    expect(page.locator("#partitions")).not_to_contain_text("_schemas")
    leader = page.locator("#partitions tr", has_text="console-demo-0").locator("td", has_text="leads")
    number = 1 + leader.evaluate("cell => cell.cellIndex - 1")
    page.get_by_role("button", name=f"Kill Node {number}").click()
    expect(page.get_by_text(f"broker {number} left the ISR").first).to_be_visible()
    expect(page.get_by_text(re.compile(rf"leads now instead of broker {number}")).first).to_be_visible()
    expect(leader).not_to_have_text("")  # another one leads
    picture(page, "live")
    page.get_by_role("button", name=f"Start Node {number}").click()
    expect(page.get_by_text(f"broker {number} joined the ISR").first).to_be_visible()
    page.get_by_role("button", name=re.compile(f"Show this moment, after: .*broker {number} left")).first.click()
    expect(page.get_by_text("This is the whole cluster as it was at")).to_be_visible()
    expect(page.locator("#partitions").get_by_text("not in sync").first).to_be_visible()
    expect(page.locator("article", has_text=f"Node {number}")).to_contain_text("down")
    expect(page.get_by_role("button", name=re.compile("Kill"))).to_have_count(0)  # the past cannot be changed
    title = page.locator("#moment-title").inner_text()
    page.get_by_role("button", name="Earlier").click()
    expect(page.locator("#moment-title")).not_to_have_text(title)
    page.get_by_role("button", name="Later").click()
    expect(page.locator("#moment-title")).to_have_text(title)
    page.get_by_role("button", name="Back to now").click()
    expect(page.get_by_role("button", name=f"Kill Node {number}")).to_be_visible()
    expect(page.locator("#partitions").get_by_text("not in sync")).to_have_count(0)
    page.get_by_role("button", name="Stop the producer").click()
    expect(page.locator("#notice").get_by_text("have stopped")).to_be_visible()


def test_a_failover_is_explained_on_the_screen_with_many_partitions(page: Page, cluster: StandingCluster) -> None:
    with Admin(bootstrap_servers=cluster.layout.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("many", 60, 3)])
        last = page.locator("#partitions tr", has_text="many-59")
        number = last.locator("td", has_text="leads").evaluate("cell => cell.cellIndex")
        page.get_by_role("button", name=f"Kill Node {number}").click()
        explanation = page.locator("#events li", has_text=f"leads now instead of broker {number}").first
        expect(explanation).to_be_in_viewport(ratio=0.99)
        expect(page.get_by_role("button", name=f"Start Node {number}")).to_be_in_viewport(ratio=0.99)
        assert page.evaluate("scrollY") == 0
        page.evaluate("scrollTo(0, document.body.scrollHeight)")
        expect(page.locator("#partitions")).to_be_in_viewport()
        expect(explanation).to_be_in_viewport(ratio=0.99)
        page.get_by_role("button", name=f"Start Node {number}").click()
        expect(page.locator("#partitions").get_by_text("not in sync")).to_have_count(0)
        admin.delete_topics(["many"])


def test_a_leader_that_is_cut_off_believes_that_it_leads(page: Page) -> None:
    page.get_by_role("button", name="Start a producer").click()
    expect(page.get_by_text(re.compile(r"[1-9]\d* records acknowledged"))).to_be_visible()
    leader = page.locator("#partitions tr", has_text="console-demo-1").locator("td", has_text="leads")
    number = leader.evaluate("cell => cell.cellIndex")
    page.get_by_role("button", name=f"Cut off Node {number}").click()
    expect(page.get_by_text(f"Node {number} was cut off from the other nodes").first).to_be_visible()
    expect(page.get_by_text(re.compile(rf"leads now instead of broker {number}")).first).to_be_visible()
    expect(page.locator("article", has_text=f"Node {number}")).to_contain_text("still believes that it leads")
    expect(page.locator("#partitions").get_by_text("believes it leads").first).to_be_visible()
    picture(page, "cut-off")
    page.get_by_role("button", name=f"Reconnect Node {number}").click()
    expect(page.get_by_text(f"Node {number} reaches the other nodes again").first).to_be_visible()
    expect(page.locator("#partitions").get_by_text("believes it leads")).to_have_count(0)
    expect(page.locator("#partitions").get_by_text("not in sync")).to_have_count(0)
    page.get_by_role("button", name="Stop the producer").click()
    expect(page.locator("#notice").get_by_text("have stopped")).to_be_visible()


def test_a_paused_node_is_noticed_and_goes_on(page: Page) -> None:
    """Whichever it is: also the one that the console has asked last, and the active controller."""
    for number in (1, 2, 3):
        page.get_by_role("button", name=f"Pause Node {number}").click()
        expect(page.get_by_text(f"node-{number} is paused")).to_be_visible()
        expect(page.get_by_text(f"Node {number} was paused").first).to_be_visible()
        expect(page.locator(f"#partitions td:nth-child({number + 1})").get_by_text("not in sync").first).to_be_visible()
        page.get_by_role("button", name=f"Resume Node {number}").click()
        expect(page.get_by_text(f"Node {number} is running again").first).to_be_visible()
        expect(page.locator("article", has_text=f"Node {number}").get_by_text("leads")).to_be_visible()
        expect(page.locator("#partitions").get_by_text("not in sync")).to_have_count(0)


def test_links_and_buttons_stay_while_the_numbers_move(page: Page) -> None:
    """Otherwise the focus would be lost several times a second, and clicks too."""
    page.get_by_role("button", name="Start a producer").click()
    expect(page.get_by_text(re.compile(r"[1-9]\d* records acknowledged"))).to_be_visible()
    link, button = page.get_by_role("link", name="Leader epoch"), page.get_by_role("button", name="Kill Node 1")
    row = page.locator("#partitions tr", has_text="console-demo-0")
    expect(row).to_be_visible()  # the new topic changes what the nodes lead
    link.focus()
    first_button = button.element_handle()
    for _ in range(2):
        expect(row).not_to_have_text(row.text_content() or "")
    assert link.evaluate("link => link === document.activeElement")
    assert first_button.evaluate("button => button.isConnected")
    page.get_by_role("button", name="Stop the producer").click()


def test_a_cluster_without_any_node_can_be_brought_back(page: Page) -> None:
    numbers = (1, 2, 3)
    for number in numbers:
        page.get_by_role("button", name=f"Kill Node {number}").click()
    expect(page.locator("#partitions").get_by_text("leads, but down").first).to_be_visible()
    expect(page.locator("#problem")).to_contain_text("The cluster does not answer")
    for number in numbers:
        page.get_by_role("button", name=f"Start Node {number}").click()
    expect(page.locator("#problem")).to_be_hidden()  # until then, the page shows what it saw last
    for number in numbers:
        expect(page.locator("article", has_text=f"Node {number}").get_by_text("leads")).to_be_visible()
    expect(page.locator("#partitions").get_by_text("not in sync")).to_have_count(0)


def test_all_visitors_see_and_stop_the_same_load(page: Page, address: str) -> None:
    page.get_by_role("button", name="Start a producer").click()
    with page.context.browser.new_context() as other:  # type: ignore[union-attr]
        second = other.new_page()
        second.goto(address)
        second.get_by_role("button", name="Stop the producer").click()
    page.reload()
    expect(page.get_by_role("button", name="Start a producer")).to_be_visible()


def test_messages_arrive_while_somebody_watches(page: Page, cluster: StandingCluster) -> None:
    page.get_by_label("Sections").get_by_role("link", name="Topics").click()
    page.get_by_role("link", name="Messages of orders").click()
    expect(page.get_by_text("40 found in 40 records")).to_be_visible()
    page.get_by_role("button", name="Live").click()
    expect(page.get_by_role("button", name="Live: on")).to_be_visible()
    with Producer(bootstrap_servers=cluster.layout.bootstrap_servers) as producer:
        producer.send("orders", b"<b>new</b>").get()
    expect(page.locator(".record .value", has_text="<b>new</b>")).to_be_visible()
    page.get_by_role("button", name="Live: on").click()
    page.set_viewport_size(NARROW)  # type: ignore[arg-type]
    check_one_line(page.locator(".record").first)


def check_one_line(record: Locator) -> None:
    """A closed record is one line, and the beginning of its value is on the screen. A click opens it."""
    record.scroll_into_view_if_needed()
    line, value, window = record.bounding_box(), record.locator(".value").bounding_box(), record.page.viewport_size
    assert line and value and window
    assert line["height"] < 40 and value["width"] > 150 and value["x"] + value["width"] <= window["width"]
    expect(record.get_by_text("Written")).to_be_hidden()
    record.locator(".value").click()
    expect(record.get_by_text("Written")).to_be_visible()


def test_records_have_one_line_each(page: Page) -> None:
    page.goto(page.url.rstrip("/") + "/topics/orders/messages?start=oldest")
    records = page.locator(".record")
    expect(records.nth(14)).to_be_in_viewport(ratio=0.99)
    records.nth(2).locator("summary").focus()
    page.keyboard.press("Enter")
    expect(records.nth(2).get_by_text('"country"', exact=True)).to_be_visible()
    picture(page, "messages")
    check_one_line(records.first)
    page.set_viewport_size(NARROW)  # type: ignore[arg-type]
    check_one_line(records.nth(1))
    check_width(page, "opened")


def test_json_is_indented_folded_and_filtered(page: Page) -> None:
    page.goto(page.url.rstrip("/") + "/topics/orders/messages")
    page.get_by_label("With the fields").fill("customer.country = DE and total > 120")
    page.get_by_role("button", name="Search").click()
    expect(page.locator("#found")).to_contain_text("3 found in")
    page.get_by_role("button", name="Open all").click()
    record = page.locator(".json").first
    name, country = record.get_by_text('"customer"', exact=True), record.get_by_text('"country"', exact=True)
    expect(record.get_by_text(str(FIRST_ID + 38), exact=True)).to_be_visible()
    outer, inner = name.bounding_box(), country.bounding_box()
    assert outer and inner and inner["x"] > outer["x"] and inner["y"] > outer["y"]
    name.click()
    expect(country).to_be_hidden()
    page.get_by_role("button", name="Close all").click()
    expect(name).to_be_hidden()


def test_a_record_leads_to_its_schema_and_a_new_version_is_tried(page: Page, cluster: StandingCluster) -> None:
    fields = [
        {"name": "id", "type": "long"},
        {"name": "paid", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    ]
    changed = [fields[0], json.loads(json.dumps(fields[1]).replace("millis", "micros"))]
    changed.append({"name": "coupon", "type": ["null", "string"], "default": None})
    first, second = (json.dumps({"type": "record", "name": "Payment", "fields": each}) for each in (fields, changed))
    with Admin(bootstrap_servers=cluster.layout.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("cards", 1, 3)])
    home = page.url.rstrip("/")
    for schema in (first, second):
        page.get_by_role("link", name="Schemas").first.click()
        page.get_by_text("Register a schema").click()
        page.get_by_label("Subject", exact=True).fill("cards-value")
        page.locator("textarea[name=schema]").fill(schema)
        page.get_by_role("button", name="Check").click()
        page.get_by_role("button", name="Register this schema").click()
        expect(page.get_by_role("status")).to_contain_text("The schema is registered")
    page.goto(f"{home}/topics/cards/messages")
    page.get_by_role("button", name="Live").click()
    with Producer(bootstrap_servers=cluster.layout.bootstrap_servers) as producer:
        page.get_by_role("button", name="Open all").click()
        link = page.get_by_role("link", name="schema 2")
        while not link.count():  # the browser may need a moment until it listens
            producer.send("cards", b"\0\0\0\0\2" + b"\x0e\0\0").get()
            page.wait_for_timeout(50)
    link.first.click()
    expect(page.get_by_text("Version 2 can misread the data of version 1.")).to_be_visible()
    picture(page, "schemas")
    page.get_by_text("Try a new version").click()
    page.locator("textarea[name=schema]").fill(second.replace('"id"', '"number"'))
    page.get_by_text("Change the level").click()
    check_width(page, "subject")
    page.get_by_role("button", name="Check").click()
    expect(page.get_by_text("The schema is not compatible at the level BACKWARD.")).to_be_visible()
    check_width(page, "trial")


def test_topics_show_how_fast_they_grow(page: Page) -> None:
    page.get_by_role("button", name="Start a producer").click()
    expect(page.get_by_text(re.compile(r"[1-9]\d* records acknowledged"))).to_be_visible()
    page.get_by_label("Sections").get_by_role("link", name="Topics").click()
    expect(page.locator("[data-topic=console-demo] .rate")).to_have_text(re.compile(r"^[1-9]"))
    expect(page.locator("[data-topic=orders] .rate")).to_have_text("0")
    expect(page.get_by_role("link", name="_schemas")).to_have_count(0)
    picture(page, "topics")
    page.get_by_role("link", name="orders", exact=True).click()
    expect(page.locator(".rate")).to_have_text("0")
    expect(page.get_by_label("retention.ms", exact=True)).to_have_value("12 hours")
    expect(page.get_by_text("retention.ms is 12 hours")).to_be_in_viewport()
    expect(page.get_by_label("retention.ms", exact=True)).to_be_visible()  # not among the folded ones
    expect(page.locator("[data-chart=bytes] li").first).to_have_text("Written 0 B/s")
    page.get_by_role("link", name="Live").click()
    page.get_by_role("button", name="Stop the producer").click()


def drawn(page: Page, chart: str) -> tuple[list[int], list[float | None]]:
    """Returns the times and the values of the first line, as the chart library has them."""
    script = "canvas => { const { data } = Chart.getChart(canvas); return [data.labels, data.datasets[0].data]; }"
    times_ms, values = page.locator(f"[data-chart={chart}] canvas").evaluate(script)
    return times_ms, values


def test_charts_show_what_was_written_and_follow_the_lag(page: Page, cluster: StandingCluster) -> None:
    servers, home, partition = cluster.layout.bootstrap_servers, page.url.rstrip("/"), TopicPartition("clicks", 0)
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        admin.create_topics([NewTopic("clicks", 1, 3)])
        page.goto(f"{home}/topics/clicks")
        written = page.locator("[data-chart=records]")
        expect(written).to_contain_text("No values yet")
        admin.ensure_queue("indexers", topics=["clicks"], delays=False)
        admin.alter_consumer_group_offsets("reports/eu", {partition: 0})
        expect(written.locator("li")).to_have_text("Written 0/s")
        expect(written.get_by_text("No values yet")).to_be_hidden()
        for _ in range(500):
            producer.send("clicks", os.urandom(1000))
        producer.flush()
        expect(written.locator("li")).to_have_text(re.compile("Written [1-9]"))
        admin.delete_records({partition: 100})
        expect(written.locator("li")).to_have_text("Written 0/s")
        for chart, expected in (("records", 500), ("bytes", 500_000)):
            times_ms, rates = drawn(page, chart)
            area = sum((rate or 0) * (b - a) / 1000 for (a, b), rate in zip(pairwise(times_ms), rates[1:], strict=True))
            assert rates[0] is None and area == pytest.approx(expected, rel=0.2)
        expect(written.get_by_role("img")).to_have_accessible_name(re.compile(r"Written: now 0/s, at most [1-9]"))
        written.get_by_role("img").hover(position={"x": 500, "y": 50})
        page.wait_for_function("() => Chart.getChart(document.querySelector('canvas')).tooltip.title?.length")

        page.goto(f"{home}/groups/reports%2Feu")
        expect(page.locator("[data-chart=lag] li")).to_have_text("Lag 400")  # without the deleted records
        admin.alter_consumer_group_offsets("reports/eu", {partition: 380})
        expect(page.locator("[data-chart=lag] li")).to_have_text("Lag 120")
        page.goto(f"{home}/queues/indexers")
        expect(page.locator("[data-chart=lag] li")).to_have_text("Lag 400")
        page.get_by_role("link", name="Charts").click()
        expect(page.locator("[data-chart=groups]")).to_contain_text("reports/eu 120")
        expect(page.locator("[data-chart=queues]")).to_contain_text("indexers 400")

        page.set_viewport_size(NARROW)  # type: ignore[arg-type]
        page.wait_for_function("() => [...document.querySelectorAll('canvas')].every((it) => it.width < innerWidth)")
        assert page.evaluate("document.documentElement.scrollWidth") <= NARROW["width"]
        page.emulate_media(color_scheme="dark")
        color = "Chart.getChart(document.querySelector('canvas')).options.scales.y.ticks.color"
        wait_for(lambda: brightness(page.evaluate(color)) > 150)
        admin.delete_consumer_groups(["reports/eu", "indexers"])
        admin.delete_topics(["clicks", "dlq.indexers"])


@pytest.mark.skipif(not PICTURES, reason="it only takes a picture, which needs two minutes of traffic")
@pytest.mark.timeout(600)
def test_the_picture_of_the_charts(page: Page, cluster: StandingCluster) -> None:
    servers, topics = cluster.layout.bootstrap_servers, ("page-views", "checkouts", "uploads")
    with ExitStack() as stack:
        admin = stack.enter_context(Admin(bootstrap_servers=servers))
        admin.create_topics([NewTopic(name, 1, 3) for name in topics])
        admin.ensure_queue("thumbnails", topics=["uploads"], delays=False)
        producer = stack.enter_context(Producer(bootstrap_servers=servers))
        settings: dict[str, Any] = {"bootstrap_servers": servers, "auto_offset_reset": "earliest"}
        analytics = stack.enter_context(Consumer("page-views", group_id="analytics", **settings))
        shipping = stack.enter_context(Consumer("checkouts", group_id="shipping", **settings))
        jobs = stack.enter_context(ShareConsumer("uploads", bootstrap_servers=servers, group_id="thumbnails"))
        began = time.monotonic()
        while (now := time.monotonic() - began) < 125:
            sale = math.exp(-(((now - 60) / 14) ** 2))
            rates = (
                330 + 90 * math.sin(now / 6) + 420 * sale,
                110 + 40 * math.sin(now / 9) + 190 * sale,
                25 + 70 * sale,
            )
            for name, rate in zip(topics, rates, strict=True):
                for _ in range(round(rate / 2 * random.uniform(0.6, 1.4))):
                    producer.send(name, os.urandom(400))
            for consumer, capacity in ((analytics, 270), (shipping, 95)):
                consumer.poll(timeout_ms=50, max_records=capacity)
                consumer.commit()
            for _ in range(24):
                if job := jobs.poll(timeout_ms=5):
                    job.accept()
            time.sleep(max(0.0, began + now + 0.5 - time.monotonic()))
        page.get_by_role("link", name="Charts").click()
        expect(page.locator("[data-chart=queues]")).to_contain_text("thumbnails")
        picture(page, "charts")
        page.goto(page.url.replace("/charts", "/topics/checkouts"))
        expect(page.locator("[data-chart=bytes]")).to_contain_text("Read")
        picture(page, "topic")
    with Admin(bootstrap_servers=servers) as admin:
        admin.delete_consumer_groups(["analytics", "shipping", "thumbnails"])
        admin.delete_topics([*topics, "dlq.thumbnails"])


def test_an_operator_aborts_a_transaction(page: Page, cluster: StandingCluster) -> None:
    servers = cluster.layout.bootstrap_servers
    with Producer(bootstrap_servers=servers, client_id="checkout", transactional_id="checkout-1") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        for topic in ("payments", "invoices"):
            producer.send(topic, b"record").get()
        page.get_by_role("link", name="Clients").click()
        expect(page.get_by_role("cell", name="checkout")).to_be_visible()
        picture(page, "clients")
        page.get_by_role("link", name="Transactions").click()
        picture(page, "transactions")
        check_width(page, "open-transaction")
        open_dialog(page, "Abort…").get_by_role("button", name="Abort the transaction").click()
        expect(page.get_by_text("Its producer was stopped")).to_be_visible()


def test_a_queue_shows_its_jobs_and_dead_letters(page: Page, cluster: StandingCluster) -> None:
    servers = cluster.layout.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        admin.ensure_queue("mails", partitions=1, delays=False, backoff_ms=300_000)
        reasons = {"tom": "550 no such mailbox", "ida": "TimeoutError: smtp.example.org", "max": "552 mailbox is full"}
        reject({"bootstrap_servers": servers}, "mails", reasons)
        for name in ("ann", "ben"):
            producer.send("mails", json.dumps({"to": f"{name}@example.org"}).encode()).get()
        with ShareConsumer(
            "mails", bootstrap_servers=servers, group_id="mails", client_id="mailer", concurrency=3
        ) as queue:
            failed, held = next(queue), next(queue)
            failed.release()
            wait_for(lambda: admin.list_share_group_offsets("mails")[TopicPartition("mails", 0)][2:6] == (2, 0, 1, 1))
            page.get_by_role("link", name="Queues").click()
            page.get_by_role("link", name="mails").click()
            expect(page.locator("#backlog")).to_contain_text(
                re.compile(r"Waiting0In work1Paused1.*Dead letters3", re.S)
            )
            expect(page.locator("#dead-letters")).to_contain_text("550 no such mailbox")
            expect(page.locator("#members")).to_contain_text("mailer")
            picture(page, "queue", is_whole=True)
            page.set_viewport_size(NARROW)  # type: ignore[arg-type]
            check_one_line(page.locator(".record").first)
            check_width(page, "queue")
            held.accept()
        admin.delete_topics(["mails", "dlq.mails"])


def test_a_services_dead_letter_without_its_original_is_retried_only_by_choice(
    page: Page, cluster: StandingCluster
) -> None:
    settings: dict[str, Any] = {"bootstrap_servers": cluster.layout.bootstrap_servers}
    with Admin(**settings) as admin, Producer(**settings) as producer:
        admin.create_topics([NewTopic("parcels", 1), NewTopic("failed-parcels", 1)])
        admin.alter_consumer_group_offsets("shipping", {TopicPartition("parcels", 0): 0})
        headers = dead_letter_headers(
            [], topic="parcels", partition=0, offset=9, group_id="shipping", delivery_count=1, reason="no address"
        )
        for value in (b"lamp", b"desk"):
            producer.send("failed-parcels", value, headers=headers).get()
        page.get_by_role("link", name="Groups").click()
        page.get_by_role("link", name="shipping").click()
        page.get_by_label("Dead letters in").fill("failed-parcels")
        page.get_by_role("button", name="Find").click()

        page.get_by_role("link", name="Retry").click()
        page.get_by_role("button", name="Send the copies unchecked").click()
        expect(page.get_by_text("2 jobs to parcels")).to_be_visible()
        page.get_by_label("Only the first").fill("1")
        page.get_by_role("button", name="Select").click()
        page.get_by_role("button", name="Retry 1 dead letter").click()
        expect(page.locator("#notice")).to_contain_text("1 job to parcels")
        expect(page.locator(".record", has_text="retried")).to_contain_text("lamp")
        check_width(page, "service")

        page.get_by_role("link", name="Retry").click()
        check_width(page, "unverified-dead-letter")
        page.locator("input[name=skip_lost]:invalid").click()
        page.get_by_role("button", name="Retry 1 dead letter").click()
        expect(page.locator("#notice")).to_contain_text("no jobs. Skipped 1")
        admin.delete_consumer_groups(["shipping", "klamm-sent-back.shipping"])
        admin.delete_topics(["parcels", "failed-parcels"])


def test_dead_letters_are_retried_and_discarded_as_confirmed(page: Page, cluster: StandingCluster) -> None:
    settings: dict[str, Any] = {"bootstrap_servers": cluster.layout.bootstrap_servers}
    page.get_by_role("link", name="Queues").click()
    dialog = open_dialog(page, "Create a queue…")
    dialog.get_by_label("Name of the queue").fill("invites")
    dialog.get_by_role("button", name="Create the queue").click()
    expect(page.locator("#notice")).to_contain_text("ready for workers")
    reject(settings, "invites", {"ann": "<b>first</b>", "ben": "second", "eva": "third"})
    page.get_by_role("link", name="invites").click()
    for action in ("Retry", "Discard"):
        page.get_by_role("link", name=action).click()
        expect(page.get_by_role("heading", name=f"{action} 3 dead letters?")).to_be_visible()
        expect(page.locator(".record").first).to_contain_text("<b>first</b>")
        check_width(page, action)
        page.get_by_role("link", name="Cancel").click()

    page.get_by_role("link", name="Retry").click()
    page.get_by_label("Only the first").fill("1")
    page.get_by_role("button", name="Select").click()
    page.get_by_role("button", name="Retry 1 dead letter").click()
    expect(page.locator("#notice")).to_contain_text("Sent back 1 job to invites")
    expect(page.locator(".record", has_text="retried")).to_contain_text("<b>first</b>")
    with ShareConsumer("invites", group_id="invites", **settings) as jobs:
        job = next(jobs)
        assert b"ann@" in (job.value or b"")
        job.accept()

    page.get_by_role("link", name="Discard").click()
    discard = page.get_by_role("button", name="Discard 2 dead letters")
    expect(discard).to_be_visible()
    reject(settings, "invites", {"tom": "late"})
    discard.click()
    expect(page.locator("#notice")).to_contain_text("discarded")
    expect(page.locator(".record")).to_have_text([re.compile("late")])
    with Admin(**settings) as admin:
        admin.delete_share_groups(["invites"])
        admin.delete_consumer_groups(["klamm-sent-back.invites"])
        admin.delete_topics([name for name in admin.list_topics() if "invites" in name])


def test_records_that_cannot_be_repaired_are_given_up(browser: Browser, tmp_path: Path) -> None:
    with LocalCluster(brokers=1, controllers=1) as cluster, browser.new_context() as context:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for _ in range(3):
                producer.send("ledger", b"record", partition=0).get()
        flip_bit(cluster.layout.node(1).data_folder / "ledger-0")
        with console(tmp_path, "--bootstrap-servers", cluster.bootstrap_servers) as address:
            page = context.new_page()
            page.goto(address)
            home = page.url.rstrip("/")
            page.goto(f"{home}/topics/ledger/verify")
            page.get_by_role("button", name="Compare now").click()
            expect(page.get_by_text("Not verified")).to_be_visible()
            page.goto(home)
            expect(page.locator("#reported")).to_contain_text("give-up-damaged")
            page.goto(f"{home}/topics/ledger")
            dialog = open_dialog(page, "Give up damaged records of partition 0…")
            dialog.get_by_label("Type the name").fill("ledger")
            dialog.get_by_role("button", name="Give up").click()
            expect(page.locator("#notice")).to_contain_text("Gave up the offsets 1 to 1")
            expect(page.get_by_role("button", name="Give up damaged records")).to_have_count(0)


def repair(browser: Browser, klamm: Kit, folder: Path, button: str) -> None:
    """Presses a button on the page of the topic "ledger", and confirms it."""
    with (
        console(folder, "--bootstrap-servers", klamm.grpc_bootstrap_servers) as address,
        browser.new_context() as context,
    ):
        page = context.new_page()
        page.goto(address)
        page.goto(f"{page.url.rstrip('/')}/topics/ledger")
        dialog = open_dialog(page, f"{button} of partition 0…")
        dialog.get_by_label("Type the name").fill("ledger")
        dialog.get_by_role("button", name=button).click()
        expect(page.locator("#notice")).to_contain_text("ledger-0")
        expect(page.get_by_role("button", name=button)).to_have_count(0)


def wait_for_advice(klamm: Kit, command: str) -> None:
    klamm.wait_until(lambda: any(command in each.message for each in klamm.cluster.describe().reported.faults))


@pytest.mark.klamm(brokers=1, bucket=True)
def test_records_that_are_damaged_in_the_bucket_are_deleted(browser: Browser, klamm: Kit, tmp_path: Path) -> None:
    ledger = klamm.topic("ledger")
    ledger.seed(["old"])
    ledger.move_to_bucket()
    ledger.seed(["new"])
    klamm.bucket.damage("ledger")
    with pytest.raises(TimeoutError, match="checksum"):
        ledger.records(timeout_s=1)
    wait_for_advice(klamm, "topics trim")
    repair(browser, klamm, tmp_path, "Delete the oldest records")
    assert [record.text for record in ledger.records()] == ["new"]


@pytest.mark.klamm(brokers=3)
def test_a_replica_that_lacks_records_is_elected(browser: Browser, klamm: Kit, tmp_path: Path) -> None:
    ledger = klamm.topic("ledger", replicas=2, settings={"min.insync.replicas": 1})
    ledger.seed(["on both"])
    with Admin(bootstrap_servers=klamm.grpc_bootstrap_servers) as admin:
        leader, follower = admin.describe_topics(["ledger"])[0].partitions[0].replicas
    klamm.cluster.kill(follower)
    ledger.seed(["only on the leader"])
    klamm.cluster.kill(leader)
    klamm.cluster.restart(follower)
    wait_for_advice(klamm, "elect-leaders")
    repair(browser, klamm, tmp_path, "Elect a leader")
    assert (ledger.leader(), [record.text for record in ledger.records()]) == (follower, ["on both"])


def test_buttons_have_the_permissions_of_the_visitor(browser: Browser, tmp_path: Path) -> None:
    """The console itself is started with the login of the administrator."""
    with LocalCluster(brokers=1, controllers=1, secure=True) as cluster:
        settings = cluster.client_settings("klamm", "admin")
        with Admin(**settings) as admin:
            admin.ensure_queue("mails", partitions=1, delays=False)
            admin.ensure_queue("reports", partitions=1, delays=False, dead_letter_topic="")
            admin.alter_client_quotas([ClientQuota({"user": "app"}, {"consumer_byte_rate": 5e7})])
        reject(settings, "mails", {"ann": "no such mailbox"})
        cluster.add_user("billing")
        cluster.allow("billing", "write", topic="invoices")
        cluster.allow("app", "read", "describe_configs", topic="*")
        cluster.allow("app", "describe", "describe_configs", group="*")
        cluster.allow("app", "describe", "describe_configs")
        login = str(settings_path(cluster.data_folder, "klamm", "admin"))
        options = ("--login", "--bootstrap-servers", cluster.bootstrap_servers)
        with console(tmp_path, *options, KLAMM_CLIENT_CONFIG=login) as address:
            for user in ("app", "admin"):
                with browser.new_context(viewport=WIDE) as context:  # type: ignore[arg-type]
                    page = context.new_page()
                    page.goto(address)
                    check_width(page, "login")
                    page.get_by_label("User").fill(user)
                    page.get_by_label("Password").fill(cluster.client_settings("klamm", user)["sasl_plain_password"])
                    page.get_by_role("button", name="Log in").click()
                    press_every_button(page, is_allowed=user == "admin")


def press_every_button(page: Page, *, is_allowed: bool) -> None:
    def confirm(within: Locator | Page, button: str, success: str) -> None:
        within.get_by_role("button", name=button).click()
        if is_allowed:
            expect(page.locator("#notice")).to_contain_text(success)
        else:  # the form stays open
            expect(within.locator("#notice")).to_contain_text("you lack a permission")
            page.keyboard.press("Escape")

    def open_queue(name: str) -> None:
        page.get_by_label("Sections").get_by_role("link", name="Queues").click()
        page.get_by_role("link", name=name, exact=True).click()

    open_queue("reports")
    confirm(open_dialog(page, "Add a dead-letter topic…"), "Add the topic", "now go to dlq.reports")
    open_queue("mails")
    page.get_by_role("link", name="Retry").click()
    confirm(page, "Retry 1 dead letter", "Sent back 1 job")
    if not is_allowed:
        page.get_by_role("link", name="Cancel").click()
        page.get_by_role("link", name="Discard").click()
        confirm(page, "Discard 1 dead letter", "")
        check_width(page, "denied")
    page.get_by_label("Sections").get_by_role("link", name="Queues").click()
    dialog = open_dialog(page, "Create a queue…")
    dialog.get_by_label("Name of the queue").fill("exports")
    confirm(dialog, "Create the queue", "ready for workers")

    page.get_by_role("link", name="Access").click()
    picture(page, "access", is_whole=True)
    check_width(page, "rules")
    dialog = open_dialog(page, "Set a quota…")
    dialog.get_by_label("User").fill("billing")
    dialog.get_by_role("combobox").select_option("producer_byte_rate")
    dialog.get_by_label("Limit").fill("10MB")
    confirm(dialog, "Set the quota", "10 MB/s for user billing")
    for text, button, success in (
        ("user app", "Remove the quota", "Removed consumer_byte_rate of user app"),
        ("User:billing", "Remove the rule", "Removed: "),
        (re.compile(r"^billing\s*SCRAM-SHA-512"), "Remove the password", "billing can no longer log in"),
    ):
        confirm(open_dialog(page, "Remove…", page.locator("tr", has_text=text).first), button, success)


def test_everything_can_be_reached_by_keyboard(page: Page) -> None:
    page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="Skip to the content")).to_be_focused()
    for _ in range(3):
        page.keyboard.press("Tab")
    expect(page.get_by_role("navigation").get_by_role("link", name="Topics")).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Topics")).to_be_visible()


PAGES = {
    "live": "/",
    "charts": "/charts",
    "topics": "/topics",
    "topic": "/topics/orders",
    "messages": "/topics/orders/messages",
    "verify": "/topics/orders/verify",
    "schemas": "/schemas",
    "groups": "/groups",
    "group": "/groups/billing?to=start&at=",
    "configured": "/settings",
    "settings": "/settings/group?of=billing",
    "queues": "/queues",
    "transactions": "/transactions",
    "clients": "/clients",
    "brokers": "/brokers",
    "broker": "/brokers/1",
    "loggers": "/settings/loggers?of=1",
    "access": "/access",
    "learn": "/learn",
}


def test_pages_fit_into_narrow_windows_and_dark_ones(page: Page) -> None:
    home = page.url.rstrip("/")
    for name, path in PAGES.items():
        page.goto(home + path)
        if name == "live":
            expect(page.locator("#partitions")).to_contain_text("orders")
        if name in ("group", "brokers"):
            picture(page, name)
        check_width(page, name)
    page.emulate_media(color_scheme="dark")
    ink, paper = (page.evaluate(f"getComputedStyle(document.body).{name}") for name in ("color", "backgroundColor"))
    assert brightness(ink) > 200 > 50 > brightness(paper)


def test_a_phone_shows_all_columns_of_the_live_table(page: Page, cluster: StandingCluster) -> None:
    name = "_".join(["invoices"] * 8)
    page.set_viewport_size(NARROW)  # type: ignore[arg-type]
    with Admin(bootstrap_servers=cluster.layout.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, 1, 3)])
        expect(page.locator("#partitions")).to_contain_text(name)
        assert page.locator(".scroll").evaluate("box => box.scrollWidth <= box.clientWidth")
        check_width(page, "live-with-a-long-name")
        admin.delete_topics([name])


def test_an_empty_list_says_whether_a_search_has_emptied_it(page: Page) -> None:
    home = page.url.rstrip("/")
    for path in ("topics", "groups", "queues", "schemas", "transactions", "clients"):
        page.goto(f"{home}/{path}")
        assert not re.search("No such|matches", page.locator("main").inner_text()), path
        page.goto(f"{home}/{path}?name=nowhere")
        assert "matches “nowhere”" in page.locator("main").inner_text(), path


def test_a_long_client_id_leaves_the_warnings_in_view(page: Page, cluster: StandingCluster) -> None:
    name, servers = "_".join(["billing"] * 20), cluster.layout.bootstrap_servers
    with Producer(bootstrap_servers=servers, client_id=name, acks=1, enable_idempotence=False) as producer:
        producer.send("readings", b"21 degrees")
    page.get_by_role("link", name="Clients").click()
    expect(page.get_by_role("cell", name="weak_acks")).to_be_visible()
    expect(page.get_by_role("columnheader", name="Seen")).to_be_in_viewport(ratio=0.9)


def brightness(color: str) -> float:
    """From 0 to 255, of a color such as rgb(20, 25, 28)."""
    return sum(map(int, re.findall(r"\d+", color)[:3])) / 3
