"""An exactly-once service with `concurrency=50` calls a slow API, and is then stopped cleanly.

Arguments: servers, the topics of the orders, the results and the dead letters, the workload, the seconds to measure,
and the number of copies. A second copy joins after half of the time, and both go on for half of it once it works.

It prints its share of the ideal rate, its successful calls for each record, its failed calls, how many successful calls
were repetitions, and how many the next start would repeat. A record counts for the rate if its call has ended in time,
and its result can be read after the stop.
"""

import asyncio
import logging
import random
import sys
import time
from collections import defaultdict
from typing import Any

from klamm.client import AsyncConsumer, AsyncProducer, BadRecordError, ConsumerRecord, TopicPartition
from klamm.client.errors import RetriableError

SERVERS, ORDERS, RESULTS, DEAD_LETTERS, WORKLOAD = sys.argv[1:6]
SECONDS, COPIES = map(int, sys.argv[6:])
READER: dict[str, Any] = {"bootstrap_servers": SERVERS, "auto_offset_reset": "earliest"}

SLOTS = 50
KEYS = 5000
BACKLOG = max(5000, 80 * SECONDS) * COPIES
RARE = 0.01
SLOW_CALL_S = 30
REFUSAL_S = 0.1
RATE_LIMITS = {"limited": 20, "throttled": SLOTS // 10}  # in calls a second
OUTAGE_BEGINS_S = SECONDS / 4
OUTAGE_S = SECONDS / 4
IDEAL_RATES = {
    "even": SLOTS,
    "tail": SLOTS / (1 - RARE + RARE * SLOW_CALL_S),
    "runs": SLOTS,
    "flaky": SLOTS * (1 - RARE),
    "bad": SLOTS * (1 - RARE),
    "outage": SLOTS * (1 - OUTAGE_S / SECONDS),
    **RATE_LIMITS,
}


class Api:
    """The slow API. An order has its number, the milliseconds that its call takes, and whether it is a rare one."""

    def __init__(self) -> None:
        self.successes: list[tuple[int, float]] = []  # the number of the order, and when its call ended
        self.failed_calls = 0
        self._first_call_at_s: float | None = None
        self._failed: set[int] = set()
        self._busy_keys: set[bytes] = set()
        self._tokens = 0.0
        self._filled_at_s = 0.0

    async def call(self, record: ConsumerRecord) -> int:
        """Returns the number of the order."""
        if record.key in self._busy_keys:
            sys.exit("two records of one key ran at the same time")
        self._busy_keys.add(record.key)
        try:
            return await self._answer(record)
        except Exception:
            self.failed_calls += 1
            raise
        finally:
            self._busy_keys.remove(record.key)

    async def _answer(self, record: ConsumerRecord) -> int:
        number, call_ms, is_rare = map(int, record.value.split())
        if WORKLOAD in RATE_LIMITS and not self._take_token(RATE_LIMITS[WORKLOAD]):
            await asyncio.sleep(REFUSAL_S)
            raise RetriableError("429")
        if WORKLOAD == "outage" and self._is_down():
            await asyncio.sleep(REFUSAL_S)
            raise ConnectionError("503")
        await asyncio.sleep(SLOW_CALL_S if is_rare and WORKLOAD == "tail" else call_ms / 1000)
        if is_rare and WORKLOAD == "bad":
            raise BadRecordError("bad", record)
        if is_rare and WORKLOAD == "flaky" and number not in self._failed:
            self._failed.add(number)
            raise ConnectionError("502")
        self.successes.append((number, time.monotonic()))
        return number

    def _is_down(self) -> bool:
        now_s = time.monotonic()
        if self._first_call_at_s is None:
            self._first_call_at_s = now_s
        return OUTAGE_BEGINS_S <= now_s - self._first_call_at_s < OUTAGE_BEGINS_S + OUTAGE_S

    def _take_token(self, calls_per_s: int) -> bool:
        now_s = time.monotonic()
        self._tokens = min(calls_per_s, self._tokens + (now_s - self._filled_at_s) * calls_per_s)
        self._filled_at_s = now_s
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True


class Copy:
    """One copy of the service."""

    def __init__(self, api: Api, number: int) -> None:
        self.orders = AsyncConsumer(ORDERS, group_id=ORDERS, **READER)
        self.is_working = asyncio.Event()
        self._results = AsyncProducer(bootstrap_servers=SERVERS, transactional_id=f"{ORDERS}-{number}")
        self._api = api

    async def run(self) -> None:
        async with self.orders, self._results:
            await self.orders.run(self._handle, self._results, dead_letter_topic=DEAD_LETTERS, concurrency=SLOTS)

    async def _handle(self, record: ConsumerRecord) -> None:
        self.is_working.set()
        number = await self._api.call(record)
        await self._results.send(RESULTS, b"%d" % number, key=record.key)


async def write_orders() -> None:
    chance = random.Random(7)
    async with AsyncProducer(bootstrap_servers=SERVERS, linger_ms=100) as shop:
        for number in range(BACKLOG):
            key = number // 10 if WORKLOAD == "runs" else chance.randrange(KEYS)
            order = b"%d %d %d" % (number, chance.randint(500, 1500), chance.random() < RARE)
            await shop.send(ORDERS, order, key=b"%d" % key)


async def serve(api: Api) -> float:
    """Runs the copies, and returns when they were told to stop."""
    copies = [Copy(api, number) for number in range(COPIES)]
    async with asyncio.TaskGroup() as tasks:
        for copy in copies:
            tasks.create_task(copy.run())
            await copy.is_working.wait()
            await asyncio.sleep(SECONDS / COPIES)
        for copy in copies:
            copy.orders.wakeup()
        return time.monotonic()


async def read_results() -> set[int]:
    by_key: defaultdict[bytes, list[int]] = defaultdict(list)
    partition = TopicPartition(RESULTS, 0)
    async with AsyncConsumer(RESULTS, **READER) as reader:
        # The last commit's marker may still be on its way, and would hide its records from the usual end.
        end_offset = (await reader.end_offsets([partition], isolation_level="read_uncommitted"))[partition]
        while partition not in reader.assignment() or await reader.position(partition) < end_offset:
            for record in (await reader.getmany(timeout_ms=500)).get(partition, ()):
                by_key[record.key].append(int(record.value))
    assert all(numbers == sorted(set(numbers)) for numbers in by_key.values()), "a result is doubled or out of order"
    return {number for numbers in by_key.values() for number in numbers}


async def main() -> None:
    api = Api()
    stopped_at_s = await serve(api)
    stored = await read_results()
    called = {number for number, _ in api.successes}
    in_time = {number for number, ended_at_s in api.successes if ended_at_s < stopped_at_s}
    share = len(in_time & stored) / SECONDS / IDEAL_RATES[WORKLOAD]
    repeated = len(api.successes) - len(called)
    print(share, len(api.successes) / len(called), api.failed_calls, repeated, len(called - stored))


logging.disable(logging.WARNING)
asyncio.run(write_orders())
print("ready", flush=True)
input()
asyncio.run(main())
