"""The kit's topics and groups, on the cluster that the fixture `klamm` shares."""

import asyncio
import os
import threading
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest
from harness.waiting import WAIT_MS
from klamm.client import Admin, Consumer, KafkaError, OffsetAndMetadata, Producer, TopicPartition
from klamm.testing import Kit, WaitTimeoutError


def consumer_of(*topics: str, group: str = "billing", **arguments: object) -> Consumer:
    """It finds the cluster through the environment."""
    defaults = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "isolation_level": "read_committed"}
    return Consumer(*topics, group_id=group, consumer_timeout_ms=WAIT_MS, **{**defaults, **arguments})


@pytest.mark.job("main-paths")
def test_what_is_seeded_is_read(klamm: Kit) -> None:
    assert os.environ["KAFKA_BOOTSTRAP_SERVERS"] == klamm.bootstrap_servers
    orders = klamm.topic("orders", partitions=3)
    then = datetime.now(UTC).replace(microsecond=0) - timedelta(hours=1)
    seeded = orders.seed([{"id": 1}, "two", b"\xff"], headers={"source": "web"}, timestamp=then)
    seeded += orders.seed([None], key=7, partition=2)
    orders.seed(["never"], aborted=True)
    assert orders.records() == seeded
    assert [record.value for record in seeded] == [b'{"id": 1}', b"two", b"\xff", None]
    assert (seeded[0].headers, seeded[0].timestamp) == ({"source": b"web"}, then.timestamp() * 1000)
    assert b"never" in [record.value for record in orders.records(isolation_level="read_uncommitted")]
    assert orders.wait_for(where=lambda record: record.key == b"7") == seeded[3:]
    with pytest.raises(WaitTimeoutError, match=r"5 records in topic 'orders'\nLast seen: 4 in the topic; the last: "):
        orders.wait_for(5, timeout_s=0)


def test_mistakes_are_named(klamm: Kit) -> None:
    small = klamm.topic("small", 2, settings={"max.message.bytes": 100})
    with pytest.raises(ValueError, match="no partition 2, only 0 to 1"):
        small.seed(["x"], partition=2)
    with pytest.raises(KafkaError, match=r"max\.message\.bytes is 100"):
        small.seed(["x" * 200])
    with pytest.raises(ValueError, match="exists with partitions=2"):
        klamm.topic("small", 1)
    with pytest.raises(KafkaError, match=r"retention\.ms"):
        klamm.topic("other", settings={"retention.mss": 1})


def test_a_transaction_is_read_as_soon_as_its_commit_returns(klamm: Kit) -> None:
    orders = klamm.topic("orders")
    with Producer(transactional_id="shop") as producer:
        producer.init_transactions()
        for count in range(5):
            producer.begin_transaction()
            producer.send("orders", b"x").get()
            with pytest.raises(WaitTimeoutError, match="an open transaction hides orders-0"):
                orders.wait_for(count + 1, timeout_s=0)
            producer.commit_transaction()
            assert len(orders.records()) == count + 1


def test_a_group_is_caught_up_when_only_markers_and_aborted_records_are_left(klamm: Kit) -> None:
    orders, billing = klamm.topic("orders", 2), klamm.group("billing")
    orders.seed(["a", "b"], partition=0)
    orders.seed(["c", "d"], aborted=True)
    with pytest.raises(WaitTimeoutError, match="no consumer has joined this group"):
        billing.wait_caught_up(timeout_s=0)
    with consumer_of("orders") as consumer:
        next(consumer)
        assert [member.assignment for member in billing.wait_stable(1)] == [(("orders", 0), ("orders", 1))]
        with pytest.raises(WaitTimeoutError, match="orders-0: committed nothing of 4; 1 member, Stable; no commit"):
            billing.wait_caught_up(timeout_s=0)
        consumer.commit({TopicPartition("orders", 0): 1})
        with pytest.raises(WaitTimeoutError, match="orders-0: committed 1 of 4"):
            billing.wait_caught_up(timeout_s=0)
        consumer.commit({TopicPartition("orders", 0): 2})
        billing.wait_caught_up(timeout_s=0)
        with pytest.raises(WaitTimeoutError, match="there is no topic 'ordres'"):
            billing.wait_caught_up("ordres", timeout_s=0)
    assert billing.wait_stable(0) == []
    assert billing.committed() == {("orders", 0): 2}


def test_a_group_is_caught_up_before_a_gap_of_compaction_at_the_end(klamm: Kit) -> None:
    orders = klamm.topic("orders", settings={"cleanup.policy": "compact"})
    kept, *_ = orders.seed(["kept", "deleted", None], key=lambda value: value == "kept")
    with Admin() as admin:
        admin.alter_consumer_group_offsets("billing", {TopicPartition("orders", 0): 1})
    klamm.time.advance(days=2)
    assert orders.records() == [kept]
    klamm.group("billing").wait_caught_up(timeout_s=0)


