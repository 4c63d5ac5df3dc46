"""Copies `orders` to `invoices` with FastStream."""

import asyncio
import os

from faststream import AckPolicy, FastStream
from faststream.kafka import KafkaBroker, KafkaMessage

broker = KafkaBroker(os.environ["KAFKA_BOOTSTRAP_SERVERS"].split(","), acks="all")


@broker.subscriber(
    "orders",
    group_id="billing",
    auto_offset_reset="earliest",
    ack_policy=AckPolicy.NACK_ON_ERROR,
    heartbeat_interval_ms=200,
)
async def bill(order: KafkaMessage):
    await broker.publish(order.body, "invoices")


asyncio.run(FastStream(broker).run())
