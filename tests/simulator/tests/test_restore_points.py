"""The backup of a simulated cluster in its bucket, and its restore (rules B13 and B14)."""

import asyncio
import re
import time
from typing import Any
from unittest.mock import ANY, AsyncMock, Mock

import pytest
from klamm.broker.bucket.round_objects import restore_point_names
from klamm.broker.bucket.store import BucketError
from klamm.broker.tiering import cuts
from klamm.broker.tiering.restore_points import RestorePoints
from klamm.cli.arguments import parse_time
from klamm.client import (
    AccessControlEntry,
    AsyncProducer,
    AsyncShareConsumer,
    ClientQuota,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from klamm.controller.recovery.plan import RecoveryError
from klamm.deploy.node.lineage import take_over
from klamm.deploy.node.restore import _describe
from klamm.proto.identifiers import TopicPartition
from klamm.proto.restores import RESTORES
from simulator.worlds.bucket_backup import Cluster, numbered, run
from simulator.worlds.cluster import NO_SYNCS, ClusterWorld, simulate
from simulator.worlds.restore import as_client, empty_cluster, machine_of, play, restore_points_of, start
from simulator.worlds.tiered_topic import TIERED, T


@pytest.mark.rules("B13", "B14")
@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("seed", (6, *range(6), 7))
def test_every_restore_point_is_a_state_that_the_cluster_could_have_had(seed: int) -> None:
    play(seed)


def test_a_new_cluster_has_a_fault_until_its_first_restore_point() -> None:
    async def main(world: ClusterWorld) -> None:
        world.broker_properties["remote.log.storage.url"] = "file:///bucket"
        cluster = Cluster(world)
        await start(world)
        assert restore_points_of(world).last is None
        assert cluster.is_behind()

        await world.until(lambda: not cluster.is_behind(), "the end of the fault")
        assert restore_points_of(world).current_ms is not None

    simulate(1, main, controllers=1, brokers=1)


def test_a_restore_point_costs_a_put_for_each_busy_broker_and_one_more_and_an_idle_cluster_none() -> None:
    async def scenario(it: Cluster) -> None:
        for name, broker_id in (("a", 1), ("b", 1), ("c", 2)):
            await it.create(name=name, on=broker_id)
        await asyncio.sleep(12)
        before = it.bucket.calls["put"]
        for name in "abc":
            await it.write(range(3), name)
        await asyncio.sleep(12)
        assert it.bucket.calls["put"] == before + 3
        lists = it.bucket.calls["list"]
        await asyncio.sleep(25)
        assert (it.bucket.calls["put"], it.bucket.calls["list"]) == (before + 3, lists) and not it.is_behind()

    run(scenario, brokers=2)


@pytest.mark.job("recovery")
def test_an_idle_cluster_makes_one_restore_point_a_day(monkeypatch: pytest.MonkeyPatch) -> None:
    day_s = 60
    monkeypatch.setattr("klamm.broker.tiering.restore_points.IDLE_EVERY_MS", day_s * 1000)
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 5_000)

    async def scenario(it: Cluster) -> None:
        await it.create()
        await it.write(range(5))
        await it.back_up()
        await asyncio.sleep(25)
        first = restore_points_of(it.world).last
        await asyncio.sleep(day_s)
        second = restore_points_of(it.world).last
        assert first is not None and second is not None
        assert second.name.time_ms - first.name.time_ms >= day_s * 1000
        assert await (await it.restored()).values() == numbered(range(5))

    run(scenario)


@pytest.mark.job("recovery")
def test_a_partition_without_a_leader_is_named_until_restore_points_go_on() -> None:
    async def scenario(it: Cluster) -> None:
        await it.create(on=2)
        it.world.brokers[2].kill()
        await it.world.until(lambda: "t-0 has no leader" in it.is_behind(), "the status warns")
        it.world.brokers[2].start()
        await it.world.until(lambda: not it.is_behind(), "a restore point is made")

    run(scenario, brokers=2)


@pytest.mark.job("recovery")
def test_commits_go_on_when_the_broker_that_holds_them_is_paused() -> None:
    async def scenario(it: Cluster) -> None:
        await it.create(on=2)
        server = it.world.brokers[2].server
        assert server is not None
        hold = server.components.transactions.coordinator.hold
        it.world.network.delays_ms = (15,)
        await it.world.until(lambda: hold.is_held, "a cut begins")
        it.world.brokers[1].pause()
        await it.world.until(lambda: not hold.is_held, "the hold ends", 0.25)

    run(scenario, brokers=2)


