"""The SDK under the faults of docs/reference/known-problems.md. A to I are the letters in known-problems.md.

Each test is one program, and runs with one fault at a time. By default only the faults in `QUICK` are tried, with the
blocking clients. ALL_FAULTS=1 tries all, also with the async clients. That takes some minutes, because many
wait for a time-out.
"""

import asyncio
import functools
import os
from collections.abc import Callable, Coroutine, Iterable
from contextlib import AsyncExitStack, suppress
from typing import Any

import pytest
from klamm.client import AsyncConsumer, AsyncProducer, Consumer, KafkaError, Producer, TopicPartition
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.proto import errors
from klamm.testing import Kit

type AsyncTest = Callable[..., Coroutine[Any, Any, None]]

TRIES_ALL = bool(os.environ.get("ALL_FAULTS"))
ORDERS = TopicPartition("orders", 0)
ACTIONS = {
    "lost": Action(kind="lose_response"),
    "dropped": Action(kind="lose_request"),
    "slow": Action(kind="no_response"),
    "late": Action(kind="late", seconds=3600),  # until the test removes it
}
ON_THE_WAY = "lost dropped slow"
COORDINATOR = "NOT_COORDINATOR COORDINATOR_NOT_AVAILABLE COORDINATOR_LOAD_IN_PROGRESS"
LEADER = "NOT_LEADER_OR_FOLLOWER KAFKA_STORAGE_ERROR"
TEMPORARY = (
    f"{ON_THE_WAY} late {LEADER} NOT_ENOUGH_REPLICAS REQUEST_TIMED_OUT+work NOT_ENOUGH_REPLICAS_AFTER_APPEND+work"
)
QUICK = {
    "Produce": "lost late NOT_ENOUGH_REPLICAS MESSAGE_TOO_LARGE",
    "InitProducerId": "lost late",
    "TxnOffsetCommit": "late GROUP_AUTHORIZATION_FAILED",
    "EndTxn": "lost late",
    "OffsetFetch": "COORDINATOR_LOAD_IN_PROGRESS",
    "ListOffsets": "NOT_LEADER_OR_FOLLOWER",
    "Fetch": "NOT_LEADER_OR_FOLLOWER",
}


def cells(**faults: str) -> pytest.MarkDecorator:
    """Takes the names of faults by API: a key of `ACTIONS`, or an error, with "+work" if it comes after the work."""
    return pytest.mark.parametrize(
        "cell",
        [
            pytest.param((api, name, is_async), id=f"{api}-{name}{'-async' * is_async}")
            for api, names in faults.items()
            for name in names.split()
            for is_async in (False, True)
            if TRIES_ALL or (name in QUICK.get(api, "").split() and not is_async)
        ],
        indirect=True,
    )


def only_with_all_faults(test: AsyncTest) -> AsyncTest | None:
    return test if TRIES_ALL else None


def closes_clients(test: AsyncTest) -> AsyncTest:
    @functools.wraps(test)
    async def run(cell: Cell, **arguments: Any) -> None:
        async with cell.clients:
            await test(cell, **arguments)

    return run


class Client:
    """A blocking or an async client, all of whose methods are awaited. So each program is written once."""

    def __init__(self, client: Any) -> None:
        self.real = client

    def __getattr__(self, name: str) -> Callable[..., Coroutine[Any, Any, Any]]:
        async def call(*arguments: Any, **options: Any) -> Any:
            result = getattr(self.real, name)(*arguments, **options)
            return await result if asyncio.iscoroutine(result) else result

        return call


