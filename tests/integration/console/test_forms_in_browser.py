"""The console's forms, lags and live views in a real browser. It needs Chromium."""

import re
import shutil
import subprocess

import pytest
from harness.free_ports import free_range
from harness.klamm_command import KLAMM
from harness.waiting import WAIT_MS, wait_for
from klamm.client import Admin, ConfigResource, Consumer, NewPartitions, NewTopic, Producer, TopicPartition
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster
from klamm.operations.retention import held_back
from klamm.proto.dead_letter_headers import dead_letter_headers
from playwright.sync_api import expect, sync_playwright

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    first = free_range(12)
    plan = ClusterPlan(
        first_broker_port=first,
        first_controller_port=first + 3,
        first_kafka_port=first + 6,
        first_http_port=first + 9,
        combined=True,
    )
    cluster = StandingCluster.create(tmp_path_factory.mktemp("forms") / ".klamm", plan)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.processes.kill_all()


@pytest.fixture(scope="module")
def address(cluster):
    command = [KLAMM, "console", "--port", "0"]
    with subprocess.Popen(command, cwd=cluster.layout.folder.parent, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield re.search(r"http://\S+", process.stdout.readline())[0]
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def admin(cluster):
    with Admin(bootstrap_servers=cluster.layout.bootstrap_servers) as admin:
        yield admin


@pytest.fixture(scope="module")
def producer(cluster):
    with Producer(bootstrap_servers=cluster.layout.bootstrap_servers) as producer:
        yield producer


@pytest.fixture(scope="module")
def browser():
    expect.set_options(timeout=WAIT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield browser
        browser.close()


@pytest.fixture
def open_page(browser, address):
    """Opens a page by a link with the token. The test fails if a script does."""
    errors = []
    site, token = address.split("/?")
    with browser.new_context(viewport={"width": 1366, "height": 768}) as context:
        context.set_default_timeout(WAIT_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))

        def open_page(path):
            page.goto(f"{site}{path}{'&' if '?' in path else '?'}{token}")
            return page

        yield open_page
    assert not errors


def fill(producer, topic, count, **arguments):
    for sent in [producer.send(topic, b"record", **arguments) for _ in range(count)]:
        sent.get()


def test_a_partition_without_a_commit_has_a_lag_and_is_reset(open_page, admin, producer):
    admin.create_topics([NewTopic("stuck", 2)])
    fill(producer, "stuck", 10, partition=0)
    fill(producer, "stuck", 250, partition=1)
    admin.alter_consumer_group_offsets("billing", {TopicPartition("stuck", 0): 4})
    admin.delete_records({TopicPartition("stuck", 0): 10})
    expect(open_page("/topics/stuck").get_by_role("row", name="billing 250")).to_be_visible()
    page = open_page("/groups?name=billing")
    expect(page.get_by_role("searchbox")).to_have_value("billing")  # the link has kept its query
    expect(page.get_by_role("cell", name="250")).to_be_visible()
    page.get_by_role("link", name="billing").click()
    expect(page.locator(".figures .lag")).to_have_text("250")
    expect(page.get_by_text("not part of the lag: 6 records")).to_be_visible()
    page.get_by_role("button", name="Reset offsets…").click()
    page.locator("select[name=to]").select_option("end")
    page.get_by_role("button", name="Show what would change").click()
    page.get_by_role("button", name="Set the new offsets").click()
    expect(page.locator(".figures .lag")).to_have_text("0")
    assert admin.list_consumer_group_offsets("billing")[TopicPartition("stuck", 1)].offset == 250


def test_a_shorter_retention_needs_a_unit_and_a_confirmation(open_page, admin, producer):
    admin.create_topics([NewTopic("clicks", 1, topic_configs={"retention.ms": "-1"})])
    fill(producer, "clicks", 3, timestamp_ms=1_700_000_000_000)
    fill(producer, "clicks", 2)
    page = open_page("/topics/clicks")
    field = page.get_by_label("retention.ms", exact=True)
    field.fill("30")
    field.press("Enter")
    expect(page.locator("#notice")).to_contain_text("Nothing was changed: retention.ms needs a unit")
    expect(page.locator("#notice")).to_be_in_viewport()
    field.fill("30 days")
    field.press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("up to 3 of its 5 records")
    page.get_by_role("link", name="Cancel").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    field.press("Enter")  # it would not ask again if the retention had been set
    page.get_by_role("button", name="Shorten the retention").click()
    expect(page.locator("#notice")).to_have_text("retention.ms is now 30 days.")


def test_a_retention_that_other_brokers_hold_back_is_shown_and_reset(open_page, admin):
    broker = ConfigResource("broker", "1", {"log.retention.ms": "3600000"})
    admin.alter_configs([broker])
    wait_for(lambda: held_back(admin.describe_configs([broker])[broker][0]))
    page = open_page("/brokers/1?name=log.retention.ms")
    expect(page.get_by_label("log.retention.ms", exact=True)).to_have_value("1 hour")
    expect(page.get_by_text("held back")).to_contain_text("In force: no limit")
    page.get_by_role("button", name="Reset").click()
    expect(page.locator("#notice")).to_have_text("log.retention.ms was changed.")
    wait_for(lambda: not held_back(admin.describe_configs([broker])[broker][0]))


def test_a_record_is_written_once_and_as_it_was_typed(open_page, admin, cluster):
    admin.create_topics([NewTopic("notes", 1)])
    page = open_page("/topics/notes/messages")
    form = page.get_by_role("dialog")
    page.get_by_role("button", name="Write a record").click()
    form.locator("[name=value]").fill("two\nlines")
    form.get_by_label("Headers").fill("by")
    form.get_by_role("button", name="Write").click()
    expect(page.locator("#notice")).to_contain_text("name=text")
    expect(form.locator("[name=value]")).to_have_value("two\nlines")
    form.get_by_label("Headers").fill("by=Zoë\nby=a=b")
    form.get_by_role("button", name="Write").dblclick()
    expect(page.locator("#notice")).to_contain_text("at offset 0")
    page.get_by_role("button", name="Write a record").click()
    form.locator("[name=key]").fill("ann")
    form.get_by_label("Tombstone").check()
    form.get_by_role("button", name="Write").click()
    expect(page.locator("#notice")).to_contain_text("at offset 1")
    with Consumer("notes", bootstrap_servers=cluster.layout.bootstrap_servers, auto_offset_reset="earliest") as reader:
        first = next(reader)
        second = next(reader)
    assert (first.value, list(first.headers)) == (b"two\nlines", [("by", "Zoë".encode()), ("by", b"a=b")])
    assert (second.key, second.value) == (b"ann", None)


def test_live_records_continue_after_a_broken_connection_and_in_added_partitions(open_page, admin, producer, cluster):
    admin.create_topics([NewTopic("events", 1)])
    page = open_page("/topics/events/messages")
    page.get_by_role("button", name="Live").click()
    expect(page.get_by_role("button", name="Live: on")).to_be_visible()
    producer.send("events", b"before").get()
    values = page.locator(".record .value")
    expect(values).to_have_text(["before"])
    page.route("**/live?*", lambda route: route.fulfill(status=502))
    expect(page.get_by_role("button", name="Live: reconnecting")).to_be_visible()
    producer.send("events", b"during").get()
    page.unroute("**/live?*")
    expect(values).to_have_text(["during", "before"])
    admin.create_partitions({"events": NewPartitions(2)})
    with Producer(bootstrap_servers=cluster.layout.bootstrap_servers) as later:
        later.send("events", b"added", partition=1).get()
    expect(values).to_have_text(["added", "during", "before"])


def test_live_records_that_a_filter_cannot_search_are_counted(open_page, admin, producer):
    admin.create_topics([NewTopic("mixed", 1)])
    page = open_page("/topics/mixed/messages")
    page.locator("[name=filter]").fill("total > 1")
    page.get_by_role("button", name="Live").click()
    expect(page.get_by_role("button", name="Live: on")).to_be_visible()
    notice = page.locator("#live-unsearched")
    expect(notice).to_be_hidden()
    for value in (b"not JSON", b'{"total": 1}', b'{"total": 2}'):
        producer.send("mixed", value).get()
    expect(page.locator(".record")).to_have_count(1)
    expect(notice).to_be_visible()
    expect(notice).to_contain_text("1 new record could not be searched")


def test_dead_letters_reach_other_groups_only_if_the_box_is_ticked(open_page, admin, producer):
    admin.create_topics([NewTopic("parcels", 1), NewTopic("parcels.dead", 1)])
    parcels = TopicPartition("parcels", 0)
    fill(producer, "parcels", 1)
    for group in ("shipping", "audit"):
        admin.alter_consumer_group_offsets(group, {parcels: 1})
    headers = dead_letter_headers(
        [], topic="parcels", partition=0, offset=0, group_id="shipping", delivery_count=1, reason="no address"
    )
    fill(producer, "parcels.dead", 1, headers=headers)
    page = open_page("/dead-letters/retry/shipping?topic=parcels.dead")
    expect(page.locator("p.notice.bad")).to_contain_text("audit")
    box = page.get_by_label("Send them to the other groups, too")
    assert box.evaluate("box => box.validity.valueMissing")
    box.evaluate("box => { box.required = false; }")  # as if the other group had appeared after the preview
    page.get_by_role("button", name="Retry 1 dead letter").click()
    expect(page.locator("#notice")).to_contain_text("Nothing was changed")
    assert admin.list_offsets({parcels: -1})[parcels].offset == 1
    box.check()
    page.get_by_role("button", name="Retry 1 dead letter").click()
    expect(page.locator("#notice")).to_contain_text("Sent back 1 job to parcels")


def test_the_demo_goes_on_after_its_topic_was_deleted(open_page, admin):
    def consumed():
        counts = re.search(r"(\d+) consumed", page.locator("#load").inner_text())
        return int(counts[1]) if counts else 0

    admin.create_topics([NewTopic("console-demo", 1)])  # as a client does that uses the name of a deleted topic
    page = open_page("/")
    page.get_by_role("button", name="Start a producer and a consumer").click()
    wait_for(consumed)
    admin.delete_topics(["console-demo"])
    wait_for(lambda: "console-demo" in admin.list_topics())
    before = consumed()
    wait_for(lambda: consumed() > before + 20)
    page.get_by_role("button", name="Stop the producer and the consumer").click()
    expect(page.locator("#notice")).to_contain_text("have stopped")


def test_the_banner_of_the_live_page_moves_no_button(open_page):
    page = open_page("/")
    button = page.get_by_role("button", name="Kill Node 1")
    place = button.bounding_box()
    page.evaluate("window.stop()")
    expect(page.locator("#problem")).to_be_in_viewport()
    assert button.bounding_box() == place