def test_settings_permissions_and_offsets_come_back_and_a_topic_without_copies_is_empty() -> None:
    rule = AccessControlEntry(
        ResourceType.TOPIC, PatternType.LITERAL, "secret", "User:ann", "*", Operation.READ, Permission.ALLOW
    )

    async def scenario(it: Cluster) -> None:
        await it.create({"retention.ms": "123456789"})
        await it.create({"remote.log.copy.disable": "true"}, "uncopied")
        await it.write(range(10), in_one_batch=True)
        await it.write(range(4), "uncopied")
        await it.admin(lambda admin: admin.delete_records({T: 3}))
        await it.admin(lambda admin: admin.set_password("ann", "a long password"))
        await it.admin(lambda admin: admin.create_acls([rule]))
        await it.admin(
            lambda admin: admin.alter_client_quotas([ClientQuota({"user": "ann"}, {"producer_byte_rate": 9e6})])
        )
        await it.back_up()
        old, other = restore_points_of(it.world).last, await it.restored()
        await other.write(range(4, 5), "uncopied")
        assert await other.values() == numbered(range(3, 10))
        uncopied = TopicPartition("uncopied", 0)
        assert (other.restored_end(uncopied), await other.values(uncopied)) == (4, {4: 4})
        await other.back_up()
        new = restore_points_of(other.world).last
        assert old is not None and new is not None and new.image.access_rules.entries == old.image.access_rules.entries
        assert (new.image.scram_credentials, new.image.quotas) == (old.image.scram_credentials, old.image.quotas)
        assert new.image.topic_overrides("t") == {"retention.ms": "123456789", RESTORES: ANY}
        assert new.image.secret not in (b"", old.image.secret)

    run(scenario)


@pytest.mark.job("recovery")
def test_records_that_a_power_failure_has_replaced_do_not_come_back_from_an_earlier_tail() -> None:
    async def scenario(it: Cluster) -> None:
        await it.create({"flush.messages": NO_SYNCS}, on=2)
        await it.write(range(20))
        await it.back_up()
        it.world.disk_random = Mock(random=lambda: 0.0, randint=min)  # the files stay, without their unsynced data
        it.world.brokers[2].fail_power()
        it.world.brokers[2].start()
        await it.write(range(100, 130))
        await it.back_up()
        values = await it.values()
        assert len(values) < 50 and await (await it.restored()).values() == values

    run(scenario, brokers=2)


@pytest.mark.job("recovery")
def test_a_long_backlog_is_uploaded_as_objects_in_spite_of_a_copy_lag(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.broker.tiering.cuts.BACKLOG_BYTES_MAX", 1_000)

    async def scenario(it: Cluster) -> None:
        await it.create({"remote.storage.enable": "true", "remote.copy.lag.ms": "86400000"})
        await it.write(range(50))
        await asyncio.sleep(20)
        assert all(len(data) < 3_000 for key, data in it.bucket.objects.items() if "/tail-" in key)
        assert await (await it.restored()).values() == numbered(range(50))

    run(scenario)


@pytest.mark.mutant("sweep_goes_by_the_newest_restore_point")
@pytest.mark.job("recovery")
def test_an_earlier_restore_point_undoes_a_deletion_until_it_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 15_000)

    async def scenario(it: Cluster) -> None:
        await it.create(TIERED)
        await it.write(range(30))
        await asyncio.sleep(70)  # the last restore point is then older than the retention
        at_ms = time.time_ns() // 1_000_000
        await it.admin(lambda admin: admin.delete_topics(["t"]))
        await asyncio.sleep(30)
        other = Cluster(empty_cluster(it.world, 5, range(5, 6)))
        cluster_id = (await machine_of(other.world).restore(at_ms=at_ms)).plan.old_cluster_id
        await start(other.world)
        async with asyncio.timeout(10):  # a consumer waits for ever for an object that was swept
            assert await other.values() == numbered(range(30))
        other.lose()
        it.bucket.objects = {key: data for key, data in it.bucket.objects.items() if key.startswith(cluster_id)}
        await asyncio.sleep(70)
        left = [key for key in it.bucket.objects if key.startswith(cluster_id) and "/markers/" not in key]
        assert left == [each.key for each in restore_point_names(left)][-1:]

    run(scenario, retention_ms=40_000)


