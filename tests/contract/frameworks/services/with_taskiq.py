"""A task for taskiq that notes an order in the file `billed`. Run as a program, this sends a task for each argument."""

import asyncio
import os
import sys
from pathlib import Path

from aiokafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from taskiq_aio_kafka import AioKafkaBroker

broker = AioKafkaBroker(os.environ["KAFKA_BOOTSTRAP_SERVERS"].split(","), "orders")
broker.configure_producer(acks="all")
broker.configure_consumer(
    group_id="billing",
    auto_offset_reset="earliest",
    partition_assignment_strategy=[RoundRobinPartitionAssignor],
    auto_commit_interval_ms=200,
    heartbeat_interval_ms=200,
)


@broker.task("bill")
def bill(order):
    with Path("billed").open("a") as billed:
        print(order, file=billed)


async def send():
    await broker.startup()
    for order in sys.argv[1:]:
        await bill.kiq(order)
    await broker.shutdown()


if __name__ == "__main__":
    asyncio.run(send())