class Cell:
    """One fault, and the clients that it is aimed at."""

    def __init__(self, klamm: Kit, api: str, name: str, is_async: bool) -> None:
        error, _, after_work = name.partition("+")
        self.klamm = klamm
        self.api = api
        self.name = name
        self.orders = klamm.topic("orders")
        self.clients = AsyncExitStack()
        self._action = ACTIONS.get(name) or Action(kind="error", error=error, after_work=bool(after_work))
        self._is_async = is_async
        self._settings = {**klamm.client_settings("klamm"), "client_id": "shop"}
        if name == "slow":
            self._settings["request_timeout_ms"] = 3000

    def aim(self, nth: int = 1) -> None:
        self.fault = self.klamm.add_fault(FaultRule(Selector(api=self.api, client="shop", nth=nth), self._action))

    async def let_late_request_arrive(self) -> None:
        if self.name == "late":
            self.fault.remove()
            seen = functools.partial(self.klamm.requests, self.api)
            await self.klamm.aio.wait_until(lambda: all(each.outcome != "pending" for each in seen()))

    async def producer(self, **settings: Any) -> Client:
        """Each record is a batch of its own."""
        return await self._started((AsyncProducer if self._is_async else Producer), batch_size=1, **settings)

    async def consumer(self, *topics: str, **settings: Any) -> Client:
        short = {"heartbeat_interval_ms": 100, "session_timeout_ms": 6000, "max_poll_interval_ms": 6000}
        kind = functools.partial(AsyncConsumer if self._is_async else Consumer, *topics)
        return await self._started(kind, **{"enable_auto_commit": False, **short, **settings})

    async def _started(self, kind: Callable[..., Any], **settings: Any) -> Client:
        client = Client(kind(**self._settings, **settings))
        if self._is_async:
            await client.start()
        self.clients.push_async_callback(client.close)
        return client

    def log(self) -> str:
        """What a reader of committed records gets."""
        return "".join(record.text for record in self.orders.records())

    def seed(self, committed: int) -> None:
        """Writes the records 0 to 7, and commits this offset for the group."""
        self.orders.seed(list("01234567"))
        with Consumer(**self.klamm.client_settings("klamm"), group_id="billing") as consumer:
            consumer.commit({ORDERS: committed})

    def committed(self) -> int | None:
        with Consumer(**self.klamm.client_settings("klamm"), group_id="billing") as consumer:
            found = consumer.committed(ORDERS)
        assert found is None or isinstance(found, int)
        return found


@pytest.fixture
def cell(klamm: Kit, request: pytest.FixtureRequest) -> Cell:
    return Cell(klamm, *request.param)


async def send(producer: Client, values: Iterable[str]) -> dict[str, str]:
    """Returns the records that have failed, with the names of their errors."""
    futures = {value: await producer.send("orders", value.encode()) for value in values}
    with suppress(KafkaError):  # each future is checked below
        await producer.flush()
    return {value: each.exception.error_code.name for value, each in futures.items() if each.exception}


async def read(consumer: Client, until: str = "7") -> str:
    values = ""
    while not values.endswith(until):
        polled = await consumer.poll(30_000, 1)
        assert polled, f"nothing came after {values!r}"
        values += polled[ORDERS][0].value.decode()
    return values


# --- producers -------------------------------------------------------------------------------------------------------


@cells(Produce=TEMPORARY, InitProducerId=f"{ON_THE_WAY} late", Metadata=ON_THE_WAY)
@closes_clients
async def test_each_record_is_written_once_and_in_order(cell: Cell) -> None:
    producer = await cell.producer()
    cell.aim(nth=2 if cell.api == "Produce" else 1)
    assert await send(producer, "01234567") == {}
    await cell.let_late_request_arrive()
    assert cell.log() == "01234567"


@only_with_all_faults
@cells(Produce=TEMPORARY)
@closes_clients
async def test_without_idempotence_no_record_is_lost(cell: Cell) -> None:
    producer = await cell.producer(enable_idempotence=False)
    await send(producer, "0")
    cell.aim()
    assert await send(producer, "1234567") == {}
    await cell.let_late_request_arrive()
    print("the log:", cell.log())  # for the table; it depends on timing
    assert set(cell.log()) == set("01234567")


@cells(Produce="MESSAGE_TOO_LARGE UNKNOWN_SERVER_ERROR TOPIC_AUTHORIZATION_FAILED")
@closes_clients
async def test_a_a_refused_record_fails_alone(cell: Cell) -> None:
    producer = await cell.producer()
    cell.aim(nth=2)
    assert await send(producer, "012345") | await send(producer, "67") == {"1": cell.name}
    assert cell.log() == "0234567"


