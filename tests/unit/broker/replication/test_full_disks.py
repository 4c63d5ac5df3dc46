"""Full disks in a cluster of three: who refuses, who leads, and that everything goes on when there is space again."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable

import pytest
from harness.three_replicas import ALL, RESERVE, fetch, leave, led, manager, partition, produce, simulated, topic
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from simulator.worlds.replicas import ReplicaWorld

pytestmark = pytest.mark.job("slow")


async def measured(cluster: ReplicaWorld, is_full: bool, brokers: Iterable[int] = ALL) -> None:
    """Waits until these brokers have noticed."""
    managers = [cluster.brokers[BrokerId(number)].log_manager for number in brokers]
    await cluster.until(lambda: all(each is not None and each.disk.gauge.is_full == is_full for each in managers))


@pytest.mark.rules("27")
def test_leadership_rests_while_all_disks_are_full_and_goes_on_when_there_is_space(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.WARNING)

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        leave(cluster, RESERVE - 1)
        await measured(cluster, True)
        before, lines = cluster.image.end_offset, len(caplog.records)
        for _ in range(300):  # half a minute of a client that tries again and again
            outcome = await produce(cluster, 1, b"b")
            assert (outcome.error, outcome.error.retriable) == (ErrorCode.KAFKA_STORAGE_ERROR, True)
            assert "disk is full" in outcome.message
            await asyncio.sleep(0.1)
        assert cluster.image.end_offset == before, "nothing was asked of the controllers"
        assert len(caplog.records) == lines
        assert (await fetch(cluster, 1, 0)).error is ErrorCode.NONE
        leave(cluster, 3 * RESERVE)
        await measured(cluster, False)
        assert (await produce(cluster, 1, b"b")).base_offset == 1

    simulated(test)


@pytest.mark.rules("27")
def test_a_broker_with_space_takes_over_once() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        leave(cluster, 10 * RESERVE, (3,))
        leave(cluster, RESERVE - 1, (1, 2))
        await measured(cluster, True, (1, 2))
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.KAFKA_STORAGE_ERROR
        await cluster.until(lambda: led(cluster, 3))
        # The others copy what it accepts, until half of their reserve is used.
        assert (await produce(cluster, 3, b"a")).error is ErrorCode.NONE
        assert (cluster.partition("t", 0).leader_epoch, len(cluster.partition("t", 0).isr)) == (1, 3)

    simulated(test)


def test_a_follower_without_space_leaves_the_isr_once_and_comes_back_by_itself() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, min_insync_replicas="1", retention_ms="-1")
        leave(cluster, RESERVE // 2 - 1, (2, 3))
        await measured(cluster, True, (2, 3))
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        assert cluster.partition("t", 0).isr == (1,)
        before = cluster.image.end_offset
        for _ in range(100):
            assert (await produce(cluster, 1, b"b")).error is ErrorCode.NONE
            await asyncio.sleep(0.1)
        assert cluster.image.end_offset == before, "the ISR did not change"
        leave(cluster, 3 * RESERVE, (2, 3))
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert partition(cluster, 2).log.log_end_offset == 101

    simulated(test)


def test_a_follower_without_space_does_not_come_back_into_an_isr_that_is_too_small() -> None:
    """The high watermark stands still then, so a position from before would be enough to join."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, min_insync_replicas="3", retention_ms="-1")
        leave(cluster, RESERVE // 2 - 1, (3,))
        await measured(cluster, True, (3,))
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        before = cluster.image.end_offset
        for _ in range(100):
            assert (await produce(cluster, 1, b"a")).error is ErrorCode.NOT_ENOUGH_REPLICAS
            await asyncio.sleep(0.1)
        assert cluster.image.end_offset == before
        leave(cluster, 3 * RESERVE, (3,))
        leader = partition(cluster, 1).leader
        await cluster.until(lambda: leader is not None and not leader.state.under_min_isr)
        assert (await produce(cluster, 1, b"b")).base_offset == 1

    simulated(test)


def test_coordinators_write_into_the_reserve_until_there_is_nothing_left() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        name = "__consumer_offsets"
        await topic(cluster, name, retention_ms="-1")
        leave(cluster, 10_000)
        await measured(cluster, True)
        assert (await produce(cluster, 1, b"a client", name=name)).error is ErrorCode.KAFKA_STORAGE_ERROR
        assert (await produce(cluster, 1, b"a", name=name, is_own_state=True)).error is ErrorCode.NONE
        leave(cluster, 10)
        assert (await produce(cluster, 1, b"b", name=name, is_own_state=True)).error is ErrorCode.KAFKA_STORAGE_ERROR
        before = cluster.image.end_offset
        for _ in range(100):
            assert (
                await produce(cluster, 1, b"b", name=name, is_own_state=True)
            ).error is ErrorCode.KAFKA_STORAGE_ERROR
            await asyncio.sleep(0.1)
        assert cluster.image.end_offset == before, "the leadership rests"
        leave(cluster, RESERVE // 2)
        await asyncio.sleep(1)
        assert (await produce(cluster, 1, b"b", name=name, is_own_state=True)).base_offset == 1

    simulated(test)


@pytest.mark.rules("13")
def test_a_leadership_that_a_full_disk_holds_up_begins_when_there_is_space() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        await cluster.until(lambda: partition(cluster, 2).high_watermark == 1)
        leave(cluster, 0)
        await measured(cluster, True)
        await cluster.brokers[BrokerId(1)].kill()
        await cluster.until(lambda: cluster.partition("t", 0).leader == 2)
        await asyncio.sleep(30)
        image = cluster.partition("t", 0)
        assert (image.leader, image.leader_epoch) == (2, 1), "it did not go round"
        assert not led(cluster, 2)
        leave(cluster, 3 * RESERVE)
        await measured(cluster, False, (2, 3))
        await cluster.until(lambda: led(cluster, 2))
        assert (await produce(cluster, 2, b"b")).base_offset == 1
        assert partition(cluster, 2).log.epoch_cache.latest_epoch == 1

    simulated(test)


def test_a_leadership_that_a_full_disk_holds_up_moves_once_another_disk_has_space() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        leave(cluster, 0)
        await measured(cluster, True)
        await cluster.brokers[BrokerId(1)].kill()
        await cluster.until(lambda: cluster.partition("t", 0).leader == 2)
        await asyncio.sleep(30)
        leave(cluster, 10 * RESERVE, (3,))
        await cluster.until(lambda: led(cluster, 3))
        assert (await produce(cluster, 3, b"b", acks=1)).error is ErrorCode.NONE

    simulated(test)


def test_a_follower_that_is_full_again_soon_after_its_return_leaves_the_isr_again() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        for _ in range(3):
            leave(cluster, RESERVE // 2 - 1, (3,))
            await measured(cluster, True, (3,))
            began_ms = cluster.now_ms
            assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
            assert cluster.now_ms - began_ms < 1_000, "nobody waited until the follower counts as too slow"
            assert cluster.partition("t", 0).isr == (1, 2)
            leave(cluster, 3 * RESERVE, (3,))
            await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)

    simulated(test)


def test_a_retry_of_a_batch_that_was_written_is_acknowledged_though_the_disk_is_full() -> None:
    """Its producer must not believe that it was not written (rule 17)."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        first = await produce(cluster, 1, b"a", producer_id=7, producer_epoch=0, base_sequence=0)
        leave(cluster, RESERVE - 1)
        await measured(cluster, True)
        again = await produce(cluster, 1, b"a", producer_id=7, producer_epoch=0, base_sequence=0)
        assert (again.error, again.base_offset) == (ErrorCode.NONE, first.base_offset)

    simulated(test)


def test_a_full_disk_makes_retention_delete_within_seconds() -> None:
    """It normally checks every five minutes, and removes the files a minute later."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, segment_bytes="600", retention_ms="-1", retention_bytes="1000")
        for _ in range(10):
            assert (await produce(cluster, 1, bytes(300))).error is ErrorCode.NONE
        disk = cluster.brokers[BrokerId(1)].disk
        segments = [path for path in disk.files if path.endswith(".log")]
        await asyncio.sleep(20)
        assert set(segments) <= set(disk.files)
        leave(cluster, RESERVE - 1)
        await asyncio.sleep(10)
        left = [path for path in disk.files if ".log" in path]
        assert len(left) <= 3 < len(segments)

    simulated(test)


def test_a_topic_that_is_created_while_there_is_no_space_at_all_gets_its_folders_later(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.WARNING)

    async def test(cluster: ReplicaWorld) -> None:
        leave(cluster, 0)
        await measured(cluster, True)
        cluster.create_topic("t", [[1, 2, 3]])
        await asyncio.sleep(5)
        before, lines = cluster.image.end_offset, len(caplog.records)
        await asyncio.sleep(30)
        assert cluster.image.end_offset == before
        assert len(caplog.records) == lines
        leave(cluster, 3 * RESERVE)
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        leader = cluster.partition("t", 0).leader
        assert leader is not None
        assert (await produce(cluster, leader, b"a")).error is ErrorCode.NONE

    simulated(test)


def test_a_follower_goes_on_though_its_disk_was_full_only_between_two_measurements() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        leave(cluster, RESERVE // 2 + 50, (3,))
        await measured(cluster, True, (3,))
        gauge = manager(cluster, 3).log_dirs.gauges[0]
        sending = asyncio.ensure_future(produce(cluster, 1, bytes(1_000)))
        await cluster.until(lambda: gauge.refuses_copies)
        leave(cluster, 3 * RESERVE, (3,))
        assert (await sending).error is ErrorCode.NONE
        await cluster.until(lambda: partition(cluster, 3).log.log_end_offset == 1)

    simulated(test)
