"""Readers that keep running while their cluster is replaced skip no new record (rule 51).

In each test, 4 records are kept and 3 are lost. The producers come back first, and write more records than were lost,
so that an old position is in range again.
"""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from klamm.client import (
    AsyncAdmin,
    AsyncConsumer,
    AsyncProducer,
    AsyncShareConsumer,
    ConsumerRecord,
    NewTopic,
)
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.proto.errors import (
    CommitFailedError,
    IllegalStateError,
    KafkaError,
    OffsetOutOfRangeError,
    ProducerFencedError,
    TransactionAbortableError,
)
from klamm.proto.restores import RESTORES
from simulator.worlds import bucket_backup
from simulator.worlds.cluster import ControllerNode
from simulator.worlds.restore import as_client, empty_cluster, machine_of, start
from simulator.worlds.tiered_topic import T

pytestmark = [pytest.mark.rules("51"), pytest.mark.job("recovery")]

KEPT = range(4)
LOST = range(4, 7)
NEW = range(100, 105)


class Disaster:
    """Replaces a cluster at its addresses. The backup is in `folder`, or without one in the bucket."""

    def __init__(self, cluster: bucket_backup.Cluster, folder: Path | None) -> None:
        self.cluster = cluster
        self.servers: Any = {"bootstrap_servers": cluster.world.bootstrap_servers}
        self._folder = folder

    async def back_up(self) -> None:
        """Makes the last backup, and writes the records that it lacks."""
        if self._folder is None:
            await self.cluster.back_up()
            self._objects = dict(self.cluster.bucket.objects)
        else:
            await back_up(self._folder, **self.servers)
        await self.cluster.write(LOST)

    async def strike(self) -> None:
        """Restores the backup into empty machines, writes the new records, and lets the clients notice."""
        old = self.cluster.world
        for node in old.nodes:
            node.kill()
        new = empty_cluster(old, min(old.controllers), range(1, 2))
        if self._folder is None:
            new.bucket.objects = self._objects
            await machine_of(new).restore()
            await start(new)
        else:
            del new.broker_properties["remote.log.storage.url"]
            new.controllers = {number: ControllerNode(new, number) for number in old.controllers}
            await start(new)
            await restore(self._folder, **self.servers)
        self.cluster = bucket_backup.Cluster(new)
        await self.cluster.write(NEW)
        await asyncio.sleep(10)

    def consumer(self, *topics: str, **arguments: Any) -> AsyncConsumer:
        defaults = {"auto_offset_reset": "earliest", "enable_auto_commit": False}
        return AsyncConsumer(*topics, **self.servers, **(defaults | arguments))

    async def committed(self) -> int | None:
        async with AsyncAdmin(**self.servers) as admin:
            offsets = await admin.list_consumer_group_offsets("g")
        return offsets[T].offset if offsets else None


type Scenario = Callable[[Disaster], Awaitable[None]]
type Run = Callable[[Scenario], None]


