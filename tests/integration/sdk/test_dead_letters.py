"""The command and the console with the dead letters of a service, which can write whatever it likes into them."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from harness.kit_monitoring import console_pages
from harness.samples import run_shell
from klamm.client import Admin, Consumer, Producer, TopicPartition
from klamm.proto.dead_letter_headers import MESSAGE, dead_letter_headers
from klamm.testing import Kit

SEND_BACK = "klamm queues send-back billing --topic orders.dead"


@pytest.fixture(autouse=True)
def topics(klamm: Kit) -> None:
    klamm.topic("orders", partitions=1).seed(["tea", "milk"])
    klamm.topic("orders.dead", partitions=1)
    with Admin() as admin:
        admin.alter_consumer_group_offsets("billing", {TopicPartition("orders", 0): 2})


def headers_for(offset: int) -> list[tuple[str, bytes | None]]:
    return dead_letter_headers(
        [], topic="orders", partition=0, offset=offset, group_id="billing", delivery_count=1, reason="no price"
    )


def write_dead_letters(*dead_letters: tuple[int, bytes | None]) -> None:
    with Producer() as producer:
        for offset, value in dead_letters:
            producer.send("orders.dead", value, headers=headers_for(offset))


def orders(klamm: Kit, count: int) -> list[bytes | None]:
    return [record.value for record in klamm.topic("orders").wait_for(count=count)]


def test_sending_stops_at_a_forged_dead_letter_and_always_names_its_targets(klamm: Kit, tmp_path: Path) -> None:
    write_dead_letters((1, b"milk"), (1, b"gold"), (0, b"tea"))
    assert "2 jobs to orders" in run_shell(SEND_BACK, tmp_path)
    assert "1 job to orders" in run_shell(f"{SEND_BACK} --execute", tmp_path, exit_code=1)
    assert "1 job to orders" in run_shell(f"{SEND_BACK} --execute --skip-lost", tmp_path)
    assert orders(klamm, 4) == [b"tea", b"milk", b"milk", b"tea"]


def test_a_dead_letter_whose_original_has_expired_is_sent_only_if_it_is_trusted(klamm: Kit, tmp_path: Path) -> None:
    write_dead_letters((0, b"tea"))
    with Admin() as admin:
        admin.delete_records({("orders", 0): 1})
    assert "--trust-copies" in run_shell(f"{SEND_BACK} --execute", tmp_path, exit_code=1)
    run_shell(f"{SEND_BACK} --execute --trust-copies", tmp_path)
    assert orders(klamm, 2) == [b"milk", b"tea"]


def test_a_skipped_dead_letter_is_not_sent_back(klamm: Kit, tmp_path: Path) -> None:
    def listed() -> list[int]:
        output = run_shell("klamm queues dead-letters billing --topic orders.dead --json", tmp_path)
        return [dead_letter["record"]["offset"] for dead_letter in json.loads(output)]

    write_dead_letters((1, b"gold"), (0, b"tea"))
    run_shell(f"{SEND_BACK} --execute --skip-lost", tmp_path)
    assert listed() == [0]
    paths = [f"/dead-letters/{action}/billing?topic=orders.dead" for action in ("discard", "retry")]
    discard, retry, group = asyncio.run(console_pages(klamm, *paths, "/groups/billing?dead_letters=orders.dead"))
    assert "Discard 1 dead letter" in discard and "orders-0 at 1" in discard
    assert "Send the copies unchecked" in retry
    assert group.count("<i>retried</i>") == group.count("<i>skipped</i>") == 1

    write_dead_letters((1, b"milk"))
    assert "1 job to orders" in run_shell(f"{SEND_BACK} --execute --limit 1", tmp_path)
    assert listed() == [0]
    run_shell(f"{SEND_BACK} --execute --trust-copies", tmp_path)
    assert listed() == []
    assert orders(klamm, 5) == [b"tea", b"milk", b"tea", b"milk", b"gold"]


def test_the_group_of_sent_dead_letters_says_what_it_belongs_to(klamm: Kit, tmp_path: Path) -> None:
    group = "klamm-sent-back.billing"
    with Admin() as admin:
        admin.alter_consumer_group_offsets(group, {TopicPartition("orders.dead", 0): 0})
    listing, page = asyncio.run(console_pages(klamm, "/groups", f"/groups/{group}"))
    assert "part of billing" in listing and "offered again" in page
    assert "part of" in run_shell("klamm groups list", tmp_path)
    assert "offered again" in " ".join(run_shell(f"klamm groups delete {group} --yes", tmp_path).split())


@pytest.mark.parametrize("kind", ["group", "queue"])
def test_nothing_is_sent_back_to_other_readers_unless_the_user_insists(klamm: Kit, tmp_path: Path, kind: str) -> None:
    write_dead_letters((0, b"tea"))
    with Admin() as admin:
        alter_offsets = admin.alter_share_group_offsets if kind == "queue" else admin.alter_consumer_group_offsets
        alter_offsets("shipping", {TopicPartition("orders", 0): 2})
    assert json.loads(run_shell(f"{SEND_BACK} --json", tmp_path))["other_groups"] == ["shipping"]
    refusal = " ".join(run_shell(f"{SEND_BACK} --execute", tmp_path, exit_code=1).split())
    assert "shipping" in refusal
    assert "handler on the topic orders.dead" in refusal
    assert orders(klamm, 2) == [b"tea", b"milk"]
    run_shell(f"{SEND_BACK} --execute --force", tmp_path)
    assert orders(klamm, 3) == [b"tea", b"milk", b"tea"]


def test_readers_of_a_topic_that_gets_no_job_do_not_matter(klamm: Kit, tmp_path: Path) -> None:
    klamm.topic("refunds", partitions=1)
    write_dead_letters((0, b"tea"))
    with Admin() as admin:
        for group in ("billing", "shipping"):
            admin.alter_consumer_group_offsets(group, {TopicPartition("refunds", 0): 0})
    run_shell(f"{SEND_BACK} --execute", tmp_path)
    assert orders(klamm, 3) == [b"tea", b"milk", b"tea"]


@pytest.mark.hole("56-aborted-original")
def test_neither_an_aborted_record_nor_the_next_one_is_sent_back(tmp_path: Path) -> None:
    with Producer(transactional_id="shop") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        aborted = producer.send("orders", b"gold").get().offset
        producer.abort_transaction()
        with producer.transaction():
            committed = producer.send("orders", b"gold").get().offset
    write_dead_letters(
        (aborted, b"gold"), (aborted, None), (committed + 1, None), (committed + 100, b"gold"), (0, None)
    )
    result = json.loads(run_shell(f"{SEND_BACK} --json", tmp_path))
    assert result["topics"] == {"orders": 1}
    assert len(result["lost"]) == 4


def test_the_page_of_the_group_leads_to_its_committed_dead_letters(klamm: Kit) -> None:
    write_dead_letters((0, b"tea"))
    with Producer(transactional_id="billing-1") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("orders.dead", b"milk", headers=headers_for(1)).get()
        producer.abort_transaction()
    retry = "/dead-letters/retry/billing?topic=orders.dead"
    paths = ("/groups/billing", retry, "/groups/billing?dead_letters=a b")
    group, preview, mistyped = asyncio.run(console_pages(klamm, *paths))
    assert "orders-0 at 0" in group and "orders-0 at 1" not in group
    assert retry in group
    assert "1 job to orders" in preview
    assert 'role="alert"' in mistyped and "Reset offsets" in mistyped


def test_the_dead_letter_of_a_service_has_no_login(klamm: Kit) -> None:
    def handle(order: Any) -> None:
        if order.value == b"tea":
            raise OSError("https://ann:secret@prices.example.org is down")
        consumer.wakeup()

    with Consumer("orders", group_id="prices", auto_offset_reset="earliest") as consumer, Producer() as producer:
        consumer.run(handle, producer, dead_letter_topic="orders.dead", attempts=1)
    [dead_letter] = klamm.topic("orders.dead").wait_for(count=1)
    assert dead_letter.headers[MESSAGE] == b"OSError: https://***@prices.example.org is down"
