"""The console's tables, key figures and charts in a real browser. It needs Chromium."""

import json
import re
from datetime import UTC, datetime

import httpx
import pytest
from harness.console_tab import console_tab, needs_chromium
from harness.free_ports import free_range
from klamm.client import Admin, NewTopic, Producer, TopicPartition
from klamm.console.site import ROWS_MAX
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster
from playwright.sync_api import expect

pytestmark = needs_chromium

COUNT = ROWS_MAX + 10
LONG = "_".join(["invoices"] * 27)
LISTS = ("/topics", "/groups", "/queues", "/schemas", "/transactions", "/clients", "/brokers", "/brokers/1", "/access")


@pytest.fixture(scope="module")
def tab(tmp_path_factory):
    """Topics, groups and subjects fill two pages each. The one with the largest numbers is on the second."""
    first = free_range(5)
    plan = ClusterPlan(
        brokers=1,
        controllers=1,
        combined=True,
        first_broker_port=first,
        first_controller_port=first + 1,
        first_kafka_port=first + 2,
        first_http_port=first + 3,
        registry_port=first + 4,
    )
    folder = tmp_path_factory.mktemp("lists")
    cluster = StandingCluster.create(folder / ".klamm", plan)
    names = [*(f"shop-{number}" for number in range(COUNT)), "shop-z"]
    try:
        cluster.start()
        servers = cluster.layout.bootstrap_servers
        with (
            Admin(bootstrap_servers=servers) as admin,
            Producer(bootstrap_servers=servers, client_id=LONG, transactional_id=LONG) as producer,
            httpx.Client(base_url=f"http://127.0.0.1:{first + 4}", trust_env=False, timeout=None) as registry,
        ):
            admin.create_topics([NewTopic(name, 1, 1) for name in (*names, LONG)])
            for name in (*names, LONG):
                admin.alter_consumer_group_offsets(name, {TopicPartition(name, 0): 0})
                registry.post(f"/subjects/{name}/versions", json={"schema": '"int"'}).raise_for_status()
            registry.post("/subjects/shop-z/versions", json={"schema": json.dumps("long")}).raise_for_status()
            admin.ensure_queue(f"{LONG}-jobs", topics=[LONG], delays=False, dead_letter_topic="")
            producer.init_transactions()
            with producer.transaction():
                for _ in range(6):
                    producer.send("shop-z", b"record")
            with console_tab(folder) as tab:
                yield tab
    finally:
        cluster.processes.kill_all()


def first_cells(page):
    return page.locator("#list tbody td:first-child")


@pytest.mark.parametrize(
    ("path", "column"),
    [("/topics", "Records"), ("/topics", "Size"), ("/groups", "Lag"), ("/schemas", "Latest version")],
)
def test_a_column_sorts_all_pages(tab, path, column):
    page = tab.open(path)
    expect(page.get_by_role("link", name="shop-z", exact=True)).to_have_count(0)
    page.get_by_role("link", name=column, exact=True).click()
    expect(first_cells(page).first).to_have_text("shop-z")
    page.get_by_role("link", name=column, exact=True).click()
    expect(page.get_by_role("columnheader", name=column, exact=True)).to_have_attribute("aria-sort", "ascending")
    page.get_by_role("link", name="Next").click()
    expect(first_cells(page).last).to_have_text("shop-z")


def test_the_filter_works_while_typing_and_keeps_the_order(tab):
    page = tab.open("/topics?sort=-topic&page=2")
    page.get_by_role("searchbox").press_sequentially("SHOP-10")
    found = [*(f"shop-{number}" for number in range(109, 99, -1)), "shop-10"]
    expect(first_cells(page)).to_have_text(found)
    expect(page.get_by_role("searchbox")).to_be_focused()
    expect(page.locator(".rate").first).to_have_text("0")
    page.reload()
    expect(first_cells(page)).to_have_text(found)
    page.get_by_role("searchbox").fill("<b>")
    expect(page.get_by_text("No topic matches “<b>”.")).to_be_visible()
    page.get_by_role("searchbox").fill("_schemas")
    page.get_by_label("include internal topics").check()
    expect(first_cells(page)).to_have_text(["_schemas"])


@pytest.mark.parametrize("width", [1366, 1000, 390])
def test_a_long_name_pushes_no_column_out_of_view(tab, width):
    for path in (*LISTS, f"/topics/{LONG}", f"/groups/{LONG}", f"/queues/{LONG}-jobs"):
        page = tab.open(path, width)
        boxes = page.locator("html, .list, .scroll")
        assert not boxes.evaluate_all("boxes => boxes.some((box) => box.scrollWidth > box.clientWidth)"), path
        expect(page.locator(".figures > div").first).to_be_in_viewport()


def test_a_topic_is_created_from_the_top_of_the_list_and_deleted_from_the_top_of_its_page(tab):
    page = tab.open("/topics?name=letters")
    expect(page.locator(".figures > div").first).to_have_text(f"Topics{COUNT + 2}")
    page.get_by_role("button", name="Create a topic…").click()
    page.get_by_role("dialog").get_by_label("Name").fill("letters")
    page.get_by_role("button", name="Create the topic").click()
    expect(page.locator("tbody .badge.good")).to_have_text("healthy")
    page.get_by_role("link", name="letters", exact=True).click()
    page.get_by_role("button", name="Delete…").click()
    page.get_by_label("Type its name").fill("letters")
    page.get_by_role("button", name="Delete the topic").click()
    expect(page.locator("#notice")).to_have_text("The topic letters was deleted.")


def test_charts_are_in_utc_and_say_so(tab):
    page = tab.open("/topics/shop-z")
    chart = page.locator("[data-chart=records]")
    expect(chart.locator("figcaption")).to_contain_text("UTC")
    expect(chart.get_by_role("img")).to_have_accessible_name(re.compile(r"since \d\d:\d\d UTC"))
    ticks = chart.locator("canvas").evaluate("canvas => Chart.getChart(canvas).scales.x.ticks")
    assert ticks
    for tick in ticks:
        assert tick["label"].startswith(f"{datetime.fromtimestamp(tick['value'] / 1000, UTC):%H:%M}")