def test_a_failed_restore_keeps_the_broker_from_starting_and_can_be_repeated() -> None:
    async def scenario(it: Cluster) -> None:
        await it.create()
        await it.write(range(5))
        await it.back_up()
        other = it.lose()

        def fail_at_the_last_step(kind: str, _: str) -> None:
            it.bucket.is_down = kind == "put"

        it.bucket.on_call = fail_at_the_last_step
        with pytest.raises(BucketError):
            await machine_of(other.world).restore()
        (broker,) = other.world.brokers.values()
        broker.start()
        await it.world.until(lambda: not broker.running, "it refuses to start")
        assert "klamm restore" in str(it.world.failures.pop()[1])
        it.bucket.on_call, it.bucket.is_down = lambda *_: None, False
        copies = [await machine_of(each).restore() for each in (other.world, empty_cluster(it.world, 9, range(9, 10)))]
        assert copies[0].image.next_producer_id != copies[1].image.next_producer_id
        with pytest.raises(RecoveryError, match="have data"):
            await machine_of(other.world).restore()
        await start(other.world)
        assert await other.values() == numbered(range(5))

    run(scenario)


@pytest.mark.job("recovery")
def test_a_damaged_restore_point_is_named_and_the_one_before_is_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 0)

    async def scenario(it: Cluster) -> None:
        await it.create()
        for numbers in (range(5), range(5, 9)):
            await it.write(numbers)
            await it.back_up()
        it.bucket.damage(max(key for key in it.bucket.objects if "/tail-" in key))
        skipped = []
        other = await it.restored(on_skipped=lambda name, _: skipped.append(name))
        assert len(skipped) == 1 and await other.values() == numbered(range(5))

    run(scenario)


@pytest.mark.job("recovery")
def test_a_cluster_that_is_restored_twice_keeps_its_history_and_then_cleans_up_after_both() -> None:
    async def scenario(it: Cluster) -> None:
        await it.create(TIERED)
        for first in (0, 30):
            await it.write(range(first, first + 30))
            await asyncio.sleep(12)
            it = await it.restored()
            await take_over(it.bucket, restore_points_of(it.world)._bucket.prefix[:-1])
            await asyncio.sleep(5)
        assert list((await it.values()).values()) == list(range(60))
        await it.admin(lambda admin: admin.delete_topics(["t"]))
        await asyncio.sleep(15)
        prefix = restore_points_of(it.world)._bucket.prefix
        left = [key for key in it.bucket.objects if not key.endswith("/replaced")]
        assert all(key.startswith(prefix) and "/logs/" not in key for key in left)

    run(scenario, retention_ms=0)


def test_a_cluster_that_has_run_since_the_restore_or_has_an_owner_is_not_taken_over() -> None:
    async def scenario(it: Cluster) -> None:
        async def restored(number: int) -> str:
            machine = machine_of(empty_cluster(it.world, number, range(number, number + 1)))
            return (await machine.restore()).plan.cluster_id

        rehearsal = await restored(5)
        await it.create()  # its next restore point has yet to come
        with pytest.raises(RecoveryError, match="has run since"):
            await take_over(it.bucket, rehearsal, 30_000)
        it.lose()
        first, second = await restored(6), await restored(7)
        await take_over(it.bucket, first)
        with pytest.raises(RecoveryError, match="already"):
            await take_over(it.bucket, second)
        assert [key.partition("/")[0] for key in it.bucket.objects if "/owns-" in key] == [first]

    run(scenario)


@pytest.mark.job("recovery")
def test_the_retention_of_the_old_files_outlasts_them() -> None:
    async def scenario(it: Cluster) -> None:
        it.world.broker_properties["log.retention.ms"] = "-1"
        it.world.brokers[1].kill()
        it.world.brokers[1].start()
        await it.create()
        await it.back_up()
        del it.world.broker_properties["log.retention.ms"]
        restored = await machine_of(it.lose().world).restore()
        assert restored.image.topic_config("t").retention_ms == -1

    run(scenario)


@pytest.mark.job("recovery")
def test_a_retention_of_the_old_files_that_keeps_less_is_not_restored() -> None:
    async def scenario(it: Cluster) -> None:
        await it.create()
        await it.back_up()  # with the week of the simulator's brokers
        it.world.broker_properties["log.retention.hours"] = "-1"
        restored = await machine_of(it.lose().world).restore()
        assert "log.retention.ms" not in restored.image.cluster_config()

    run(scenario)


