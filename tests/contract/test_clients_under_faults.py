"""The kit reproduces the bugs A, B, C and E of docs/reference/known-problems.md, which the libraries have with
Kafka too.

Most tests also show the remedy that the page gives. With another version of a library than the page names, a test that
no longer sees the bug is skipped, and says so.
"""

import asyncio
import importlib.metadata
import re
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import aiokafka
import kafka
import pytest
from harness.waiting import WAIT_S
from klamm.testing import Kit

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "known-problems.md"
ORDERS = aiokafka.TopicPartition("orders", 0)


def expect_bug(letter: str, library: str, seen: object, buggy: object) -> None:
    installed = importlib.metadata.version(library)
    [described] = set(re.findall(rf"{library} (\d+\.\d+\.\d+)", PAGE.read_text(encoding="utf-8")))
    if seen != buggy and installed != described:
        pytest.skip(
            f"{library} {installed} seems to have fixed bug {letter}: the test saw {seen!r}, and {buggy!r} with "
            f"{described}. Update {PAGE.name}."
        )
    assert seen == buggy, f"the kit no longer reproduces bug {letter} of {library} {installed}"


def run[T](program: Coroutine[Any, Any, T]) -> T:
    return asyncio.run(asyncio.wait_for(program, WAIT_S))


def run_blocking[T](program: Callable[[], T]) -> T:
    result: Future[T] = Future()

    def work() -> None:
        try:
            result.set_result(program())
        except Exception as error:  # noqa: BLE001 - the test's thread raises it
            result.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    return result.result(WAIT_S)


def log_of(klamm: Kit) -> str:
    return "".join(record.text for record in klamm.topic("orders").records())


def python_producer(klamm: Kit, **settings: Any) -> Any:
    return closing(kafka.KafkaProducer(**klamm.client_settings("kafka-python"), **settings))


def python_send(producer: Any, value: str) -> str:
    """Returns "ok", or the name of the error."""
    try:
        producer.send("orders", value.encode()).get()
    except kafka.errors.KafkaError as error:
        return type(error).__name__
    return "ok"


def aio_producer(klamm: Kit, **settings: Any) -> Any:
    return aiokafka.AIOKafkaProducer(**klamm.client_settings("aiokafka"), retry_backoff_ms=10, **settings)


async def aio_send(producer: Any, value: str) -> str:
    """Returns "ok", or the name of the error."""
    try:
        await producer.send_and_wait("orders", value.encode())
    except aiokafka.errors.KafkaError as error:
        return type(error).__name__
    return "ok"


async def commit_with_new_producer(klamm: Kit, value: str) -> None:
    async with aio_producer(klamm, transactional_id="billing-1") as producer, producer.transaction():
        await producer.send("orders", value.encode())


def test_a_kafka_python_fails_all_records_after_a_refused_one(klamm: Kit) -> None:
    def program(values: str) -> list[str]:
        with python_producer(klamm) as producer:
            return [python_send(producer, value) for value in values]

    klamm.topic("orders")
    klamm.on("Produce", nth=2).error("MESSAGE_TOO_LARGE")
    expect_bug("A", "kafka-python", run_blocking(lambda: program("0123")), ["ok", *["MessageSizeTooLargeError"] * 3])
    assert (run_blocking(lambda: program("4")), log_of(klamm)) == (["ok"], "04")


def test_a_aiokafka_fails_the_records_of_the_partition_after_a_refused_one(klamm: Kit) -> None:
    async def program(values: str) -> list[str]:
        async with aio_producer(klamm, enable_idempotence=True) as producer:
            return [await aio_send(producer, value) for value in values]

    klamm.topic("orders")
    klamm.on("Produce", nth=2).error("MESSAGE_TOO_LARGE")
    buggy = ["ok", "MessageSizeTooLargeError", *["OutOfOrderSequenceNumber"] * 2]
    expect_bug("A", "aiokafka", run(program("0123")), buggy)
    assert (run(program("4")), log_of(klamm)) == (["ok"], "04")


