"""A record that fails is logged, and the producer raises its error unless the program has asked its future."""

import asyncio
import gc
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
from harness.fake_broker import FakeCluster, ProduceFault
from harness.fake_orders import cluster_with_orders
from klamm.client import AsyncProducer, DeliveryFuture, Producer, TopicPartition, tracing
from klamm.client.network.loop_thread import loop_thread
from klamm.client.produce.failures import Failures
from klamm.client.produce.producer_batch import ProducerBatch
from klamm.client.results.accounts import Count
from klamm.client.results.batch_owners import Run
from klamm.client.results.ledger import Ledger
from klamm.client.results.owners import Opener, Owner
from klamm.proto.errors import (
    ErrorCode,
    IllegalStateError,
    InvalidRecordError,
    KafkaError,
    KafkaTimeoutError,
    NetworkError,
    TransactionAbortableError,
    TransactionAbortedError,
)


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=3) as cluster:
        yield cluster


def refuse_all(cluster: FakeCluster, error: ErrorCode = ErrorCode.INVALID_RECORD) -> None:
    cluster.faults.append(ProduceFault(error=error, times=10**6))


def logged(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.name == Failures.__module__]


@pytest.mark.parametrize(
    ("fault", "arguments", "expected"),
    [
        ({"error": ErrorCode.INVALID_RECORD}, {}, InvalidRecordError),
        ({"error": ErrorCode.INVALID_RECORD}, {"acks": 0}, InvalidRecordError),
        ({"error": ErrorCode.NOT_ENOUGH_REPLICAS}, {"delivery_timeout_ms": 50}, KafkaTimeoutError),
        ({"break_stream": True}, {"retries": 0}, NetworkError),
        ({"break_stream": True}, {"acks": 0}, NetworkError),
    ],
)
def test_a_failure_is_logged_and_raised(
    cluster: FakeCluster,
    caplog: pytest.LogCaptureFixture,
    fault: dict[str, Any],
    arguments: dict[str, Any],
    expected: type[KafkaError],
) -> None:
    async def send_with_asyncio() -> None:
        async with AsyncProducer(bootstrap_servers=cluster.bootstrap_servers, **arguments) as producer:
            await producer.send("orders", b"x")
            await producer.flush()

    cluster.faults.append(ProduceFault(**fault, times=10**6))
    with pytest.raises(expected), Producer(bootstrap_servers=cluster.bootstrap_servers, **arguments) as producer:
        producer.send("orders", b"x").add_callback(print)
    with pytest.raises(expected):
        loop_thread().run(send_with_asyncio())
    assert ["orders" in line and expected.__name__ in line for line in logged(caplog)] == [True, True]


@pytest.mark.parametrize(
    "look",
    [
        lambda future: future.get(),
        lambda future: future.add_errback(print),
        lambda future: future.wait() and future.exception,
        lambda future: future.wait() and future.failed(),
        lambda future: future.wait() and future.succeeded(),
        lambda future: future.wait() and future.value,
    ],
)
def test_a_failure_that_was_looked_at_is_not_raised(
    cluster: FakeCluster, look: Callable[[DeliveryFuture], object]
) -> None:
    refuse_all(cluster)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer, suppress(InvalidRecordError):
        look(producer.send("orders", b"x"))
    assert producer._core.failures.count == 1


def test_a_look_counts_only_for_its_record_and_only_after_the_failure(cluster: FakeCluster) -> None:
    refuse_all(cluster)
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
    with pytest.raises(InvalidRecordError, match="'orders', partition 2"), producer:
        first = producer.send("orders", b"x", partition=2)
        second = producer.send("orders", b"y", partition=2)
        assert not first.failed()
        loop_thread().run(producer._core.flushed())
        assert second.failed() and second.failed()


@pytest.mark.parametrize("method", ["flush", "close"])
@pytest.mark.parametrize("keeps_the_last", [False, True])
def test_flush_and_close_raise_the_error_of_a_future_that_was_not_asked(cluster, method, keeps_the_last):
    async def send_with_asyncio():
        producer = AsyncProducer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
        await producer.start()
        futures = [await producer.send("orders", b"x", partition=0) for _ in range(3)]
        del futures[: 2 if keeps_the_last else 3]
        with pytest.raises(InvalidRecordError, match=expected):
            await getattr(producer, method)()
        await producer.close()

    expected = "not asked: 3"
    refuse_all(cluster)
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
    futures = [producer.send("orders", b"x", partition=0) for _ in range(3)]
    del futures[: 2 if keeps_the_last else 3]
    with pytest.raises(InvalidRecordError, match=expected):
        getattr(producer, method)()
    producer.close()
    loop_thread().run(send_with_asyncio())


def test_futures_keep_their_errors_after_flush_has_raised(cluster):
    refuse_all(cluster)
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
    futures = [producer.send("orders", b"x", partition=0) for _ in range(3)]
    with pytest.raises(InvalidRecordError):
        producer.flush()
    assert futures[0].failed()
    producer.close()
    assert [type(future.exception) for future in futures] == [InvalidRecordError] * 3