# --- transactions ----------------------------------------------------------------------------------------------------


@cells(
    Produce=TEMPORARY,
    FindCoordinator=f"{ON_THE_WAY} COORDINATOR_NOT_AVAILABLE",
    **dict.fromkeys(("InitProducerId", "TxnOffsetCommit", "EndTxn"), f"{ON_THE_WAY} late {COORDINATOR}"),
)
@closes_clients
async def test_d_f_transactions_end_as_the_program_says(cell: Cell) -> None:
    cell.aim()
    producer = await cell.producer(transactional_id="billing-1")
    await producer.begin_transaction()
    assert await send(producer, "01") == {}
    await producer.send_offsets_to_transaction({ORDERS: 1}, "billing")
    await producer.commit_transaction()

    await producer.begin_transaction()
    assert await send(producer, "2") == {}
    await cell.let_late_request_arrive()
    assert await send(producer, "3") == {}
    await producer.abort_transaction()

    await producer.begin_transaction()
    assert await send(producer, "45") == {}
    await producer.commit_transaction()
    assert (cell.log(), cell.committed()) == ("0145", 1)


@cells(TxnOffsetCommit="late")
@closes_clients
async def test_f_late_offsets_do_not_replace_newer_ones_of_their_transaction(cell: Cell) -> None:
    producer = await cell.producer(transactional_id="billing-1")
    cell.aim()
    await producer.begin_transaction()
    for offset in (1, 2):
        await producer.send_offsets_to_transaction({ORDERS: offset}, "billing")
    await cell.let_late_request_arrive()
    await producer.commit_transaction()
    assert cell.committed() == 2


@cells(
    Produce="MESSAGE_TOO_LARGE UNKNOWN_SERVER_ERROR TOPIC_AUTHORIZATION_FAILED",
    TxnOffsetCommit="GROUP_AUTHORIZATION_FAILED",
)
@closes_clients
async def test_b_c_a_refusal_aborts_its_transaction_and_no_other(cell: Cell) -> None:
    producer = await cell.producer(transactional_id="billing-1")
    await producer.begin_transaction()
    await send(producer, "0")
    cell.aim()
    with pytest.raises(errors.TransactionAbortableError):
        await producer.send("orders", b"1")  # the program does not look at the result
        await producer.send_offsets_to_transaction({ORDERS: 1}, "billing")
        await producer.commit_transaction()
    with pytest.raises(errors.TransactionAbortableError):
        await producer.commit_transaction()
    await producer.abort_transaction()

    await producer.begin_transaction()
    assert await send(producer, "23") == {}
    await producer.commit_transaction()
    assert (cell.log(), cell.committed()) == ("23", None)


# --- consumers -------------------------------------------------------------------------------------------------------


@cells(
    FindCoordinator=f"{ON_THE_WAY} COORDINATOR_NOT_AVAILABLE",
    **dict.fromkeys(("JoinGroup", "SyncGroup"), f"{ON_THE_WAY} {COORDINATOR} REBALANCE_IN_PROGRESS"),
    **dict.fromkeys(("OffsetFetch", "OffsetCommit"), f"{ON_THE_WAY} {COORDINATOR}"),
    Fetch=f"{ON_THE_WAY} {LEADER}",
    Metadata=ON_THE_WAY,
)
@closes_clients
async def test_e_a_group_goes_on_at_its_committed_offset(cell: Cell) -> None:
    cell.seed(committed=2)
    cell.aim(nth=2 if cell.api == "JoinGroup" else 1)  # the first one only gets a member id
    consumer = await cell.consumer("orders", group_id="billing")
    assert await read(consumer) == "234567"
    await consumer.commit()
    assert cell.committed() == 8


@cells(ListOffsets=f"{ON_THE_WAY} {LEADER}")
@closes_clients
async def test_g_offsets_that_are_looked_up_are_right(cell: Cell) -> None:
    cell.seed(committed=2)
    consumer = await cell.consumer(auto_offset_reset="earliest")
    for look_up, offset in ((consumer.beginning_offsets, 0), (consumer.end_offsets, 8)):
        cell.aim()
        assert await look_up([ORDERS]) == {ORDERS: offset}
    cell.aim()
    await consumer.assign([ORDERS])
    assert await read(consumer) == "01234567"


