"""Dead letters in a real browser: all of them are shown and readable, and single ones can be ticked."""

import pytest
from harness.console_tab import console_tab, needs_chromium
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.operations.dead_letters import DeadLetters
from klamm.proto.dead_letter_headers import dead_letter_headers
from playwright.sync_api import expect

pytestmark = needs_chromium


@pytest.fixture(scope="module")
def settings():
    with LocalCluster(brokers=1, controllers=1) as cluster:
        yield {"bootstrap_servers": cluster.bootstrap_servers}


@pytest.fixture(scope="module")
def admin(settings):
    with Admin(**settings) as admin:
        yield admin


@pytest.fixture(scope="module")
def tab(settings, tmp_path_factory):
    folder = tmp_path_factory.mktemp("dead-letters")
    (folder / "parcel.avsc").write_text('{"type": "record", "name": "P", "fields": [{"name": "kg", "type": "int"}]}')
    (folder / "console.toml").write_text('[[schemas]]\ntopics = "parcels"\nvalue = "parcel.avsc"\n')
    with console_tab(folder, "--bootstrap-servers", settings["bootstrap_servers"], "--settings", "console.toml") as tab:
        yield tab


def fail(settings, group, topic, dead_letter_topic, values):
    """Writes jobs to an empty topic, and a dead letter for each."""
    with Producer(**settings) as producer:
        for offset, value in enumerate(values):
            headers = dead_letter_headers(
                [], topic=topic, partition=0, offset=offset, group_id=group, delivery_count=1, reason="it failed"
            )
            producer.send(topic, value).get()
            producer.send(dead_letter_topic, value, headers=headers).get()


def fail_in_service(admin, settings, group, topic, values):
    admin.create_topics([NewTopic(topic, 1), NewTopic(f"{topic}.dead", 1)])
    admin.alter_consumer_group_offsets(group, {TopicPartition(topic, 0): 0})
    fail(settings, group, topic, f"{topic}.dead", values)


def tick(page, *values):
    for value in values:
        page.locator(".tickable", has_text=value).get_by_role("checkbox").check()


def test_a_service_shows_the_dead_letters_of_all_its_topics(tab, admin, settings):
    fail_in_service(admin, settings, "billing", "orders", [b"an order"])
    fail_in_service(admin, settings, "billing", "refunds", [b"a refund"])
    page = tab.open("/groups/billing")
    expect(page.locator(".record .value")).to_have_text(["an order", "a refund"])
    tick(page, "a refund")
    page.get_by_role("button", name="Retry the ticked").last.click()
    page.get_by_role("button", name="Retry 1 dead letter").click()
    expect(page.locator("#notice")).to_contain_text("1 job to refunds")
    expect(page.locator(".record .value")).to_have_text(["an order", "a refund"])


def test_dead_letters_are_decoded_with_the_schema_of_their_job(tab, admin, settings):
    fail_in_service(admin, settings, "shipping", "parcels", [b"\x0e"])
    preview = "/dead-letters/retry/shipping?topic=parcels.dead"
    for path in ("/groups/shipping", "/topics/parcels.dead/messages", preview):
        expect(tab.open(path).locator(".record .value")).to_have_text('{"kg": 7}')


def test_ticked_dead_letters_are_retried_or_discarded_and_the_others_stay(tab, admin, settings):
    admin.ensure_queue("mails", partitions=1, delays=False)
    fail(settings, "mails", "mails", "dlq.mails", [b"to ann", b"to ben", b"to eva", b"to tom", b"to ida"])
    page = tab.open("/queues/mails")
    count = page.locator(".figures > div", has_text="Dead letters").locator("dd")
    expect(count).to_have_text("5")
    expect(page.get_by_role("button", name="Retry the ticked")).to_be_disabled()
    tick(page, "to ben", "to ida")
    page.get_by_role("button", name="Retry the ticked").click()
    expect(page.locator(".record .value")).to_have_text(["to ben", "to ida"])
    page.get_by_role("button", name="Retry 2 dead letters").click()
    expect(count).to_have_text("3")
    tick(page, "to eva")
    page.get_by_role("button", name="Discard the ticked").click()
    page.get_by_role("button", name="Discard 1 dead letter").click()
    expect(count).to_have_text("2")
    expect(page.locator(".record", has_text="discarded")).to_contain_text("to eva")
    expect(page.locator(".tickable input")).to_have_count(2)
    page.get_by_label("Tick all").check()
    expect(page.locator(".tickable input:checked")).to_have_count(2)

    assert DeadLetters(admin, settings, "mails").send_back(execute=True).jobs == 2
    assert admin.count_dead_letters("mails") == 0
    with Consumer("mails", auto_offset_reset="earliest", isolation_level="read_committed", **settings) as consumer:
        values = [next(consumer).value for _ in range(9)]
    assert values[5:] == [b"to ben", b"to ida", b"to ann", b"to tom"]
    expect(tab.open("/queues/mails").locator(".record", has_text="discarded")).to_contain_text("to eva")
