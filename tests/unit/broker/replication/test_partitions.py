"""How replicas follow the metadata when something interferes: an older image, or too many open files."""

import asyncio
import errno
import logging

import pytest
from harness.three_replicas import fetch, led, manager, partition, produce, replica, simulated, topic
from klamm.broker.replication import assignment
from klamm.cluster.records import CONFIG_RESOURCE_BROKER
from klamm.node.process import scheduler
from klamm.proto.command_pb2 import (
    ALTER_CONFIG_SET,
    AlterableConfig,
    AlterConfigsResource,
    Command,
    IncrementalAlterConfigsCommand,
)
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from simulator.worlds.replicas import ReplicaWorld


@pytest.mark.rules("24")
def test_a_replica_that_is_newer_than_the_image_is_no_stray() -> None:
    """While a starting broker looks for strays, it may already have replicas from newer metadata."""

    async def test(cluster: ReplicaWorld) -> None:
        before = cluster.image
        await topic(cluster)
        assert manager(cluster, 1).logs.set_aside_strays(before) == 0
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        cluster.delete_topic("t")
        await cluster.until(lambda: replica(cluster, 1) is None)
        log_manager = cluster.brokers[BrokerId(1)].log_manager
        assert log_manager is not None and not log_manager.logs

    simulated(test)


def test_a_change_of_many_partitions_is_logged_in_one_line(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        cluster.create_topic("few", [[1, 2]] * 2)
        await cluster.until(lambda: all(len(manager(cluster, each).partitions.by_key) == 2 for each in (1, 2)))
        cluster.create_topic("many", [[1, 2]] * 3)
        await cluster.until(lambda: all(len(manager(cluster, each).partitions.by_key) == 5 for each in (1, 2)))

    monkeypatch.setattr(assignment, "_ROLES_LOGGED_MAX", 2)
    with caplog.at_level(logging.INFO):
        simulated(test)
    assert caplog.text.count("partition=few-") == 4 and "partition=many-" not in caplog.text
    assert "leads=3 follows=0" in caplog.text and "leads=0 follows=3" in caplog.text


def test_a_repair_survives_a_lack_of_descriptors() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        for number in range(5):
            await produce(cluster, 1, b"%d" % number)
        first = cluster.brokers[BrokerId(1)]
        path = first.segment("t", 0)
        good = bytes(first.disk.files[path].data)
        first.disk.flip_bit(path, 8 * 30)
        assert (await fetch(cluster, 1, 0)).error is ErrorCode.KAFKA_STORAGE_ERROR
        first.disk.fail_next("open", errno.EMFILE, path_end=path)
        await asyncio.sleep(0)  # the replica learns of the damage
        await cluster.until(lambda: not partition(cluster, 1).host.problems.current())
        assert led(cluster, 1) and len(cluster.partition("t", 0).isr) == 3
        assert partition(cluster, 1).log.log_end_offset == 5
        assert bytes(first.disk.files[path].data) == good

    simulated(test)


def test_a_leader_whose_log_could_only_be_made_later_serves_the_followers_that_asked_before() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        others = [cluster.brokers[BrokerId(number)] for number in (2, 3)]
        for other in others:
            await other.kill()
        await cluster.until(lambda: not any(cluster.image.brokers[other.broker_id].active for other in others))
        cluster.brokers[BrokerId(1)].disk.fail_next("make_folder", errno.ENOSPC, path_end="t-0")
        cluster.create_topic("t", [[1, 2, 3]])
        for other in others:
            await other.start()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)

    simulated(test)


@pytest.mark.job("slow")
def test_others_have_their_turn_while_many_logs_are_made_later(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        found = manager(cluster, 1).partitions
        for number in range(100):
            cluster.brokers[BrokerId(1)].disk.fail_next("make_folder", errno.ENOSPC, path_end=f"t-{number}")
        cluster.create_topic("t", [[1]] * 100)
        await cluster.until(lambda: len(manager(cluster, 1).assignment._replicas_to_retry) == 100)
        monkeypatch.setattr(scheduler, "TIME_SLICE_SECONDS", 0)  # every step ends its time slice
        trying = asyncio.ensure_future(
            manager(cluster, 1).assignment._retry_replicas(found.clock.monotonic_ms() + 60_000)
        )
        for _ in range(3):
            await asyncio.sleep(0)
        assert 0 < len(found.by_key) < 100
        await trying
        assert len(found.by_key) == 100

    simulated(test)


def test_others_have_their_turn_while_a_setting_of_all_topics_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        found = manager(cluster, 1).partitions
        for number in range(10):
            cluster.create_topic(f"t{number}", [[1]])
        await cluster.until(lambda: len(found.by_key) == 10)
        before = cluster.image
        retention = AlterableConfig(name="log.retention.ms", operation=ALTER_CONFIG_SET, value="7")
        of_all = AlterConfigsResource(resource_type=CONFIG_RESOURCE_BROKER, configs=[retention])
        cluster.submit(Command(incremental_alter_configs=IncrementalAlterConfigsCommand(resources=[of_all])))

        def changed() -> int:
            return sum(replica.config.retention_ms == 7 for replica in found.by_key.values())

        monkeypatch.setattr(scheduler, "TIME_SLICE_SECONDS", 0)  # every step ends its time slice
        applying = asyncio.ensure_future(manager(cluster, 1).assignment.on_metadata(before, cluster.image))
        for _ in range(3):
            await asyncio.sleep(0)
        assert 0 < changed() < 10
        await applying
        assert changed() == 10

    simulated(test)


@pytest.mark.job("slow")
def test_a_log_that_cannot_be_made_is_reported_once_however_long_no_controller_is_there() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        for _ in range(10):
            cluster.brokers[BrokerId(1)].disk.fail_next("make_folder", errno.ENOSPC, path_end="t-0")
        cluster.create_topic("t", [[1, 2]])
        await cluster.until(lambda: manager(cluster, 1).assignment._replicas_to_retry)
        cluster.break_link(1, 0, break_streams=True)
        tries: set[int] = set()
        await cluster.until(
            lambda: tries.update(manager(cluster, 1).assignment._replicas_to_retry.values()) or len(tries) > 3
        )
        assert len(manager(cluster, 1)._host.failures.sender._wanted) <= 1
        cluster.reconnect_all()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 2)

    simulated(test)


def test_of_a_deleted_topic_no_settings_are_kept_though_it_was_held_elsewhere() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        partitions = manager(cluster, 3).partitions
        await topic(cluster, replicas=(1,))
        for change in (lambda: cluster.configure("t", {"max.message.bytes": "20"}), lambda: cluster.delete_topic("t")):
            change()
            await cluster.until(lambda: partitions.applied_offset == cluster.image.end_offset)
        assert not manager(cluster, 3).assignment._configs

    simulated(test)
