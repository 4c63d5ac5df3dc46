"""gRPC clients that exceed a quota wait, before the broker takes their next request."""

import asyncio
from collections import Counter
from collections.abc import Coroutine
from types import SimpleNamespace
from typing import Any

import pytest
from harness.grpc_service import Call
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.access.throttle import FETCH_PAUSE_SECONDS_MAX, ClientThrottle
from klamm.broker.replication.partition_request import FetchOutcome
from klamm.broker.rpc.clients import ServedParts
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import client_quota_record
from klamm.cluster.security.quotas import USER
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import MetadataOffset

RATE = 1_000


def image_with(rate: float) -> MetadataImage:
    records = [client_quota_record(((USER, None),), key, rate) for key in ("producer_byte_rate", "consumer_byte_rate")]
    return MetadataImage.empty().replay(records, MetadataOffset(2))


def throttle_of(images: list[MetadataImage], loop: VirtualLoop) -> ClientThrottle | None:
    """By the last of the images."""
    nobody: Any = None
    clock: Any = SimpleNamespace(monotonic_ms=lambda: round(loop.time() * 1000))
    call: Any = Call()
    served = ServedParts(nobody, nobody, nobody, nobody, nobody, nobody, ClientQuotas(lambda: images[-1], clock))
    return served.seen_by(call).throttle


def may_send(throttle: ClientThrottle, peer: str, size_bytes: int) -> bool:
    """Ends a fetch that has read this many bytes, as the service does. False: the response has no records."""
    [outcome] = throttle.sendable(peer, [FetchOutcome(ErrorCode.NONE, records=bytes(size_bytes))])
    if outcome.records:
        throttle.pause_for_fetched(size_bytes)
    return bool(outcome.records)


def test_without_quotas_nothing_is_counted() -> None:
    async def main(loop: VirtualLoop) -> None:
        assert throttle_of([MetadataImage.empty()], loop) is None

    run_virtual(main)


def test_large_requests_that_come_together_keep_to_the_quota() -> None:
    async def main(loop: VirtualLoop) -> None:
        throttle, began_s = throttle_of([image_with(RATE)], loop), loop.time()
        assert throttle is not None

        async def produce() -> int:
            await throttle.before_produce("one", 100 * RATE)
            return round(loop.time() - began_s)

        assert sorted(await asyncio.gather(produce(), produce(), produce())) == [0, 90, 180], "ten seconds are free"

    run_virtual(main)


def test_a_consumer_gets_nothing_until_its_last_response_is_paid_for() -> None:
    async def main(loop: VirtualLoop) -> None:
        throttle, began_s = throttle_of([image_with(RATE)], loop), loop.time()
        assert throttle is not None
        assert await throttle.before_fetch("one", 10**9) == 10 * RATE
        assert may_send(throttle, "one", 100 * RATE)
        assert not may_send(throttle, "one", 1), "it was read at the same time"
        await throttle.before_fetch("one", 1)
        assert round(loop.time() - began_s) == FETCH_PAUSE_SECONDS_MAX, "the client must get a response"
        while not may_send(throttle, "one", 1):
            await throttle.before_fetch("one", 1)
        assert round(loop.time() - began_s) == 90

    run_virtual(main)


def test_a_higher_quota_ends_the_wait() -> None:
    async def main(loop: VirtualLoop) -> None:
        images = [image_with(RATE)]
        throttle = throttle_of(images, loop)
        assert throttle is not None
        await throttle.before_produce("one", 10**9)
        loop.call_later(5, images.append, image_with(10**9))
        async with asyncio.timeout(10):
            await throttle.before_produce("one", 1)

    run_virtual(main)


@pytest.mark.job("slow")
@pytest.mark.parametrize("batch_seconds", [1, 5, 30])
def test_consumers_that_share_a_quota_take_turns_and_keep_to_it(batch_seconds: int) -> None:
    """A first batch is sent whole, however many seconds of the quota it is worth."""
    seconds = 2_000

    async def main(loop: VirtualLoop) -> None:
        throttle = throttle_of([image_with(RATE)], loop)
        assert throttle is not None
        got = dict.fromkeys("abcd", 0)

        async def consume(peer: str) -> None:
            while True:
                size_bytes = max(await throttle.before_fetch(peer, 10**9), batch_seconds * RATE)
                if may_send(throttle, peer, size_bytes):
                    got[peer] += size_bytes

        await for_a_while(seconds, *map(consume, got))
        assert min(got.values()) > seconds * RATE / 8, got
        assert 0.9 < sum(got.values()) / (seconds * RATE) < 1.1

    run_virtual(main)


def test_quiet_producers_have_their_turn_beside_kafka_clients_that_never_leave_the_quota_free() -> None:
    async def main(loop: VirtualLoop) -> None:
        throttle = throttle_of([image_with(RATE)], loop)
        assert throttle is not None
        waits_s: list[float] = []

        async def busy() -> None:
            """Kafka clients are written first and paused afterwards."""
            while True:
                throttle._quotas.pause_for_produced(*throttle._who, 2 * RATE)
                await asyncio.sleep(1)

        async def quiet(peer: str) -> None:
            while True:
                await asyncio.sleep(15)
                began_s = loop.time()
                await throttle.before_produce(peer, 1)
                waits_s.append(loop.time() - began_s)

        await for_a_while(300, busy(), *(quiet(str(number)) for number in range(20)))
        assert len(waits_s) >= 20 * 9
        assert 5 < min(waits_s) <= max(waits_s) < 15, "one pause each"

    run_virtual(main)


@pytest.mark.job("slow")
def test_small_requests_in_a_row_need_one_turn_and_the_quota_holds() -> None:
    """A stream reads a request when the one before has begun. The client's time for all of them runs meanwhile."""

    async def main(loop: VirtualLoop) -> None:
        throttle = throttle_of([image_with(RATE)], loop)
        assert throttle is not None
        sent: Counter[str] = Counter()
        waits_s: list[float] = []

        async def busy(peer: str, size_bytes: int) -> None:
            while True:
                await throttle.before_produce(peer, size_bytes)
                sent[peer] += size_bytes

        async def quiet() -> None:
            while True:
                await asyncio.sleep(20)
                began_s = loop.time()
                for _ in range(5):
                    await throttle.before_produce("quiet", 1)
                waits_s.append(loop.time() - began_s)

        others = (busy(str(number), RATE if number % 2 else RATE // 20) for number in range(8))
        await for_a_while(600, quiet(), *others)
        assert len(waits_s) > 15
        assert max(waits_s) < 12, "one round of eight turns, not five"
        assert 0.9 < sent.total() / (600 * RATE) < 1.1
        assert min(sent.values()) > sent.total() / 16

    run_virtual(main)


async def for_a_while(seconds: float, *clients: Coroutine[Any, Any, None]) -> None:
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*clients), seconds)
