"""Under a small memory limit, consumers take turns instead of losing their connections."""

import asyncio
import math
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from harness.kafka_fetch import NEWEST, fetch, fetch_fields, fill, partitions_of
from harness.kafka_listener import one_broker, run_as_a_broker_does, soon
from klamm.broker.access.unsent_responses import UnsentResponses
from klamm.broker.rpc import client_memory
from klamm.broker.rpc.client_memory import GrpcMemory
from klamm.node.process.memory_scale import MEMORY_SCALE

MIB = 1 << 20


@pytest.fixture(autouse=True)
def budget_of_32_mib(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MEMORY_SCALE, "factor", 1 / 16)


def hold(unsent: UnsentResponses, user: str, size_bytes: int, *, is_reading: bool = True) -> Mock:
    connection = Mock(idle_since=lambda: math.inf if is_reading else -math.inf)
    unsent.set(connection, user, size_bytes)
    unsent.shed()
    return connection


@pytest.mark.parametrize("users", [1, 8, 100])
@pytest.mark.parametrize("batch_bytes", [MIB, 15 * MIB, 128 * MIB])
def test_fetches_exceed_the_budget_by_at_most_one_batch_and_close_nobody(users: int, batch_bytes: int) -> None:
    unsent = UnsentResponses()
    for number in range(100):
        user = f"user-{number % users}"
        if not unsent.must_wait(user):
            hold(unsent, user, batch_bytes)
    assert batch_bytes <= unsent.total < 32 * MIB + batch_bytes
    assert not unsent.actions["closed"]


def test_a_user_who_piles_up_other_responses_leaves_room_for_others() -> None:
    unsent = UnsentResponses()
    for _ in range(100):
        hold(unsent, "ann", MIB)
    assert unsent.actions["closed"]
    assert not unsent.must_wait("bob")


def test_only_a_stalled_connection_is_closed_for_a_waiting_fetch() -> None:
    async def main() -> None:
        unsent = UnsentResponses()
        reading = hold(unsent, "ann", 20 * MIB)
        stalled = hold(unsent, "bob", 15 * MIB, is_reading=False)
        await unsent.wait_for_turn("eve", 0)
        assert stalled.abort.called and not reading.abort.called
        assert not unsent.must_wait("eve")

    run_as_a_broker_does(main())


def test_grpc_consumers_are_served_in_order_even_if_one_gives_up() -> None:
    async def main() -> None:
        memory = GrpcMemory(Mock())
        served = []

        async def consume(port: int) -> None:
            connection = memory.of(f"ipv4:10.0.0.1:{port}")
            await connection.admit()
            assert memory.responses.total == 0
            release = connection.hold(16 * MIB)
            served.append(port)
            await asyncio.sleep(0)
            release()

        consumers = [asyncio.create_task(consume(port)) for port in (1, 2, 3, 4)]
        await asyncio.sleep(0)
        consumers.pop(1).cancel()
        await asyncio.gather(*consumers)
        assert served == [1, 3, 4]

    run_as_a_broker_does(main())


def test_the_waiting_fetches_of_one_user_do_not_all_go_before_another_user() -> None:
    async def main() -> None:
        unsent = UnsentResponses()
        other = hold(unsent, "other", 32 * MIB)
        served = []
        for user in ("ann", "ann", "ann", "bob"):
            unsent.wait_for_turn(user).add_done_callback(partial(lambda user, _: served.append(user), user))
        unsent.release(other)
        unsent.settle()
        await soon(lambda: len(served) == 4)
        assert served == ["ann", "bob", "ann", "ann"]

    run_as_a_broker_does(main())


@pytest.mark.parametrize("size_bytes", [MIB, 32 * MIB])
def test_grpc_requests_of_many_users_take_little_more_than_the_largest_one(size_bytes: int) -> None:
    memory = GrpcMemory(Mock())
    for number in range(100):
        memory.take_request(memory.of(f"ipv4:10.0.0.{number}:1"), size_bytes)
    assert 32 * MIB <= memory.requests.total <= 33 * MIB + size_bytes