@pytest.mark.job("recovery")
def test_an_old_file_does_not_turn_off_the_syncs_of_a_restored_cluster() -> None:
    async def scenario(it: Cluster) -> None:
        it.world.broker_properties["log.flush.interval.messages"] = "10000"
        it.world.brokers[1].kill()
        it.world.brokers[1].start()
        await it.create()
        await it.create({"flush.messages": "500"}, "clicks")
        await it.back_up()
        del it.world.broker_properties["log.flush.interval.messages"]
        restored = await machine_of(it.lose().world).restore()
        assert "log.flush.interval.messages" not in restored.image.cluster_config()
        assert restored.image.topic_config("clicks").flush_messages == 500

    run(scenario)


@pytest.mark.job("recovery")
@pytest.mark.parametrize("broker_id", [1, 2])
def test_one_old_file_decides_what_the_bucket_and_a_restored_cluster_keep(broker_id: int) -> None:
    longer = {"log.retention.ms": "-1", "remote.log.backup.retention.ms": "999999999"}

    async def scenario(it: Cluster) -> None:
        usual = it.world.broker_properties
        it.world.broker_properties = usual | longer
        it.world.brokers[broker_id].kill()
        it.world.brokers[broker_id].start()
        await asyncio.sleep(10)
        await it.create()
        await it.back_up()
        for node in it.world.brokers.values():
            assert node.server is not None and node.server.components.tiering is not None
            assert node.server.components.tiering.backup_retention_ms == 999_999_999
        it.world.broker_properties = usual
        restored = await machine_of(it.lose().world).restore()
        assert restored.image.cluster_config()["log.retention.ms"] == "-1"

    run(scenario, brokers=2)


@pytest.mark.job("recovery")
def test_a_topic_with_a_damaged_object_can_be_left_out() -> None:
    async def scenario(it: Cluster) -> None:
        for name in ("t", "damaged"):
            await it.create({"segment.bytes": "1000"}, name)
            await it.write(range(18), name)
        await asyncio.sleep(25)
        last = restore_points_of(it.world).last
        assert last is not None
        del it.bucket.objects[min(key for key in it.bucket.objects if last.image.topics["damaged"].topic_id.hex in key)]
        other, errors = it.lose(), []
        with pytest.raises(RecoveryError, match="--leave-out"):
            await machine_of(other.world).restore(on_skipped=lambda _, error: errors.append(str(error)))
        assert "damaged-0" in errors[0]
        await machine_of(other.world).restore(left_out=["damaged"])
        await start(other.world)
        await other.write(range(18, 19), "damaged")
        assert await other.values() == numbered(range(18))
        damaged = TopicPartition("damaged", 0)
        assert await other.values(damaged) == {other.restored_end(damaged): 18}

    run(scenario, retention_ms=0)