@pytest.fixture(params=["bucket", "directory"])
def run(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    def run_scenario(scenario: Scenario) -> None:
        async def main(cluster: bucket_backup.Cluster) -> None:
            thread = Mock(loop=cluster.world.loop, is_inherited=False)
            monkeypatch.setattr("klamm.client.share.runtime.loop_thread", lambda: thread)
            monkeypatch.setattr("klamm.client.share.runtime._open", set())
            await cluster.create()
            await cluster.write(KEPT)
            disaster = Disaster(cluster, tmp_path if request.param == "directory" else None)
            await as_client(cluster.world, asyncio.wait_for(scenario(disaster), 120))

        bucket_backup.run(main)

    return run_scenario


async def read(consumer: AsyncConsumer, count: int) -> list[int]:
    numbers: list[int] = []
    while len(numbers) < count:
        polled = await consumer.getmany(timeout_ms=500, max_records=count - len(numbers))
        numbers += [int(record.value) for record in polled.get(T, [])]
    return numbers


@pytest.mark.parametrize("count", [2, 5, 7], ids=["before the lost records", "among them", "after them"])
def test_a_consumer_without_a_group_goes_back_to_the_restored_end(run: Run, count: int) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        async with disaster.consumer("t") as consumer:
            await read(consumer, count)
            await disaster.strike()
            expected = [*KEPT[count:], *NEW]
            assert await read(consumer, len(expected)) == expected

    run(scenario)


@pytest.mark.parametrize("group_id", [None, "g"])
def test_a_consumer_that_began_at_the_lost_end_gets_all_new_records(run: Run, group_id: str | None) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        async with disaster.consumer("t", group_id=group_id, auto_offset_reset="latest") as consumer:
            assert not await consumer.getmany(timeout_ms=5000)
            await disaster.strike()
            assert await read(consumer, len(NEW)) == list(NEW)

    run(scenario)


def test_a_plain_loop_without_arguments_goes_on_and_commits(run: Run) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        async with AsyncConsumer("t", group_id="g", **disaster.servers) as consumer:
            assert [int((await anext(consumer)).value) for _ in range(LOST.stop)] == [*KEPT, *LOST]
            await disaster.strike()
            numbers = []
            async for record in consumer:
                numbers.append(int(record.value))
                if numbers[-1] == NEW[-1]:
                    break
            assert numbers in ([*NEW], [*KEPT, *NEW])  # the backup has no offsets of this group
            assert not await consumer.getmany(timeout_ms=1000)
        assert await disaster.committed() == len(KEPT) + len(NEW)

    run(scenario)


def test_a_restarted_group_that_the_backup_lacks_is_warned(run: Run, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        await disaster.strike()
        async with disaster.consumer("t", group_id="g", auto_offset_reset="latest") as consumer:
            await consumer.getmany(timeout_ms=10_000)

    run(scenario)
    assert "no_offset_after_restore" in caplog.text


def test_a_seek_to_retry_a_lost_record_skips_nothing(run: Run) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        async with disaster.consumer("t") as consumer:
            await read(consumer, LOST.stop)
            await disaster.strike()
            consumer.seek(T, LOST[-1])
            assert await read(consumer, len(NEW)) == list(NEW)

    run(scenario)


def test_a_consumer_that_must_not_reset_fails_until_it_seeks(run: Run) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        async with disaster.consumer(auto_offset_reset="none") as consumer:
            consumer.assign([T])
            consumer.seek(T, LOST.stop)
            assert not await consumer.getmany(timeout_ms=1000)
            await disaster.strike()
            for _ in range(2):
                with pytest.raises(OffsetOutOfRangeError):
                    await read(consumer, 1)
            consumer.seek(T, KEPT.stop)
            assert await read(consumer, len(NEW)) == list(NEW)

    run(scenario)


@pytest.mark.parametrize("is_member", [True, False])
def test_the_offsets_of_lost_records_cannot_be_committed(run: Run, is_member: bool) -> None:
    async def expect_refusals(disaster: Disaster, consumer: AsyncConsumer) -> None:
        with pytest.raises(CommitFailedError):
            await consumer.commit({T: LOST.stop})
        async with AsyncProducer(**disaster.servers, transactional_id="x") as producer:
            await producer.begin_transaction()
            with pytest.raises(TransactionAbortableError):
                await producer.send_offsets_to_transaction({T: LOST.stop}, consumer.group_metadata())

    async def scenario(disaster: Disaster) -> None:
        async with disaster.consumer(group_id="g") as consumer:
            if is_member:
                consumer.subscribe(["t"])
            else:
                consumer.assign([T])
            await read(consumer, len(KEPT))
            await consumer.commit()
            await disaster.back_up()
            await read(consumer, len(LOST))
            await disaster.strike()

            with pytest.raises(CommitFailedError):
                await consumer.commit()
            await expect_refusals(disaster, consumer)
            assert await read(consumer, 1) == [NEW[0]]
            await expect_refusals(disaster, consumer)
            assert await disaster.committed() == KEPT.stop

            assert await read(consumer, len(NEW) - 1) == list(NEW[1:])
            await consumer.commit({T: LOST.stop})

    run(scenario)


@pytest.mark.parametrize("run", ["bucket"], indirect=True)
def test_a_producer_that_a_restore_has_fenced_names_that_cause(run: Run) -> None:
    async def scenario(disaster: Disaster) -> None:
        async with AsyncProducer(**disaster.servers, transactional_id="x") as producer:
            await producer.init_transactions()
            await disaster.back_up()
            await disaster.strike()
            await producer.begin_transaction()
            await producer.send("t", b"0")
            with pytest.raises(TransactionAbortableError):
                await producer.commit_transaction()
            with pytest.raises(ProducerFencedError, match="restored"):
                await producer.abort_transaction()

    run(scenario)


def test_a_transaction_for_lost_records_is_aborted(run: Run) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        async with disaster.consumer(group_id="g") as consumer:
            consumer.assign([T])
            await read(consumer, LOST.start + 1)
            await consumer.commit()
            await read(consumer, 1)
            await disaster.strike()
            producer = AsyncProducer(**disaster.servers, transactional_id="x")
            async with producer, producer.transaction(consumer) as transaction:
                pass
            assert not transaction.committed
            assert await read(consumer, len(NEW)) == list(NEW)

    run(scenario)


@pytest.mark.parametrize("is_member", [True, False])
def test_a_service_that_is_handling_a_lost_record_gets_all_new_ones(run: Run, is_member: bool) -> None:
    async def scenario(disaster: Disaster) -> None:
        handled = []

        async def handle(record: ConsumerRecord) -> None:
            handled.append(int(record.value))
            if handled[-1] == LOST[1]:
                await disaster.strike()
            elif handled[-1] == NEW[-1]:
                consumer.wakeup()

        await disaster.back_up()
        async with disaster.consumer(group_id="g") as consumer:
            if is_member:
                consumer.subscribe(["t"])
            else:
                consumer.assign([T])
            await consumer.run(handle)
        assert [number for number in handled if number in NEW] == list(NEW)
        assert await disaster.committed() == len(KEPT) + len(NEW)

    run(scenario)


def test_the_outcome_of_a_lost_job_does_not_finish_a_new_one(run: Run) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.cluster.admin(lambda admin: admin.alter_share_group_offsets("g", {T: KEPT.stop}))
        await disaster.back_up()
        async with AsyncShareConsumer("t", group_id="g", **disaster.servers) as worker:
            lost_job = await anext(worker)
            await disaster.strike()
            lost_job.accept()
            with pytest.raises(KafkaError):
                await worker.flush()
            numbers = []
            for _ in NEW:
                job = await anext(worker)
                numbers.append(int(job.value))
                job.accept()
            assert sorted(numbers) == list(NEW)

    run(scenario)


def test_a_worker_stops_if_the_backup_lacks_its_queue(run: Run) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        async with AsyncShareConsumer("t", group_id="g", **disaster.servers) as worker:
            await disaster.strike()
            with pytest.raises(IllegalStateError):
                await anext(worker)

    run(scenario)


@pytest.mark.parametrize("is_set_up", [True, False])
def test_a_restarted_worker_of_a_lost_queue_gets_the_waiting_jobs(
    run: Run, is_set_up: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        await disaster.strike()
        if is_set_up:  # as Django and Dramatiq do at each start
            await disaster.cluster.admin(lambda admin: admin.ensure_queue("g", topics=["t"]))
        async with AsyncShareConsumer("t", group_id="g", **disaster.servers) as worker:
            await disaster.cluster.write(range(200, 201))
            for number in [*KEPT, *NEW, 200]:
                job = await anext(worker)
                assert int(job.value) == number
                job.accept()

    run(scenario)
    assert "no_offset_after_restore" not in caplog.text


def test_a_restarted_reader_is_warned_if_the_backup_lacks_its_topic_too(
    run: Run, caplog: pytest.LogCaptureFixture
) -> None:
    async def start_at_the_end(disaster: Disaster) -> None:
        await disaster.cluster.create(name="young")
        await disaster.cluster.write(NEW, "young")
        async with disaster.consumer("young", group_id="g", auto_offset_reset="latest") as consumer:
            await consumer.getmany(timeout_ms=10_000)

    async def scenario(disaster: Disaster) -> None:
        await disaster.back_up()
        await start_at_the_end(disaster)
        assert "no_offset_after_restore" not in caplog.text
        await disaster.strike()
        await start_at_the_end(disaster)

    run(scenario)
    assert caplog.text.count("no_offset_after_restore") == 1


def test_a_group_is_warned_once_for_each_topic_however_old_the_restore_is(caplog: pytest.LogCaptureFixture) -> None:
    async def consume(servers: Any) -> None:
        async with AsyncProducer(bootstrap_servers=servers) as producer:
            for partition in range(2):
                await producer.send("t", b"skipped", partition=partition)
        async with AsyncConsumer("t", group_id="g", auto_offset_reset="latest", bootstrap_servers=servers) as consumer:
            assert not await consumer.getmany(timeout_ms=10_000)

    async def scenario(cluster: bucket_backup.Cluster) -> None:
        await cluster.admin(lambda admin: admin.create_topics([NewTopic("t", 2, topic_configs={RESTORES: "1:0,0"})]))
        await as_client(cluster.world, consume(cluster.world.bootstrap_servers))

    bucket_backup.run(scenario)
    assert caplog.text.count("no_offset_after_restore") == 1