@pytest.mark.klamm_allow_warnings("incomplete_transaction")
def test_b_aiokafka_commits_a_transaction_that_lacks_a_record(klamm: Kit) -> None:
    async def program() -> str:
        async with aio_producer(klamm, transactional_id="billing-1") as producer:
            await producer.begin_transaction()
            for value in "01":
                await aio_send(producer, value)  # the program does not look at the result
            with suppress(aiokafka.errors.KafkaError):
                await producer.commit_transaction()
                return "committed"
            return "raised"

    klamm.topic("orders")
    klamm.on("Produce", nth=2).error("MESSAGE_TOO_LARGE")
    expect_bug("B", "aiokafka", (run(program()), log_of(klamm)), ("committed", "0"))
    run(commit_with_new_producer(klamm, "2"))
    assert log_of(klamm) == "02"


def test_b_kafka_python_loses_the_records_of_the_transaction_after_an_abort(klamm: Kit) -> None:
    def abort_and_go_on() -> str:
        with python_producer(klamm, transactional_id="billing-1") as producer:
            producer.init_transactions()
            producer.begin_transaction()
            assert [python_send(producer, value) for value in "01"] == ["ok", "MessageSizeTooLargeError"]
            producer.abort_transaction()
            producer.begin_transaction()
            return python_send(producer, "2")  # whether a commit would return or raise now depends on timing

    klamm.topic("orders")
    klamm.on("Produce", nth=2).error("MESSAGE_TOO_LARGE")
    expect_bug("B", "kafka-python", run_blocking(abort_and_go_on), "OutOfOrderSequenceNumberError")


def test_c_aiokafka_commits_records_that_the_program_has_aborted(klamm: Kit) -> None:
    async def program(*, goes_on: bool) -> None:
        klamm.on("AddOffsetsToTxn").error("GROUP_AUTHORIZATION_FAILED")
        async with aio_producer(klamm, transactional_id="billing-1") as producer:
            await producer.begin_transaction()
            await producer.send_and_wait("orders", b"x")
            with pytest.raises(aiokafka.errors.GroupAuthorizationFailedError):
                await producer.send_offsets_to_transaction({ORDERS: 1}, "billing")
            await producer.abort_transaction()
            if goes_on:
                async with producer.transaction():
                    await producer.send("orders", b"1")

    klamm.topic("orders")
    run(program(goes_on=True))
    expect_bug("C", "aiokafka", log_of(klamm), "x1")
    run(program(goes_on=False))
    run(commit_with_new_producer(klamm, "2"))
    assert log_of(klamm) == "x12"


def test_e_aiokafka_takes_an_error_of_the_coordinator_for_nothing_committed(klamm: Kit) -> None:
    def consumer_of(**settings: Any) -> Any:
        made = aiokafka.AIOKafkaConsumer(
            **klamm.client_settings("aiokafka"), group_id="billing", enable_auto_commit=False, **settings
        )
        made.assign([ORDERS])
        return made

    async def commit() -> None:
        async with consumer_of() as consumer:
            await consumer.commit({ORDERS: 2})

    async def first_position() -> int:
        klamm.on("OffsetFetch").error("COORDINATOR_LOAD_IN_PROGRESS", whole_response=True)
        async with consumer_of() as consumer:
            return int(await consumer.position(ORDERS))

    async def first_record_without_reset() -> int:
        klamm.on("OffsetFetch").error("COORDINATOR_LOAD_IN_PROGRESS", whole_response=True)
        async with consumer_of(auto_offset_reset="none") as consumer:
            with pytest.raises(aiokafka.errors.NoOffsetForPartitionError):
                await consumer.getone()
            return int((await consumer.getone()).offset)

    klamm.topic("orders").seed(list("01234567"))
    run(commit())
    expect_bug("E", "aiokafka", run(first_position()), 8)
    assert run(first_record_without_reset()) == 2