@pytest.mark.job("recovery")
def test_restore_points_that_keep_failing_do_not_fill_the_bucket(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(it: Cluster) -> None:
        for broker_id in (1, 2):
            await it.create(name=f"on-{broker_id}", on=broker_id)
        server = it.world.brokers[2].server
        assert server is not None and server.components.tiering is not None
        monkeypatch.setattr(
            server.components.tiering.restore_points._cuts, "_put_tail", AsyncMock(side_effect=BucketError(""))
        )
        await it.write(range(3), "on-1")
        puts = it.bucket.calls["put"]
        await asyncio.sleep(60)
        assert it.bucket.calls["put"] > puts + 10 and sum("/tail-" in key for key in it.bucket.objects) <= 1

    run(scenario, brokers=2)


@pytest.mark.job("recovery")
def test_restore_points_go_on_behind_an_open_transaction_that_no_full_restore_point_can_hold(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("klamm.broker.tiering.cuts.BACKLOG_BYTES_MAX", 1_000)
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 30_000)

    async def scenario(it: Cluster) -> None:
        async def work() -> None:
            arguments: Any = {"transactional_id": "x", "transaction_timeout_ms": 600_000}
            async with AsyncProducer(bootstrap_servers=it.world.bootstrap_servers, **arguments) as producer:
                await producer.begin_transaction()
                for _ in range(60):
                    await producer.send_and_wait("t", bytes(100))
                    await asyncio.sleep(2)
                    assert not it.is_behind()
                await producer.abort_transaction()

        await it.create()
        await as_client(it.world, work())

    run(scenario)


@pytest.mark.job("recovery")
def test_an_idle_cluster_replaces_a_restore_point_that_has_lost_its_tail() -> None:
    async def scenario(it: Cluster) -> None:
        await it.create()
        await it.write(range(5))
        await it.back_up()
        del it.bucket.objects[max(key for key in it.bucket.objects if "/tail-" in key)]
        await asyncio.sleep(75)
        assert await (await it.restored()).values() == numbered(range(5))

    run(scenario)


@pytest.mark.rules("B14")
@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize("lost_id", [1, 3], ids=["the broker that makes the restore points", "another broker"])
def test_a_partition_without_a_leader_holds_back_only_what_is_tied_to_it(lost_id: int) -> None:
    async def scenario(it: Cluster) -> None:
        async def transact(number: int) -> None:
            async with AsyncProducer(bootstrap_servers=it.world.bootstrap_servers, transactional_id="x") as producer:
                await producer.begin_transaction()
                for topic in ("t", "tied"):
                    await producer.send_and_wait(topic, b"%d" % number)
                await producer.commit_transaction()

        for name, broker_id in (("t", lost_id), ("tied", 2), ("unrelated", 2)):
            await it.create(name=name, on=broker_id)
        await as_client(it.world, transact(0))
        await it.back_up()
        await as_client(it.world, transact(1))
        await it.admin(lambda admin: admin.alter_consumer_group_offsets("g", {T: 3}))
        it.world.brokers[lost_id].kill()
        await asyncio.sleep(30)
        await it.write(range(3), "unrelated")
        await asyncio.sleep(15)

        other = await it.restored()
        assert await other.values(TopicPartition("unrelated", 0)) == numbered(range(3))
        assert await other.values(TopicPartition("tied", 0)) == {0: 0}
        await other.write(range(7, 8))
        assert await other.values() == {0: 0, other.restored_end(): 7}
        committed = await other.admin(lambda admin: admin.list_consumer_group_offsets("g"))
        assert all(commit.offset <= other.restored_end() for commit in committed.values())  # or it would skip the 7

    run(scenario, brokers=3, retention_ms=0)


@pytest.mark.hole("53-open-transaction")
@pytest.mark.parametrize("fits_a_tail", [True, False])
def test_a_large_open_transaction_stops_no_restore_point(fits_a_tail: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.broker.tiering.cuts.BACKLOG_BYTES_MAX", 1_000)
    monkeypatch.setattr("klamm.broker.tiering.cuts.TAIL_BYTES_MAX", 9_000 if fits_a_tail else 3_000)

    async def scenario(it: Cluster) -> None:
        async def work() -> None:
            arguments: Any = {"transactional_id": "x", "transaction_timeout_ms": 600_000}
            async with AsyncProducer(bootstrap_servers=it.world.bootstrap_servers, **arguments) as producer:
                await producer.begin_transaction()
                await producer.send_and_wait("large", bytes(5_000))
                await asyncio.sleep(45)
                assert not it.is_behind() if fits_a_tail else "large-0" in it.is_behind()
                it.bucket.is_down = True  # no restore point sees the end of the transaction
                await producer.abort_transaction()

        await it.create()
        await it.create(name="large")
        await it.write(range(3))
        await as_client(it.world, work())
        it.lose()
        it.bucket.is_down = False
        assert await (await it.restored()).values() == numbered(range(3))

    run(scenario)


@pytest.fixture
def obstructed(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The topics that no restore point can copy, although clients can use them."""
    topics: set[str] = set()
    plan = cuts._plan

    def plan_unless_obstructed(partition: Any, *arguments: Any) -> int:
        if partition.topic in topics:
            raise cuts.RestorePointError("it is obstructed")
        return plan(partition, *arguments)

    monkeypatch.setattr(cuts, "_plan", plan_unless_obstructed)
    return topics


@pytest.mark.rules("B14")
@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize("held_topic", ["t", "dlq.t"], ids=["the ladder", "the dead letters"])
def test_a_job_runs_again_if_its_copy_is_held_back(
    held_topic: str, obstructed: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail_the_job(world: ClusterWorld) -> None:
        async with AsyncShareConsumer("t", group_id="t", bootstrap_servers=world.bootstrap_servers) as worker:
            job = await worker.poll(20_000)
            assert job is not None
            await (job.release(delay=3_600) if held_topic == "t" else job.reject())

    async def scenario(it: Cluster) -> None:
        thread = Mock(loop=it.world.loop, is_inherited=False)
        monkeypatch.setattr("klamm.client.share.runtime.loop_thread", lambda: thread)
        monkeypatch.setattr("klamm.client.share.runtime._open", set())
        await it.admin(lambda admin: admin.ensure_queue("t", partitions=1, dead_letter_topic="dlq.t"))
        await it.create(name="unrelated")
        await it.write(range(1))
        await as_client(it.world, fail_the_job(it.world))
        await it.write(range(1, 2))
        await it.back_up()
        obstructed.add(held_topic)
        await as_client(it.world, fail_the_job(it.world))
        await it.write(range(3), "unrelated")
        await asyncio.sleep(25)

        obstructed.clear()
        other = await it.restored()
        assert await other.values(TopicPartition("unrelated", 0)) == numbered(range(3))
        await as_client(other.world, fail_the_job(other.world))

    run(scenario)


@pytest.mark.job("recovery")
@pytest.mark.parametrize("retention_ms", [0, 25_000])
def test_a_restore_names_the_last_whole_restore_point_which_outlasts_its_retention(
    retention_ms: int, obstructed: set[str], capsys: pytest.CaptureFixture[str]
) -> None:
    async def scenario(it: Cluster) -> None:
        await it.create(TIERED)
        for name in ("output", "later"):
            await it.create(name=name)
        for numbers in (range(28), range(28, 30)):
            await it.write(numbers)
            await it.back_up()
        obstructed.add("output")
        await it.admin(lambda admin: admin.delete_topics(["t"]))
        await asyncio.sleep(15)
        obstructed.add("later")  # the two holds overlap, so no restore point between them is whole
        obstructed.remove("output")
        await asyncio.sleep(70)

        machine = machine_of(empty_cluster(it.world, 9, range(9, 10)))
        _describe(await machine.restore(), machine, None)
        (advised_time,) = re.findall(r"--at=(\S+)", capsys.readouterr().out)
        other = await it.restored(at_ms=parse_time(advised_time, "--at"))
        assert await other.values() == numbered(range(30))

    run(scenario, retention_ms=retention_ms)


@pytest.mark.job("recovery")
def test_a_deposed_broker_does_not_sweep_by_a_restore_point_that_its_successor_has_missed(
    obstructed: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(it: Cluster) -> None:
        deposed = restore_points_of(it.world)
        put = deposed._put

        async def put_late(*arguments: Any) -> None:
            obstructed.add("t")
            monkeypatch.setattr(RestorePoints, "is_in_charge", True)  # both brokers believe it
            monkeypatch.setattr(deposed, "_make", AsyncMock(side_effect=cuts.RestorePointError("it is deposed")))
            await asyncio.sleep(5)
            await put(*arguments)

        await it.create(TIERED)
        await it.write(range(30))
        await asyncio.sleep(15)
        async with deposed._lock:
            await it.admin(lambda admin: admin.delete_records({T: 30}))
            await asyncio.sleep(5)
            monkeypatch.setattr(deposed, "_put", put_late)
        await asyncio.sleep(25)
        assert any("/logs/" in key for key in it.bucket.objects)  # a reader would wait for them for ever
        assert await (await it.restored()).values() == numbered(range(30))

    run(scenario, brokers=2, retention_ms=0)


@pytest.mark.job("recovery")
@pytest.mark.parametrize(
    ("topic", "reason"),
    [
        ("__transaction_state", "depend on __transaction_state-0"),
        ("_schemas", "depend on _schemas-0"),
        ("t", "no earlier restore point"),
        ("t", "damaged"),
        ("t", "which transactions have committed"),
    ],
)
def test_the_status_says_why_no_restore_point_is_possible(
    topic: str, reason: str, obstructed: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def transact(world: ClusterWorld) -> None:
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers, transactional_id="x") as producer:
            await producer.begin_transaction()
            await producer.send_and_wait("t", b"0")
            await producer.commit_transaction()

    async def scenario(it: Cluster) -> None:
        for name in ("t", "_schemas"):
            await it.create(name=name)
        await it.back_up()
        obstructed.add(topic)
        names = restore_point_names(it.bucket.objects)
        if reason == "no earlier restore point":
            restore_points_of(it.world).last = None
            for restore_point_name in names:
                del it.bucket.objects[restore_point_name.key]
        elif reason == "damaged":
            restore_points_of(it.world).last = None
            it.bucket.damage(names[-1].key)
        elif reason == "which transactions have committed":
            monkeypatch.setattr(cuts, "decode_batch", lambda *_: [])  # as if compaction had removed the records
        await as_client(it.world, transact(it.world))

        await asyncio.sleep(45)
        assert f"{topic}-0" in it.is_behind()
        assert reason in it.is_behind()
        assert set(restore_point_names(it.bucket.objects)) <= set(names)

    run(scenario)