@only_with_all_faults
@cells(Heartbeat="lost NOT_COORDINATOR REBALANCE_IN_PROGRESS UNKNOWN_MEMBER_ID ILLEGAL_GENERATION")
@closes_clients
async def test_a_member_reads_again_only_if_it_has_lost_its_partitions(cell: Cell) -> None:
    cell.seed(committed=2)
    consumer = await cell.consumer("orders", group_id="billing", enable_auto_commit=True)
    assert await read(consumer) == "234567"
    cell.aim()

    async def has_gone_on() -> bool:
        """A later request shows that the member has acted on the response."""
        again.extend((await consumer.poll(100)).get(ORDERS, ()))
        last = cell.klamm.requests("Heartbeat")[-1]
        return bool(cell.fault.hits) and not last.fault and not last.error

    again: list[Any] = []
    await cell.klamm.aio.wait_until(has_gone_on)
    cell.orders.seed(["8"])
    values = "".join(each.value.decode() for each in again) + await read(consumer, until="8")
    assert values == ("2345678" if cell.name in ("UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION") else "8")


@only_with_all_faults
@cells(Fetch="OFFSET_OUT_OF_RANGE")
@closes_clients
async def test_h_an_offset_out_of_range_is_reset(cell: Cell) -> None:
    cell.seed(committed=2)
    cell.aim()
    consumer = await cell.consumer("orders", group_id="billing")

    async def is_at_the_end() -> bool:
        assert not await consumer.poll(100)
        return await consumer.assignment() == {ORDERS} and await consumer.position(ORDERS) == 8

    await cell.klamm.aio.wait_until(is_at_the_end)


@only_with_all_faults
@cells(Fetch="OFFSET_OUT_OF_RANGE CORRUPT_MESSAGE")
@closes_clients
async def test_a_refused_fetch_raises_once(cell: Cell) -> None:
    cell.seed(committed=2)
    cell.aim()
    consumer = await cell.consumer("orders", group_id="billing", auto_offset_reset="none")
    with pytest.raises(errors.ERROR_TABLE[errors.ErrorCode[cell.name]]):
        await read(consumer)
    assert await read(consumer) == "234567"


@only_with_all_faults
@cells(OffsetCommit="REBALANCE_IN_PROGRESS UNKNOWN_MEMBER_ID")
@closes_clients
async def test_a_refused_commit_raises(cell: Cell) -> None:
    cell.seed(committed=2)
    consumer = await cell.consumer("orders", group_id="billing")
    await read(consumer)
    cell.aim()
    with pytest.raises(errors.CommitFailedError):
        await consumer.commit()
    assert cell.committed() == 2


@only_with_all_faults
@cells(OffsetCommit="lost NOT_COORDINATOR REBALANCE_IN_PROGRESS")
@closes_clients
async def test_automatic_commits_catch_up(cell: Cell) -> None:
    cell.seed(committed=2)
    cell.aim()
    consumer = await cell.consumer("orders", group_id="billing", enable_auto_commit=True, auto_commit_interval_ms=100)
    assert await read(consumer) == "234567"

    async def has_committed() -> bool:
        assert not await consumer.poll(100)
        return cell.committed() == 8

    await cell.klamm.aio.wait_until(has_committed)


@only_with_all_faults
@cells(OffsetCommit="REBALANCE_IN_PROGRESS UNKNOWN_MEMBER_ID")
@closes_clients
async def test_i_a_refused_commit_at_close_is_only_logged(cell: Cell, caplog: pytest.LogCaptureFixture) -> None:
    cell.seed(committed=2)
    consumer = await cell.consumer("orders", group_id="billing", enable_auto_commit=True)
    await read(consumer)
    cell.aim()
    await consumer.close()
    assert (cell.committed(), "commit_failed" in caplog.text) == (2, True)