def test_a_future_that_was_looked_at_does_not_hide_another_one_of_its_batch(cluster):
    refuse_all(cluster)
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
    futures = [producer.send("orders", b"x", partition=0) for _ in range(2)]
    loop_thread().run(producer._core.flushed())
    assert futures[0].failed()
    with pytest.raises(InvalidRecordError):
        producer.close()


def test_flush_and_close_do_not_replace_an_exception(cluster):
    refuse_all(cluster)
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers)
    with pytest.raises(ZeroDivisionError):
        try:
            producer.send("orders", b"x")
            raise ZeroDivisionError
        finally:
            producer.flush()
            producer.close()


def test_in_a_transaction_the_commit_reports_a_failure_and_not_flush(cluster):
    refuse_all(cluster)
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="shop")
    with producer, pytest.raises(TransactionAbortedError), producer.transaction():
        producer.send("orders", b"x")
        producer.flush()


def test_an_errback_that_raises_is_not_a_look(cluster: FakeCluster) -> None:
    refuse_all(cluster)
    with pytest.raises(InvalidRecordError), Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", b"x").add_errback(lambda _: 1 / 0)


def test_a_span_is_not_a_look(cluster: FakeCluster) -> None:
    refuse_all(cluster)
    with pytest.raises(InvalidRecordError), tracing.Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", b"x")


def test_the_exception_of_the_block_is_not_replaced(cluster: FakeCluster, caplog: pytest.LogCaptureFixture) -> None:
    refuse_all(cluster)
    with pytest.raises(ZeroDivisionError), Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", b"x")
        raise ZeroDivisionError
    assert len(logged(caplog)) == 1


def test_records_that_close_gives_up_are_reported(cluster: FakeCluster, caplog: pytest.LogCaptureFixture) -> None:
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
    producer.send("orders", b"x")
    producer.close(timeout=0)
    producer.flush()
    producer.close()
    assert IllegalStateError.__name__ in logged(caplog)[0]


def test_a_transaction_reports_its_own_failures(cluster: FakeCluster) -> None:
    refuse_all(cluster)
    with Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="shop") as producer:
        with pytest.raises(TransactionAbortedError), producer.transaction():
            producer.send("orders", b"x")
        producer.begin_transaction()
        producer.send("orders", b"x")
        with pytest.raises(TransactionAbortableError):
            producer.commit_transaction()


@pytest.mark.job("sdk")
def test_batches_behind_a_refused_one_name_its_reason(cluster):
    held = asyncio.Event()
    full = ProduceFault(error=ErrorCode.KAFKA_STORAGE_ERROR, message="the disk is full", held=held)
    behind = ProduceFault(error=ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    arguments = {"linger_ms": 0, "retry_backoff_ms": 60_000, "delivery_timeout_ms": 500, "batch_size": 1}
    with Producer(bootstrap_servers=cluster.bootstrap_servers, **arguments) as producer:
        producer.send("orders", b"x", partition=0).get()  # the first batch travels alone
        cluster.faults += [full, behind]
        futures = [producer.send("orders", b"x", partition=0) for _ in range(2)]
        assert not futures[0].wait(0.1)
        loop_thread().loop.call_soon_threadsafe(held.set)
        assert ["the disk is full" in str(future.wait() and future.exception) for future in futures] == [True, True]


def test_a_timeout_before_the_first_response_names_the_addresses(cluster):
    cluster.metadata_takes_s = 0.5
    with Producer(bootstrap_servers=cluster.bootstrap_servers, max_block_ms=1) as producer:
        for delay in (None, 1):
            with pytest.raises(KafkaTimeoutError, match=f"answered yet at .*127.0.0.1:{cluster.brokers[0].port}"):
                producer.send("orders", b"x", delay=delay)


def test_an_abort_is_no_failure(cluster: FakeCluster, caplog: pytest.LogCaptureFixture) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="shop", linger_ms=60_000) as producer:
        producer.begin_transaction()
        producer.send("orders", b"x")
        producer.abort_transaction()
    assert not logged(caplog)


def test_a_transaction_that_nobody_ends_is_reported(cluster: FakeCluster, caplog: pytest.LogCaptureFixture) -> None:
    refuse_all(cluster)
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="shop")
    with pytest.raises(InvalidRecordError), producer:
        producer.begin_transaction()
        producer.send("orders", b"x").wait()
    assert "transaction_aborted_by_close" in caplog.text


@pytest.mark.job("slow")
def test_many_failures_fill_neither_the_log_nor_the_memory(caplog: pytest.LogCaptureFixture) -> None:
    failures = Failures(Ledger(Opener()), lambda: True)
    error = InvalidRecordError("no key")

    async def fail() -> None:
        for number in range(5000):
            batch = ProducerBatch(TopicPartition(f"topic-{number}", 0), None, 0, 0)
            batch.record_count = 1
            batch.owners.runs.append(Run(0, Owner(), 0.0))
            failures.add(batch, error)
        failures.end_log_interval()

    asyncio.run(fail())
    assert len(logged(caplog)) == 11
    assert "records=4990" in logged(caplog)[-1]
    assert sum(type(alive) is Count and alive.first.error is error for alive in gc.get_objects()) == 1
    with pytest.raises(InvalidRecordError, match="5000"):
        failures.ledger.raise_unreported(None)
