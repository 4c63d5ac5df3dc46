"""The console in a real browser, with a cluster of its own. It needs Chromium, playwright and pillow.

With PICTURES=DIRECTORY, it also saves the pictures of the documentation there.
"""

from __future__ import annotations

import io
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.free_ports import free_range
from harness.klamm_command import KLAMM
from harness.waiting import wait_for
from klamm.client import Admin, Consumer, NewTopic, Producer, ShareConsumer, TopicPartition
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster
from PIL import Image
from playwright.sync_api import Browser, Page, expect, sync_playwright

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
WIDE, NARROW = {"width": 1366, "height": 768}, {"width": 400, "height": 800}
FIRST_ID = 2**60  # more digits than a number of JavaScript has
PICTURES = os.environ.get("PICTURES")
SECONDS_MAX = 30_000.0  # in milliseconds, for each step

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StandingCluster]:
    first = free_range(10)
    plan = ClusterPlan(
        first_broker_port=first,
        first_controller_port=first + 3,
        first_kafka_port=first + 6,
        combined=True,
        registry_port=first + 9,
    )
    cluster = StandingCluster.create(tmp_path_factory.mktemp("console") / ".klamm", plan)
    cluster.start()
    try:
        with Admin(bootstrap_servers=cluster.layout.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", 1, 3, topic_configs={"retention.ms": "43200000"})])
        with Producer(bootstrap_servers=cluster.layout.bootstrap_servers) as producer:
            for number in range(40):
                customer = {"name": ("Ann", "Ben", "Eva")[number % 3], "country": ("DE", "FR")[number % 2]}
                order = {"id": FIRST_ID + number, "customer": customer, "items": ["lamp"], "total": 20 + 3 * number}
                producer.send("orders", json.dumps(order).encode(), key=b"order-%d" % number)
        with Consumer(
            "orders",
            bootstrap_servers=cluster.layout.bootstrap_servers,
            group_id="billing",
            auto_offset_reset="earliest",
            consumer_timeout_ms=30_000,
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
    folder = cluster.layout.folder.parent
    with subprocess.Popen([KLAMM, "console", "--port", "0"], cwd=folder, stdout=subprocess.PIPE, text=True) as console:
        assert console.stdout is not None
        found = re.search(r"http://\S+", console.stdout.readline())
        assert found is not None
        yield found[0]
        console.terminate()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    expect.set_options(timeout=SECONDS_MAX)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield browser
        browser.close()


@pytest.fixture
def page(browser: Browser, address: str) -> Iterator[Page]:
    """A visit that fails if a page causes an error, such as a script that the security policy forbids."""
    errors: list[str] = []
    with browser.new_context(viewport=WIDE) as context:  # type: ignore[arg-type]
        context.set_default_timeout(SECONDS_MAX)
        page = context.new_page()
        page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(address)
        yield page
    assert not errors


def picture(page: Page, name: str) -> None:
    if PICTURES:
        taken = Image.open(io.BytesIO(page.screenshot(animations="disabled"))).convert("RGB")
        small = taken.quantize(128, Image.Quantize.MAXCOVERAGE, dither=Image.Dither.NONE)
        small.save(Path(PICTURES) / f"console-{name}.png", optimize=True)


def test_a_learner_kills_a_leader_and_goes_back_in_time(page: Page) -> None:
    page.get_by_role("button", name="Start a producer").click()
    expect(page.get_by_text(re.compile(r"[1-9]\d* records acknowledged"))).to_be_visible()
    leader = page.locator("#partitions tr", has_text="console-demo-0").locator("td", has_text="leads")
    number = 1 + leader.evaluate("cell => cell.cellIndex - 1")
    page.get_by_role("button", name=f"Kill Node {number}").click()
    expect(page.get_by_text(f"broker {number} left the ISR").first).to_be_visible()
    expect(page.get_by_text(re.compile(rf"leads now instead of broker {number}")).first).to_be_visible()
    expect(leader).not_to_have_text("")  # another one leads
    picture(page, "live")
    page.get_by_role("button", name=f"Start Node {number}").click()
    expect(page.get_by_text(f"broker {number} joined the ISR").first).to_be_visible()
    page.get_by_role("button", name=re.compile(f"Look at the cluster after: .*broker {number} left")).first.click()
    expect(page.get_by_text("You see the whole cluster as it was at")).to_be_visible()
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
    expect(page.get_by_text("have stopped")).to_be_visible()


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
    expect(page.get_by_text("have stopped")).to_be_visible()


def test_a_paused_node_is_noticed_and_goes_on(page: Page) -> None:
    """Whichever it is: also the one that the console has asked last, and the active controller."""
    for number in (1, 2, 3):
        page.get_by_role("button", name=f"Pause Node {number}").click()
        expect(page.get_by_text(f"node-{number} is paused")).to_be_visible()
        expect(page.get_by_text(f"Node {number} was paused").first).to_be_visible()
        expect(page.locator(f"#partitions td:nth-child({number + 1})").get_by_text("not in sync").first).to_be_visible()
        page.get_by_role("button", name=f"Resume Node {number}").click()
        expect(page.get_by_text(f"Node {number} runs").first).to_be_visible()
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
    page.get_by_role("link", name="Topics").click()
    page.get_by_role("link", name="Messages of orders").click()
    expect(page.get_by_text("40 found in 40 records")).to_be_visible()
    page.get_by_role("button", name="Live").click()
    with Producer(bootstrap_servers=cluster.layout.bootstrap_servers) as producer:
        cell = page.get_by_role("cell", name="<b>new</b>")
        while not cell.count():  # the browser may need a moment until it listens
            producer.send("orders", b"<b>new</b>").get()
            page.wait_for_timeout(50)
    page.get_by_role("button", name="Live: on").click()


def test_json_is_indented_folded_and_filtered(page: Page) -> None:
    page.goto(page.url.rstrip("/") + "/topics/orders/messages")
    page.get_by_label("With the fields").fill("customer.country = DE and total > 120")
    page.get_by_role("button", name="Search").click()
    expect(page.locator("#found")).to_contain_text("3 found in")
    record = page.locator(".json").first
    name, country = record.get_by_text('"customer"', exact=True), record.get_by_text('"country"', exact=True)
    expect(record.get_by_text(str(FIRST_ID + 38), exact=True)).to_be_visible()
    outer, inner = name.bounding_box(), country.bounding_box()
    assert outer and inner and inner["x"] > outer["x"] and inner["y"] > outer["y"]
    picture(page, "messages")
    name.click()
    expect(country).to_be_hidden()
    page.get_by_role("button", name="Fold all").click()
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
        link = page.get_by_role("link", name="schema 2")
        while not link.count():  # the browser may need a moment until it listens
            producer.send("cards", b"\0\0\0\0\2" + b"\x0e\0\0").get()
            page.wait_for_timeout(50)
    link.first.click()
    expect(page.get_by_text("Version 2 can misread the data of version 1.")).to_be_visible()
    picture(page, "schemas")
    page.get_by_text("Try a new version").click()
    page.locator("textarea[name=schema]").fill(second.replace('"id"', '"number"'))
    page.set_viewport_size(NARROW)  # type: ignore[arg-type]
    page.get_by_text("Change the level").click()
    assert page.evaluate("document.documentElement.scrollWidth") <= NARROW["width"]
    page.get_by_role("button", name="Check").click()
    expect(page.get_by_text("The schema is not compatible at the level BACKWARD.")).to_be_visible()


def test_topics_show_how_fast_they_grow(page: Page) -> None:
    page.get_by_role("button", name="Start a producer").click()
    expect(page.get_by_text(re.compile(r"[1-9]\d* records acknowledged"))).to_be_visible()
    page.get_by_role("link", name="Topics").click()
    expect(page.locator("[data-topic=console-demo] .rate")).to_have_text(re.compile(r"^[1-9]"))
    expect(page.locator("[data-topic=orders] .rate")).to_have_text("0")
    picture(page, "topics")
    page.get_by_role("link", name="orders", exact=True).click()
    expect(page.locator(".rate")).to_have_text("0")
    expect(page.get_by_label("retention.ms", exact=True)).to_have_value("12 hours")
    expect(page.get_by_label("retention.ms", exact=True)).to_be_visible()  # not among the folded ones
    expect(page.locator("[data-chart=bytes] li").first).to_have_text("Written 0 B/s")
    picture(page, "topic")
    page.get_by_role("link", name="Live").click()
    page.get_by_role("button", name="Stop the producer").click()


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
        page.get_by_text("Abort", exact=True).click()
        picture(page, "transactions")
        page.get_by_role("button", name="Abort the transaction").click()
        expect(page.get_by_text("Its producer was stopped")).to_be_visible()


def test_a_queue_shows_its_jobs_and_dead_letters(page: Page, cluster: StandingCluster) -> None:
    servers = cluster.layout.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        admin.create_topics([NewTopic("mails", 1, 3)])
        admin.ensure_queue("mailers", topics=["mails"], delays=False, backoff_ms=300_000)
        for name in ("ann", "ben", "eva"):
            producer.send("mails", json.dumps({"to": f"{name}@example.org"}).encode()).get()
        with ShareConsumer(
            "mails", bootstrap_servers=servers, group_id="mailers", client_id="mailer", concurrency=3
        ) as queue:
            bad, failed, held = next(queue), next(queue), next(queue)
            bad.reject("<b>no such mailbox</b>")
            failed.release()
            wait_for(lambda: admin.list_share_group_offsets("mailers")[TopicPartition("mails", 0)][2:6] == (2, 0, 1, 1))
            page.get_by_role("link", name="Queues").click()
            page.get_by_role("link", name="mailers").click()
            expect(page.locator("#backlog")).to_contain_text("0 waiting, 1 in work, 1 paused")
            expect(page.locator("#dead-letters")).to_contain_text("<b>no such mailbox</b>")
            expect(page.locator("#members")).to_contain_text("mailer")
            picture(page, "queue")
            page.set_viewport_size(NARROW)  # type: ignore[arg-type]
            assert page.evaluate("document.documentElement.scrollWidth") <= NARROW["width"]
            held.accept()
        admin.delete_topics(["mails", "dlq.mailers"])


def test_everything_can_be_reached_by_keyboard(page: Page) -> None:
    page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="Skip to the content")).to_be_focused()
    for _ in range(3):
        page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="Topics")).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Topics")).to_be_visible()


@pytest.mark.parametrize(
    ("name", "path"),
    [
        ("live", "/"),
        ("topics", "/topics"),
        ("topic", "/topics/orders"),
        ("charts", "/charts"),
        ("messages", "/topics/orders/messages"),
        ("schemas", "/schemas"),
        ("group", "/groups/billing?to=start&at="),
        ("queues", "/queues"),
        ("transactions", "/transactions"),
        ("clients", "/clients"),
        ("brokers", "/brokers"),
        ("broker", "/brokers/1"),
        ("access", "/access"),
        ("learn", "/learn"),
    ],
)
def test_pages_fit_into_narrow_windows_and_dark_ones(page: Page, name: str, path: str) -> None:
    page.goto(page.url.rstrip("/") + path)
    if name in ("group", "brokers", "access"):
        picture(page, name)
    page.set_viewport_size(NARROW)  # type: ignore[arg-type]
    assert page.evaluate("document.documentElement.scrollWidth") <= NARROW["width"]
    page.emulate_media(color_scheme="dark")
    ink, paper = (page.evaluate(f"getComputedStyle(document.body).{name}") for name in ("color", "backgroundColor"))
    assert brightness(ink) > 200 > 50 > brightness(paper)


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
