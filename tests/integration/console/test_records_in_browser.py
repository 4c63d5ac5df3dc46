"""The page "Messages" in a real browser: pages of results, single records, and Live. It needs Chromium."""

import json

import pytest
from harness.console_process import CHROMIUM, check_fits, chromium, running_console, visit
from klamm.client import Admin, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from playwright.sync_api import expect

NOON_MS = 1_769_860_800_000  # 2026-01-31T12:00Z

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")


class Topics:
    """Creates topics, and writes to them."""

    def __init__(self, admin, servers):
        self.admin = admin
        self._servers = servers

    def create(self, name, partitions=1):
        self.admin.create_topics([NewTopic(name, partitions, 1, topic_configs={"retention.ms": "-1"})])

    def write(self, name, *values, **arguments):
        with Producer(bootstrap_servers=self._servers) as producer:
            for value in values:
                producer.send(name, value.encode() if isinstance(value, str) else value, **arguments)

    def write_minutes(self, name, minutes):
        """Writes each number with that many minutes after noon as its time, to one of three partitions."""
        with Producer(bootstrap_servers=self._servers) as producer:
            for minute in minutes:
                producer.send(name, b"%d" % minute, partition=minute % 3, timestamp_ms=NOON_MS + minute * 60_000)


@pytest.fixture(scope="module")
def servers():
    with LocalCluster(1, 1, combined=True, spare=False) as cluster:
        yield cluster.bootstrap_servers


@pytest.fixture(scope="module")
def topics(servers):
    with Admin(bootstrap_servers=servers) as admin:
        topics = Topics(admin, servers)
        topics.create("minutes", 3)
        topics.write_minutes("minutes", range(120))
        yield topics


@pytest.fixture(scope="module")
def console(servers, tmp_path_factory):
    folder = tmp_path_factory.mktemp("records")
    (folder / "console.toml").write_text('[[masks]]\ntopics = "masked"\nvalue = ["card"]\n')
    with running_console(folder, "--bootstrap-servers", servers, "--settings", "console.toml") as console:
        yield console


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def open_messages(browser, console, topics):
    with visit(browser, console.address) as page:
        home = page.url

        def open_messages(topic, query=""):
            page.goto(f"{home}topics/{topic}/messages{query}")
            return page

        yield open_messages


def values(page):
    return page.locator(".record .value")


def numbers(page):
    return list(map(int, values(page).all_inner_texts()))


def follow(page, name):
    with page.expect_navigation():
        page.get_by_role("link", name=name).first.click()


def search(page, **fields):
    for name, text in fields.items():
        page.locator(f"#search [name={name}]").fill(text)
    with page.expect_navigation():
        page.get_by_role("button", name="Search").click()


def press_live(page):
    page.get_by_role("button", name="Live", exact=True).click()
    expect(page.get_by_role("button", name="Live: on")).to_be_visible()


def copied(page, button):
    page.get_by_role("button", name=button).first.click()
    expect(page.get_by_role("button", name=button)).to_have_count(0)
    return page.evaluate("navigator.clipboard.readText()")


def test_pages_lead_in_both_directions_and_the_time_sorts_all_of_them(open_messages):
    page = open_messages("minutes")
    newest, middle, oldest = (list(range(first, end, -1)) for first, end in ((119, 69), (69, 19), (19, -1)))
    assert numbers(page) == newest
    expect(page.get_by_role("link", name="Newer")).to_have_count(0)
    for link, listed in (("Older", middle), ("Older", oldest), ("Newer", middle), ("Newer", newest)):
        follow(page, link)
        assert numbers(page) == listed
        assert page.get_by_role("link", name="Older").count() == (0 if listed == oldest else 2)
    follow(page, "Time (UTC)")
    assert numbers(page) == list(range(50))
    follow(page, "Newer")
    assert numbers(page) == list(range(50, 100))


def test_a_typed_or_picked_time_counts_and_is_in_utc(open_messages):
    page = open_messages("minutes")
    page.get_by_label("From (UTC)").fill("2026-01-31T12:30")
    search(page)
    assert numbers(page) == list(range(30, 80))
    page.get_by_label("Pick a time for “Before”").fill("2026-01-31T12:33")
    expect(page.get_by_label("Before (UTC)")).to_have_value("2026-01-31T12:33")
    page.get_by_label("Order").select_option("Newest first")
    search(page)
    assert numbers(page) == [32, 31, 30]
    search(page, at="noon")
    expect(page.get_by_role("alert")).to_contain_text("'noon' must be a time such as")
    expect(page.get_by_label("From (UTC)")).to_have_value("noon")


