"""An exactly-once service works through a backlog. It prints its rate, and the calls of its handler for each record.

Arguments: servers, the topics of the orders and of the results, the fault, the number of orders, and the concurrency.
"""

import asyncio
import logging
import random
import sys
import time
from collections import Counter
from typing import Any

from klamm.client import AsyncConsumer, AsyncProducer, ConsumerRecord

KEYS = 1000
SERVERS, ORDERS, RESULTS, FAULT = sys.argv[1:5]
COUNT, CONCURRENCY = map(int, sys.argv[5:])
READER: dict[str, Any] = {"bootstrap_servers": SERVERS, "auto_offset_reset": "earliest"}

random.seed(0)
faults = dict.fromkeys(random.sample(range(COUNT), COUNT // 100), FAULT)
calls: Counter[int] = Counter()
orders = AsyncConsumer(ORDERS, group_id=ORDERS, **READER)
results = AsyncProducer(bootstrap_servers=SERVERS, transactional_id=ORDERS)


async def handle(record: ConsumerRecord) -> None:
    order = int(record.value)
    fault = faults.get(order)
    calls[order] += 1
    await asyncio.sleep(1 if fault == "hot" else random.uniform(0.05, 0.15))
    if fault == "always" or (fault == "once" and calls[order] == 1):
        raise LookupError
    await results.send(RESULTS, record.value, key=record.key)


async def main() -> None:
    async with AsyncProducer(bootstrap_servers=SERVERS) as shop:
        for order in range(COUNT):
            key = b"hot" if faults.get(order) == "hot" else b"%d" % random.randrange(KEYS)
            await shop.send(ORDERS, b"%d" % order, key=key)
    async with orders, results, AsyncConsumer(RESULTS, **READER) as reader, asyncio.TaskGroup() as tasks:
        began = time.monotonic()
        tasks.create_task(orders.run(handle, results, dead_letter_topic=RESULTS, concurrency=CONCURRENCY))
        finished = [int((await reader.getone()).value) for _ in range(COUNT)]
        seconds = time.monotonic() - began
        orders.wakeup()
    assert sorted(finished) == list(range(COUNT)), "an order has no result, or two"
    print(COUNT / seconds, calls.total() / COUNT)


logging.disable(logging.WARNING)
asyncio.run(main())
