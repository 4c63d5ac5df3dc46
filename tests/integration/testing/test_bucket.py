"""The kit's bucket, and what the commands, the console and the metrics show of a tiered topic."""

import asyncio
import json
import re
import time
from pathlib import Path

import pytest
from harness.kit_monitoring import console_pages, metric
from harness.klamm_command import run_klamm
from klamm.client import Admin, PartitionTiers, TopicPartition
from klamm.testing import Kit

pytestmark = pytest.mark.klamm(bucket=True)

ORDERS = TopicPartition("orders", 0)
TIERED = {"remote.storage.enable": True, "local.retention.ms": 3_600_000}


def command(line: str) -> str:
    done = run_klamm(*line.split(), is_known=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def tiers() -> PartitionTiers:
    with Admin() as admin:
        return admin.describe_tiers([ORDERS])[ORDERS]


def texts(klamm: Kit) -> list[str | None]:
    return [record.text for record in klamm.topic("orders").records()]


@pytest.mark.klamm(brokers=1)
def test_records_are_read_from_the_bucket(klamm: Kit) -> None:
    klamm.topic("orders").seed(["old"])
    klamm.topic("orders").move_to_bucket()
    with klamm.bucket.slow(0.01) as slow:
        assert texts(klamm) == ["old"] and slow.hits
    assert tiers()[:3] == (0, 1, 1)


def test_commands_console_and_metrics_show_the_bucket(klamm: Kit) -> None:
    orders = klamm.topic("orders")
    orders.seed(["first", "second"])
    orders.seed(["aborted"], aborted=True)
    with klamm.bucket.lose_response() as lost:
        orders.move_to_bucket()
    orders.seed(["third"])
    assert lost.hits == 1 and texts(klamm) == ["first", "second", "third"]
    assert klamm.requests() == []

    found = tiers()
    assert found[:3] == (0, 4, 4) and found.bucket_bytes > 0
    with Admin() as admin:
        special = [admin.list_offsets({ORDERS: each})[ORDERS] for each in (-2, -4, -5, -6)]
    assert [each and each.offset for each in special] == [0, 4, 3, 4]
    assert json.loads(command("topics describe orders --json"))[0]["tiers"] == [{"partition": 0, **found._asdict()}]
    assert f"{found.bucket_bytes} B" in command("topics describe orders")
    assert klamm.bucket.url in command("status")
    pages = console_pages(klamm, "/brokers", "/topics/orders", "/topics/orders/messages.jsonl?start=oldest")
    brokers, topic, messages = asyncio.run(pages)
    assert klamm.bucket.url in brokers and f"{found.bucket_bytes} B" in topic and "second" in messages
    [size] = [each for each in metric(klamm, "kafka_server_brokertopicmetrics_remotelogsizebytes") if "orders" in each]
    assert size.endswith(f" {found.bucket_bytes}")


def test_metrics_count_the_objects_and_segments_that_cost_memory(klamm: Kit) -> None:
    def counts(name: str) -> list[int]:
        return [int(sample.split()[-1]) for sample in metric(klamm, name) if "orders" in sample]

    orders = klamm.topic("orders")
    too_large_to_merge = "x" * 70_000
    for uploads in (1, 2):
        orders.seed([too_large_to_merge])
        orders.move_to_bucket()
        assert counts("kafka_server_brokertopicmetrics_remotelogmetadatacount") == [uploads]
    segments_on_disk = counts("kafka_log_log_numlogsegments")
    assert min(segments_on_disk) == 1  # a replica that has dropped its uploaded records keeps only the empty segment


def test_faults_hold_for_every_broker_and_end_with_the_test(klamm: Kit) -> None:
    orders = klamm.topic("orders")
    orders.seed(["old"])
    orders.move_to_bucket()
    assert texts(klamm) == ["old"]
    with klamm.bucket.down():
        klamm.cluster.restart(leader := orders.leader())
        if orders.leader() != leader:
            orders.move_leader(to=leader)
        orders.seed(["new"])
        with pytest.raises(TimeoutError, match="bucket is down"):
            orders.records(timeout_s=1)
    with klamm.bucket.slow(0.7) as slow:
        assert texts(klamm) == ["old", "new"] and slow.hits
    damage = klamm.bucket.damage("orders")
    assert repr(damage) == 'klamm.bucket.damage("orders")'
    with pytest.raises(TimeoutError, match="checksum"):
        orders.records(timeout_s=1)
    klamm.wait_until(lambda: "bucket_damaged" in {each.kind for each in klamm.cluster.describe().reported.faults})
    klamm.heal()
    assert texts(klamm) == ["old", "new"]


def test_moved_time_ages_both_tiers_and_keeps_what_the_bucket_lacks(klamm: Kit) -> None:
    orders = klamm.topic("orders", settings=TIERED)
    orders.seed(["first"])
    klamm.time.advance(days=4)
    assert tiers()[:3] == (0, 1, 1)
    orders.seed(["second"])
    with klamm.bucket.down():
        klamm.time.advance(days=1)
        assert tiers()[:3] == (0, 1, 1)
    orders.seed(["third"])
    klamm.time.advance(minutes=1)
    assert tiers()[:2] == (0, 2) and texts(klamm) == ["first", "second", "third"]
    klamm.time.advance(days=3)
    assert tiers()[:3] == (1, 3, 3) and texts(klamm) == ["second", "third"]


def test_queues_lag_backups_and_trim_go_by_the_start_in_the_bucket(klamm: Kit, tmp_path: Path) -> None:
    orders, now_ms = klamm.topic("orders", settings=TIERED), int(1000 * time.time())
    queue = klamm.queue("packers", "orders")
    orders.seed(["a", "b", "c"], timestamp=now_ms - 2 * 3_600_000)
    orders.move_to_bucket()
    assert (queue.progress()[ORDERS].lag, queue.progress()[ORDERS].is_expiring) == (3, False)
    klamm.topic("orders", settings={"retention.ms": 3 * 3_600_000, "klamm.keeps.jobs": False})
    assert queue.progress()[ORDERS].is_expiring
    with Admin() as admin:
        admin.alter_consumer_group_offsets("billing", {ORDERS: 1})
    assert re.findall(r'"lag": (\d+)', command("groups describe billing --json"))[-1] == "2"
    command("verify orders")
    command("topics trim orders --offset 1 --yes")
    assert tiers()[:3] == (1, 3, 3)
    command(f"backup {tmp_path}/backup")
    command("topics delete orders --yes")
    command(f"restore {tmp_path}/backup")
    assert [(each.offset, each.text) for each in orders.records()] == [(1, "b"), (2, "c")]
    orders.move_to_bucket()
    assert texts(klamm) == ["b", "c"]


def test_a_restored_cluster_has_the_records_and_serves_the_next_test(klamm: Kit) -> None:
    orders = klamm.topic("orders")
    orders.seed(["old"])
    orders.move_to_bucket()
    orders.seed(["new"])
    klamm.restore_from_bucket()
    assert texts(klamm) == ["old", "new"]
    klamm.wait_until(lambda: re.search(r"restore point is \d+ s old", command("status --wait")))
    for _ in range(3):  # whichever broker it asks first
        assert re.search(r"restore point is \d+ s old", *asyncio.run(console_pages(klamm, "/brokers")))
    with klamm.bucket.down():
        orders.seed(["lost"])
        klamm.restore_from_bucket(back_up=False)
    assert texts(klamm) == ["old", "new"]
    klamm.reset()
    assert texts(klamm) == []
