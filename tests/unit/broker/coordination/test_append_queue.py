"""Which writes share an append while the scheduler spreads their requests over many iterations of the event loop."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import cast

from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.coordination.append_queue import WAITING_WRITES_MAX, AppendQueue, Write
from klamm.broker.coordination.batches import Producer
from klamm.broker.coordination.effects import StateRecord
from klamm.broker.coordination.ledger import Ledger, StateBudget
from klamm.broker.coordination.state_log import Appended, StateLog
from klamm.node.process.scheduler import TIME_SLICE_SECONDS, running_scheduler
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset


class Shard:
    """Has a queue, and is its log. Each request takes a whole turn."""

    max_batch_bytes = 1 << 20

    def __init__(self, loop: VirtualLoop) -> None:
        self.loop = loop
        self.batches: list[list[int]] = []
        ledger = Ledger(StateBudget("test", 1 << 20), lambda _: 1)
        self.queue = AppendQueue(cast(StateLog, self), 1_000, lambda callback: callback(), ledger)

    def append(self, records: Sequence[StateRecord], timeout_ms: int, producer: Producer | None) -> Appended:
        self.batches.append([record.key[0] for record in records])
        outcome: asyncio.Future[ErrorCode] = self.loop.create_future()
        outcome.set_result(ErrorCode.NONE)
        return Appended(Offset(sum(map(len, self.batches))), outcome)

    def write(self, number: int) -> None:
        self.queue.soon(Write([StateRecord(bytes([number]), b"")], lambda _: None, lambda _error, _in_log: None))

    def commit(self, number: int) -> None:
        self.loop.now_s += TIME_SLICE_SECONDS
        self.loop.call_soon(self.write, number)

    def other_request(self) -> None:
        self.loop.now_s += TIME_SLICE_SECONDS


def test_requests_that_wait_together_share_appends_of_a_limited_size() -> None:
    async def main(loop: VirtualLoop) -> None:
        shard = Shard(loop)
        count = 2 * WAITING_WRITES_MAX + 3
        for number in range(count):
            running_scheduler().requests.call(partial(shard.commit, number))
        await asyncio.sleep(1)
        assert [len(batch) for batch in shard.batches] == [WAITING_WRITES_MAX, WAITING_WRITES_MAX, 3]
        assert [number for batch in shard.batches for number in batch] == list(range(count))

    run_virtual(main)


def test_a_write_does_not_wait_for_requests_that_arrive_after_it() -> None:
    async def main(loop: VirtualLoop) -> None:
        shard = Shard(loop)
        requests = running_scheduler().requests
        requests.call(partial(shard.commit, 0))
        requests.call(shard.other_request)
        await requests.next_turn()
        await requests.next_turn()
        assert shard.batches == [[0]]

    run_virtual(main)


def test_a_write_of_the_foreground_waits_for_no_request() -> None:
    async def main(loop: VirtualLoop) -> None:
        shard = Shard(loop)
        requests = running_scheduler().requests
        requests.call(partial(shard.commit, 0))
        for _ in range(100):
            requests.call(shard.other_request)
        for _ in range(5):
            await asyncio.sleep(0)
        assert not shard.batches
        shard.write(1)
        await asyncio.sleep(0)
        assert shard.batches == [[0, 1]]

    run_virtual(main)