@pytest.mark.hole("68-unfinished-pieces")
def test_unfinished_messages_do_not_get_another_users_request_refused() -> None:
    for hoarded_mib in ([33], [28], [33, 16], [20, 13, 5]):
        memory = GrpcMemory(Mock())
        for number, size_mib in enumerate(hoarded_mib):
            memory.take_request(memory.of(f"ipv4:10.0.0.{number}:1"), size_mib * MIB)
        writer = memory.of("ipv4:10.0.1.1:1")
        assert all(memory.take_request(writer, MIB // 16) for _ in range(10 * 16)), hoarded_mib  # 10 MiB in pieces


async def arrive(memory: GrpcMemory, user: str) -> None:
    async with memory.reserve_arrival(user, MIB):
        pass


@pytest.mark.parametrize("users", [["ann"] * 4, list("abcdefgh")])
@pytest.mark.buffers("grpc_announced")
def test_an_announced_request_waits_until_the_earlier_ones_have_arrived(users: list[str]) -> None:
    async def main() -> None:
        memory = GrpcMemory(Mock())
        async with AsyncExitStack() as arriving:
            for user in users:
                await arriving.enter_async_context(memory.reserve_arrival(user, MIB))
            waiting = asyncio.create_task(arrive(memory, "ann"))
            await soon(lambda: memory.requests.actions["paused"] == 1)
            assert not waiting.done()
        await soon(waiting.done)

    run_as_a_broker_does(main())


@pytest.mark.hole("62-idle-calls")
def test_the_idle_calls_of_two_users_leave_room_for_a_third() -> None:
    async def stay_idle(memory: GrpcMemory, user: str) -> None:
        async with memory.reserve_arrival(user, MIB):
            await asyncio.Event().wait()

    async def main() -> None:
        memory = GrpcMemory(Mock())
        idle = [asyncio.create_task(stay_idle(memory, user)) for user in ("ann", "bob") for _ in range(60)]
        await soon(lambda: memory.requests.actions["paused"] >= 2)
        await arrive(memory, "eve")
        assert memory.requests.actions["paused"] == 2  # it has not waited for a reservation to expire
        for task in idle:
            task.cancel()
        await asyncio.wait(idle)

    run_as_a_broker_does(main())


def test_requests_that_turn_out_to_be_small_make_nobody_wait() -> None:
    async def main() -> None:
        memory = GrpcMemory(Mock())
        async with AsyncExitStack() as serving:
            for _ in range(100):
                correct = await serving.enter_async_context(memory.reserve_arrival("ann", MIB))
                correct(100)
                assert memory.requests.actions["paused"] == 0

    run_as_a_broker_does(main())


def test_requests_that_never_arrive_delay_only_their_user_and_not_forever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_memory, "RESERVATION_SECONDS_MAX", 0.01)

    async def main() -> None:
        memory = GrpcMemory(Mock())
        async with memory.reserve_arrival("ann", 1000 * MIB), memory.reserve_arrival("ann", 1000 * MIB):
            await arrive(memory, "bob")
            assert memory.requests.actions["paused"] == 0
            await arrive(memory, "ann")
            assert memory.requests.actions["paused"] == 1

    run_as_a_broker_does(main())


def test_a_produce_stream_waits_while_requests_pile_up_behind_unchecked_batches() -> None:
    async def main() -> None:
        memory = GrpcMemory(Mock())
        assert memory.take_request(memory.of("ipv4:10.0.0.1:1"), 8 * MIB)
        memory.unprepared.set("batch", "ann", MIB)
        waiting = asyncio.create_task(arrive(memory, "ann"))
        assert not (await asyncio.wait([waiting], timeout=0.02))[0]
        memory.unprepared.release("batch")
        await soon(waiting.done)

    run_as_a_broker_does(main())


@pytest.mark.hole("68-backlog")
def test_one_users_backlog_does_not_hold_up_the_others() -> None:
    async def main() -> None:
        memory = GrpcMemory(Mock())
        memory.requests.set(memory.of("ipv4:10.0.0.1:1"), "ann", 8 * MIB)
        memory.unprepared.set("batch", "ann", MIB)
        of_ann = asyncio.create_task(arrive(memory, "ann"))
        await soon(lambda: memory.requests.actions["paused"] == 1)
        of_bob = asyncio.create_task(arrive(memory, "bob"))
        await soon(of_bob.done)
        assert not of_ann.done()
        memory.unprepared.release("batch")
        await of_ann

    run_as_a_broker_does(main())


def test_a_kafka_fetch_gets_no_records_until_memory_is_free(tmp_path: Path) -> None:
    async def main() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as client:
            await broker.create_topic("t", [1])
            batch = await fill(broker, "t", 0, b"x")
            unsent = broker.context.unsent_responses
            other = hold(unsent, "other", 32 * MIB)
            [empty] = partitions_of(await fetch(broker, client, {"t": {0: {}}}))
            assert (empty.error_code, empty.high_watermark, empty.records) == (0, 1, b"")

            client.send("fetch", NEWEST, **fetch_fields(broker, {"t": {0: {}}}, wait_ms=60_000))
            await soon(lambda: unsent.actions["paused"] == 2)
            unsent.release(other)
            unsent.settle()
            _, response = await client.receive()
            assert partitions_of(response)[0].records == batch

    run_as_a_broker_does(main())


def test_closing_a_stalled_connection_may_give_its_user_a_turn_at_once() -> None:
    async def main() -> None:
        errors: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        unsent = UnsentResponses()
        for number in range(7):
            hold(unsent, f"user-{number}", 4 * MIB)
        stalled = hold(unsent, "ann", 3 * MIB, is_reading=False)
        stalled.abort.side_effect = lambda _: unsent.settle()  # as a Kafka connection does
        await unsent.wait_for_turn("ann")
        stalled.abort.assert_called_once()
        assert errors == []

    run_as_a_broker_does(main())
