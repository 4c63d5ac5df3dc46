"""A form does what is on the screen, even in a stale tab. It needs Chromium."""

from datetime import UTC, datetime

import pytest
from harness.console_tab import console_tab, needs_chromium
from harness.waiting import wait_for
from klamm.client import Admin, ConfigResource, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from playwright.sync_api import expect

pytestmark = needs_chromium

NOON_MS = int(datetime(2026, 1, 31, 12, tzinfo=UTC).timestamp() * 1000)
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(brokers=2, controllers=1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def admin(cluster):
    """The topics `orders` and `orders-0` have one record for each hour from 10 to 14 o'clock."""
    servers = cluster.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        for topic in ("orders", "orders-0"):
            admin.create_topics([NewTopic(topic, 1)])
            for hours in range(-2, 3):
                producer.send(topic, b"record", timestamp_ms=NOON_MS + hours * HOUR_MS).get()
        yield admin


@pytest.fixture(scope="module")
def tab(cluster, tmp_path_factory):
    with console_tab(tmp_path_factory.mktemp("changes"), "--bootstrap-servers", cluster.bootstrap_servers) as tab:
        yield tab


def open_reset(tab, admin, group):
    admin.alter_consumer_group_offsets(group, {TopicPartition("orders", 0): 5, TopicPartition("orders-0", 0): 5})
    page = tab.open(f"/groups/{group}")
    page.get_by_role("button", name="Reset offsets…").click()
    return page


def reset(page, admin, group):
    page.get_by_role("button", name="Show what would change").click()
    page.get_by_role("button", name="Set the new offsets").click()
    expect(page.locator("#notice")).to_contain_text("continues from the new offsets")
    return {name.topic: commit.offset for name, commit in admin.list_consumer_group_offsets(group).items()}


@pytest.mark.parametrize(("typed", "chosen", "offset"), [("2026-01-31 12:00", "time", 2), ("3", "offset", 3)])
def test_a_reset_goes_to_what_was_typed(tab, admin, typed, chosen, offset):
    page = open_reset(tab, admin, "typed")
    page.get_by_label("Offset, or time in UTC").press_sequentially(typed)
    expect(page.locator("select[name=to]")).to_have_value(chosen)
    assert reset(page, admin, "typed") == {"orders": offset, "orders-0": offset}


def test_choosing_the_start_clears_a_typed_time(tab, admin):
    page = open_reset(tab, admin, "cleared")
    page.get_by_label("Offset, or time in UTC").fill("-1h")
    page.locator("select[name=to]").select_option("start")
    expect(page.get_by_label("Offset, or time in UTC")).to_be_empty()


def test_a_reset_of_one_topic_leaves_the_others_alone(tab, admin):
    page = open_reset(tab, admin, "single")
    page.locator("select[name=topic]").select_option("orders-0")
    assert reset(page, admin, "single") == {"orders": 5, "orders-0": 0}


def test_a_stale_tab_does_not_create_a_deleted_group(tab, admin):
    page = open_reset(tab, admin, "stale")
    page.get_by_role("button", name="Show what would change").click()
    confirm = page.get_by_role("button", name="Set the new offsets")
    expect(confirm).to_be_visible()
    admin.delete_consumer_groups(["stale"])
    confirm.click()
    expect(page.locator("#notice")).to_contain_text("Nothing was changed: the group stale was deleted")
    assert not admin.list_consumer_group_offsets("stale")


def test_a_stale_tab_does_not_create_a_deleted_topic(tab, admin):
    def is_known(broker_id):
        return any(topic.name == "stale" for topic in admin.describe_topics(broker_id=broker_id))

    admin.create_topics([NewTopic("stale", 1)])
    wait_for(lambda: is_known(1) and is_known(2))
    page = tab.open("/topics/stale/messages")
    page.get_by_text("Write a record").first.click()
    admin.delete_topics(["stale"])
    wait_for(lambda: not is_known(1) and not is_known(2))
    page.get_by_role("button", name="Write", exact=True).click()
    expect(page.locator("#notice")).to_contain_text("Nothing was changed")
    assert "stale" not in admin.list_topics()


def test_a_change_for_all_brokers_is_refused_while_one_has_its_own_value(tab, admin):
    key = "message.max.bytes"

    def entry(broker):
        resource = ConfigResource("broker", broker, {key: None})
        return admin.describe_configs([resource])[resource][0]

    def set_for_all():
        page = tab.open(f"/brokers/1?name={key}")
        page.get_by_label(key, exact=True).fill("3MB")
        page.get_by_label(key, exact=True).press("Enter")
        return page.locator("#notice")

    admin.alter_configs([ConfigResource("broker", "2", {key: "2000000"})])
    wait_for(lambda: entry("2").source == "BROKER")
    expect(set_for_all()).to_contain_text("Nothing was changed: broker 2 has its own value (2 MB)")
    assert entry("1").source == "DEFAULT"
    page = tab.open(f"/brokers/2?name={key}")
    page.get_by_role("button", name="Reset").click()
    expect(page.locator("#notice")).to_have_text(f"{key} was changed.")
    wait_for(lambda: entry("2").source == "DEFAULT")
    expect(set_for_all()).to_have_text(f"{key} was changed for all brokers.")
    wait_for(lambda: entry("1").value == entry("2").value == "3000000")

    page = tab.open(f"/brokers/1?name={key}")
    page.get_by_label("all brokers").first.uncheck()
    page.get_by_role("button", name="Reset").click()
    expect(page.locator("#notice")).to_contain_text("Nothing was changed: broker 1 has no value of its own")