def test_matches_are_marked_and_escapes_are_characters(open_messages, topics):
    topics.create("people")
    for number in range(12):
        person = {"name": "Müller <b>", "city": "東京", "visits": number, "street": "Große Straße 7"}
        topics.write("people", json.dumps(person), key=b"person-%d" % number, headers=[("by", b"shop")])
    page = open_messages("people")
    expect(values(page).first).to_contain_text('{"name": "Müller <b>", "city": "東京"')
    search(page, text="STRASSE")
    record = page.locator(".record").first
    expect(record.locator(".value mark")).to_have_text("Straße")
    record.locator(".value").click()
    expect(record.locator(".json mark")).to_have_text("Straße")
    check_fits(page, "matches")
    assert copied(page, "Copy value") == json.dumps(person)
    page.get_by_role("button", name="Write a record").click()
    check_fits(page, "write")
    page.set_viewport_size({"width": 390, "height": 800})
    assert page.get_by_role("dialog").evaluate("dialog => dialog.scrollWidth <= dialog.clientWidth")


def test_binary_data_is_found_by_its_key_as_shown_and_not_by_its_digits(open_messages, topics):
    topics.create("binary")
    topics.write("binary", b"\xff\xde\xad", key=b"\x00\x01\xfe")
    topics.write("binary", "made", key=b"other")
    page = open_messages("binary")
    search(page, text="de")
    expect(values(page)).to_have_text(["made"])
    search(page, text="", key="00 01 fe")
    expect(values(page)).to_have_text(["ff de ad"])


def test_a_record_has_a_link_to_the_whole_of_its_value(open_messages, topics):
    topics.create("large")
    value = json.dumps({"lines": [f"line {number}" for number in range(3000)], "last": "the end"})
    topics.write("large", value, key=b"report")
    page = open_messages("large")
    values(page).click()
    expect(page.locator(".record")).not_to_contain_text("the end")
    assert copied(page, "Copy value") == value
    link = copied(page, "Copy link")
    search(page, text="the end")
    expect(values(page).locator("mark")).to_be_in_viewport()
    values(page).click()
    follow(page, "Show the whole value")
    assert page.url.startswith(f"{link}?")
    expect(page.locator(".json mark")).to_be_in_viewport()
    page.goto(link)
    expect(page.locator(".json")).to_contain_text("the end")
    check_fits(page, "record")
    with page.expect_download() as download:
        page.get_by_role("link", name="Download value").click()
    assert download.value.path().read_text() == value
    assert page.goto(f"{link[:-1]}1").status == 404


def test_masks_hold_on_the_page_of_a_record_and_in_its_files(open_messages, topics):
    topics.create("masked")
    topics.write("masked", '{"card": "secret", "city": "Rome"}')
    for path in ("", "/value", "/value.txt"):
        page = open_messages("masked")
        text = page.evaluate("async (address) => (await fetch(address)).text()", f"{page.url}/0/0{path}")
        assert "Rome" in text and "secret" not in text


def test_live_goes_on_where_the_list_ends_and_follows_the_search(open_messages, topics):
    topics.create("events")
    topics.write("events", "red 1")
    page = open_messages("events")
    topics.write("events", "blue 2")
    press_live(page)
    expect(values(page)).to_have_text(["blue 2", "red 1"])
    page.get_by_role("button", name="Live: on").click()
    topics.write("events", "red 3")
    press_live(page)
    expect(values(page)).to_have_text(["red 3", "blue 2", "red 1"])
    search(page, text="red")
    topics.write("events", "blue 4", "red 5")
    expect(values(page)).to_have_text(["red 5", "red 3", "red 1"])
    with page.expect_download() as download:
        page.get_by_role("link", name="JSON Lines").click()
    saved = [json.loads(line)["value"] for line in download.value.path().read_text().splitlines()]
    assert saved == ["red 1", "red 3", "red 5"]


def test_live_says_when_it_is_behind_and_its_list_joins_the_older_pages(open_messages, topics):
    topics.create("burst", 3)
    page = open_messages("burst")
    topics.write_minutes("burst", range(900))
    page.route("**/live?*", lambda route: route.abort())
    page.route("**/live?*", lambda route: route.continue_(), times=1)  # so that it stays behind
    page.get_by_role("button", name="Live", exact=True).click()
    expect(page.locator("#behind")).to_contain_text("behind by about 700 records")
    check_fits(page, "behind")
    page.unroute("**/live?*")
    expect(values(page).first).to_have_text("899")
    expect(page.locator("#behind")).to_be_hidden()
    assert numbers(page) == list(range(899, 399, -1))
    follow(page, "Older")
    assert numbers(page) == list(range(399, 349, -1))


def test_live_marks_what_was_deleted_before_it_could_read_it(open_messages, topics):
    topics.create("short")
    topics.write("short", "first")
    page = open_messages("short")
    topics.write("short", "lost", "lost", "kept")
    topics.admin.delete_records({TopicPartition("short", 0): 3})
    press_live(page)
    lines = page.locator("#records :is(.value, .gap)")
    expect(lines).to_contain_text(["kept", "2 offsets had been deleted", "first"])
    topics.admin.delete_topics(["short"])
    expect(page.locator("#live-error")).to_contain_text("Live waits")
    topics.create("short")
    topics.write("short", "again")
    expect(lines).to_contain_text(["again", "deleted and created again", "kept", "2 offsets", "first"])
    expect(page.locator("#live-error")).to_be_hidden()
    check_fits(page, "gaps")
