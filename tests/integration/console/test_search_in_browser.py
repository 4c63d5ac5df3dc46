"""The console's search and its saved files in a real browser. It needs Chromium."""

import csv
import json
import re
import shutil
import subprocess

import pytest
from harness.klamm_command import KLAMM, run_klamm
from harness.waiting import WAIT_MS
from klamm.client import Admin, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from playwright.sync_api import expect, sync_playwright

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
NOON_MS = 1_769_860_800_000  # 2026-01-31T12:00Z
PEOPLE = [
    (b"ann", json.dumps({"name": "Müller", "city": "東京", "card": "4111"}).encode()),
    (b"bob", b'{"amount": 90071992547409.93}'),
    (b"eve", b"\xff\x01" + "Müller".encode()),
    (b"ann", None),
    (b"=A1", b"-1.5"),
]

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")


@pytest.fixture(scope="module")
def servers():
    with LocalCluster(1, 1, combined=True, spare=False) as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
            counts = {"minutes": 3, "people": 1, "masked": 1, "large": 1}
            for name, count in counts.items():
                admin.create_topics([NewTopic(name, count, 1, topic_configs={"retention.ms": "-1"})])
            for minute in [*range(180), 61]:  # the last one is late
                producer.send("minutes", b"%d" % minute, partition=minute % 3, timestamp_ms=NOON_MS + minute * 60_000)
            for topic in ("people", "masked"):
                for key, value in PEOPLE:
                    producer.send(topic, value, key, headers=[("by", b"test")])
            for value in (b"old needle", *[b"x" * 900_000] * 125, b"new needle"):
                producer.send("large", value)
        yield servers


@pytest.fixture(scope="module")
def open_messages(servers, tmp_path_factory):
    folder = tmp_path_factory.mktemp("search")
    (folder / "console.toml").write_text('[[masks]]\ntopics = "masked"\nvalue = ["card"]\n')
    command = [KLAMM, "console", "--port", "0", "--bootstrap-servers", servers, "--settings", "console.toml"]
    expect.set_options(timeout=WAIT_MS)
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        try:
            with sync_playwright() as playwright:
                page = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"]).new_page()
                page.set_default_timeout(WAIT_MS)
                page.goto(re.search(r"http://\S+", process.stdout.readline())[0])
                root = page.url.rstrip("/")

                def open_messages(topic):
                    page.goto(f"{root}/topics/{topic}/messages")
                    return page

                yield open_messages
        finally:
            process.terminate()


def search(page, start="newest", **fields):
    """Fills in the form, and returns the values that are then listed."""
    for name in ("text", "key", "filter", "at", "before", "offset"):
        page.locator(f"#search [name={name}]").fill(fields.get(name, ""))
    page.locator("#search [name=start]").select_option(start)
    with page.expect_navigation():
        page.get_by_role("button", name="Search").click()
    return page.locator(".record .value").all_inner_texts()


def save(page, link):
    """Returns the name and the lines of a file."""
    with page.expect_download() as download:
        page.get_by_role("link", name=link, exact=True).click()
    return download.value.suggested_filename, download.value.path().read_text().splitlines()


def test_partitions_are_merged_and_the_page_says_that_there_are_more(open_messages):
    page = open_messages("minutes")
    assert search(page, "oldest") == [str(minute) for minute in range(50)]
    expect(page.locator("#found")).to_contain_text("50 found in 50 records, and there are more")
    for direction in ("Newer", "Older"):
        with page.expect_navigation():
            page.get_by_role("link", name=direction).first.click()
    expect(page.locator("#found")).to_contain_text("and there are more")
    page.get_by_label("Per page").select_option("500")
    search(page, "oldest")
    expect(page.locator("#found")).to_contain_text("181 found in 181 records.")
    page.get_by_label("Per page").select_option("50")
    assert search(page, "oldest", at="2026-01-31T14:00") == [str(minute) for minute in range(120, 170)]


def test_a_range_of_time_has_its_late_record(open_messages):
    page = open_messages("minutes")
    assert search(page, "oldest", at="2026-01-31T14:00+01:00", before="2026-01-31T13:03") == ["60", "61", "61", "62"]
    assert search(page, "oldest", at=str(NOON_MS // 1000 + 178 * 60)) == ["178", "179"]


def test_the_search_finds_what_is_there_or_says_that_it_did_not_look(open_messages):
    page = open_messages("people")
    assert len(search(page, text="MÜLLER")) == 2
    readable = '{"name": "Müller", "city": "東京", "card": "4111"}'  # the record has these letters as escapes
    assert search(page, "oldest", key="ann") == [readable, "deleted (tombstone)"]
    assert len(search(page, filter="city = '東京'")) == 1
    expect(page.locator("#unsearched")).to_contain_text("1 record could not be searched")
    assert search(page, filter="amount = 90071992547409.93") == [PEOPLE[1][1].decode()]
    assert search(page, filter="amount = 90071992547409.94") == []


def test_a_limit_keeps_the_newest_match_and_is_named_in_the_file(open_messages, servers):
    page = open_messages("large")
    assert search(page, text="needle") == ["new needle"]
    expect(page.locator("#found")).to_contain_text("older records were not read")
    _, lines = save(page, "JSON Lines")
    assert json.loads(lines[0])["value"] == "new needle"
    assert json.loads(lines[1])["incomplete"].startswith("the search stopped after")

    with Admin(bootstrap_servers=servers) as admin:
        admin.delete_records({TopicPartition("large", 0): 126})
    assert search(page, "oldest", offset="5") == []
    expect(page.get_by_role("alert")).to_contain_text("before offset 126 were deleted")


def test_saved_files_are_what_they_say(open_messages, servers):
    page = open_messages("people")
    printed = run_klamm("consume", "people", "-o", ":end", "--json", "--bootstrap-servers", servers, is_known=True)
    assert save(page, "JSON Lines") == ("people.jsonl", printed.stdout.splitlines())
    rows = list(csv.DictReader(save(page, "CSV")[1]))
    assert [row["deleted"] for row in rows] == ["false", "false", "false", "true", "false"]
    assert (rows[4]["key"], rows[4]["value"], rows[4]["headers"]) == ("'=A1", "-1.5", '[["by", "test"]]')


def test_masks_hold_in_searches_and_files(open_messages):
    page = open_messages("masked")
    for link in ("JSON Lines", "CSV"):
        text = "\n".join(save(page, link)[1])
        assert "東京" in text and "90071992547409.93" in text and not re.search(r"\b4111\b|base64", text)
    assert search(page, text="4111") == search(page, filter="card ~ 41") == []
    assert len(search(page, text="müller")) == 1
