"""Services, workers and transactions that keep running through a forced promotion skip no new record (rule 51)."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from harness.migration import migrate
from harness.waiting import WAIT_S
from klamm.client import (
    Admin,
    AsyncConsumer,
    AsyncProducer,
    AsyncShareConsumer,
    ConsumerRecord,
    Producer,
    TopicPartition,
)
from klamm.deploy.local import LocalCluster
from klamm.migration.promotion import promote_as_they_are
from klamm.migration.survey import Selection
from klamm.migration.target import Target
from klamm.proto.errors import KafkaError
from klamm.testing.relay import Relay

pytestmark = pytest.mark.rules("51")

ORDERS = TopicPartition("orders", 0)
KEPT = range(4)
LOST = range(4, 7)
NEW = range(100, 105)
"""More than were lost, so that an old position is in range again."""


def write(cluster: LocalCluster, numbers: range) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for number in numbers:
            producer.send("orders", b"%d" % number, partition=0).get(WAIT_S)


class Sites:
    """Two clusters behind one address. The group and the queue are at the first record that the standby lacks."""

    def __init__(self, primary: LocalCluster, standby: LocalCluster, address: str) -> None:
        self._primary = primary
        self._standby = standby
        self.servers: Any = {"bootstrap_servers": address}

    def fail_over(self) -> None:
        with closing(Target(self._standby.bootstrap_servers)) as target:
            promote_as_they_are(target, Selection())
        write(self._standby, NEW)
        self._primary.kill(1)

    def committed(self) -> int:
        with Admin(**self.servers) as admin:
            return admin.list_consumer_group_offsets("group")[ORDERS].offset


@pytest.fixture
def sites() -> Iterator[Sites]:
    with (
        LocalCluster(1, 1, combined=True, spare=False) as primary,
        LocalCluster(1, 1, combined=True, spare=False) as standby,
        closing(Relay(lambda: [cluster.layout.brokers[0].port for cluster in (primary, standby)])) as relay,
    ):
        write(primary, KEPT)
        with Admin(bootstrap_servers=primary.bootstrap_servers) as admin:
            admin.alter_consumer_group_offsets("group", {ORDERS: KEPT.stop})
            admin.alter_share_group_offsets("queue", {ORDERS: KEPT.stop})
        migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers)
        write(primary, LOST)
        yield Sites(primary, standby, relay.address)


async def test_a_service_that_is_handling_a_lost_record_gets_all_new_ones(sites: Sites) -> None:
    handled = []

    async def handle(record: ConsumerRecord) -> None:
        handled.append(int(record.value))
        if handled[-1] == LOST[1]:
            await asyncio.to_thread(sites.fail_over)
        elif handled[-1] == NEW[-1]:
            consumer.wakeup()

    async with asyncio.timeout(WAIT_S), AsyncConsumer("orders", group_id="group", **sites.servers) as consumer:
        await consumer.run(handle)
    assert set(handled) >= set(NEW)


async def test_the_outcome_of_a_lost_job_does_not_finish_a_new_one(sites: Sites) -> None:
    async with asyncio.timeout(WAIT_S), AsyncShareConsumer("orders", group_id="queue", **sites.servers) as worker:
        lost_job = await anext(worker)
        await asyncio.to_thread(sites.fail_over)
        lost_job.accept()
        with pytest.raises(KafkaError):
            await worker.flush()
        numbers = []
        for _ in NEW:
            job = await anext(worker)
            numbers.append(int(job.value))
            job.accept()
        assert sorted(numbers) == list(NEW)


async def test_a_transaction_for_lost_records_is_aborted(sites: Sites) -> None:
    async with (
        asyncio.timeout(WAIT_S),
        AsyncConsumer(group_id="group", enable_auto_commit=False, **sites.servers) as consumer,
    ):
        consumer.assign([ORDERS])  # without a generation, only the cluster id fences its offsets
        assert [int((await anext(consumer)).value) for _ in LOST] == list(LOST)
        await asyncio.to_thread(sites.fail_over)
        producer = AsyncProducer(transactional_id="billing", **sites.servers)
        async with producer, producer.transaction(consumer) as transaction:
            pass
        assert not transaction.committed
        assert [int((await anext(consumer)).value) for _ in NEW] == list(NEW)
    assert sites.committed() == KEPT.stop