@pytest.mark.klamm_allow_warnings("aborted_records_read")
def test_a_consumer_that_reads_aborted_records_is_waited_for(klamm: Kit) -> None:
    klamm.topic("orders").seed(["good"])
    klamm.topic("orders").seed(["aborted"], aborted=True)
    with consumer_of("orders", isolation_level="read_uncommitted") as consumer:
        next(consumer)
        consumer.commit({TopicPartition("orders", 0): 1})
        with pytest.raises(WaitTimeoutError, match="committed 1 of 3, of which the last were aborted"):
            klamm.group("billing").wait_caught_up(timeout_s=0)
        consumer.commit({TopicPartition("orders", 0): 2})
        klamm.group("billing").wait_caught_up(timeout_s=0)


def test_a_topic_without_a_commit_counts_if_a_consumer_has_asked_for_its_offsets(klamm: Kit) -> None:
    klamm.topic("orders").seed(["a"])
    klamm.topic("returns").seed(["b"])
    with consumer_of() as consumer:
        consumer.assign([("orders", 0), ("returns", 0)])
        next(consumer)
        consumer.commit({TopicPartition("orders", 0): 1})
    with pytest.raises(WaitTimeoutError, match="returns-0: committed nothing of 1"):
        klamm.group("billing").wait_caught_up(timeout_s=0)


def test_a_consumer_that_assigns_itself_must_commit_all_partitions_unless_some_are_named(klamm: Kit) -> None:
    klamm.topic("orders", 2).seed(["a", "b"])
    with consumer_of() as consumer:
        consumer.assign([("orders", 0)])
        next(consumer)
        consumer.commit()
    with pytest.raises(WaitTimeoutError, match="orders-1: committed nothing of 1"):
        klamm.group("billing").wait_caught_up(timeout_s=0)
    klamm.group("billing").wait_caught_up(partitions=[0], timeout_s=0)


def test_a_wait_for_nothing_does_not_succeed(klamm: Kit) -> None:
    async def never(record: object) -> bool:
        return False

    orders, billing = klamm.topic("orders"), klamm.group("billing")
    with pytest.raises(WaitTimeoutError, match="no consumer has joined"):
        billing.wait_caught_up("orders", timeout_s=0)
    orders.seed(["lost"])
    with Admin() as admin:
        admin.alter_consumer_group_offsets("billing", {TopicPartition("orders", 0): 0})
    for partitions in ([], [7]):
        with pytest.raises(WaitTimeoutError):
            billing.wait_caught_up(partitions=partitions, timeout_s=0)
    with pytest.raises(ValueError, match="at once"):
        orders.wait_for(0)
    with pytest.raises(TypeError, match="async"):
        orders.wait_for(where=never)


def test_a_deleted_source_does_not_hide_its_loss(klamm: Kit) -> None:
    klamm.topic("orders").seed([1, 2])
    with Admin() as admin:
        admin.delete_records({TopicPartition("orders", 0): 1})
    with pytest.raises(AssertionError, match="records of orders-0 were deleted"):
        klamm.assert_exactly_once("orders", [2])


def test_a_reset_reports_what_the_test_before_it_has_missed(klamm: Kit) -> None:
    klamm.on("Produce", topic="invoice").lose_response()
    klamm.bad_record("ordres")
    with pytest.raises(AssertionError, match=r"(?s)A fault never fired.*A bad record was never written"):
        klamm.reset()


def test_leaders_and_coordinators_move(klamm: Kit) -> None:
    orders, billing = klamm.topic("orders"), klamm.group("billing")
    seeded, leader, coordinator = orders.seed(["a"]), orders.leader(), billing.coordinator()
    assert leader != orders.move_leader() == klamm.cluster.leader_of("orders")
    assert orders.move_leader(to=leader) == leader
    assert coordinator != billing.move_coordinator() == billing.coordinator()
    assert orders.records() == seeded


def test_the_twins_let_other_tasks_run_and_can_be_cancelled(klamm: Kit) -> None:
    async def main() -> None:
        orders = await klamm.aio.topic("orders", 2)
        waiting = asyncio.create_task(orders.wait_for(2))
        never = asyncio.create_task(klamm.aio.group("nobody").wait_caught_up(timeout_s=1000))
        seeded = await orders.seed(["a", "b"])
        assert await klamm.aio.wait_until(waiting.done)
        assert await klamm.aio.eventually(Mock(side_effect=[AssertionError(), 7])) == 7
        assert await waiting == seeded
        never.cancel()
        with pytest.raises(WaitTimeoutError, match="blocked the event loop"):
            klamm.topic("orders").wait_for(3, timeout_s=0)

    asyncio.run(main())
    klamm.wait_until(lambda: "klamm-testing-wait" not in [thread.name for thread in threading.enumerate()])


def test_a_wait_for_a_topic_without_commits_advises_naming_the_inputs(klamm: Kit) -> None:
    klamm.topic("orders").seed([1])
    changelog = klamm.topic("changelog")
    billing = klamm.group("billing")
    with consumer_of("orders", "changelog") as consumer:
        next(consumer)
        consumer.commit({TopicPartition("orders", 0): OffsetAndMetadata(1)})
        changelog.seed([1])
        with pytest.raises(WaitTimeoutError, match=r'wait_caught_up\("orders"\)'):
            billing.wait_caught_up(timeout_s=0)
        billing.wait_caught_up("orders")
