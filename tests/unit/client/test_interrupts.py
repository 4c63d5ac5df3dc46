"""Ctrl-C, or another exception from a signal handler, at any point: no record is lost, and no lock stays held."""

import asyncio
import contextlib
import gc
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_orders import cluster_with_orders, fill
from harness.record_batches import InterruptibleBuilder
from harness.sdk_transactions import World
from klamm.client import Consumer, ConsumerRecord, DeliveryFuture, Producer, TopicPartition
from klamm.client.consume.positions import PartitionPosition
from klamm.client.network.loop_thread import is_mine, loop_thread
from klamm.client.produce.lifetime import close_core
from klamm.client.produce.partition_queue import PartitionQueue
from klamm.client.produce.transaction_manager import State
from klamm.client.transactions import BlockingTransactionBlock
from klamm.proto.errors import IllegalStateError
from klamm.proto.records.codec import build_batch, new_builder
from unit.client.interrupt import Interrupt

PARTITIONS = [TopicPartition("orders", number) for number in range(2)]


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=len(PARTITIONS)) as cluster:
        yield cluster


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 10
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.001)


def polled(consumer: Consumer) -> list[ConsumerRecord]:
    return [record for records in consumer.poll(20_000).values() for record in records]


def iterated(consumer: Consumer) -> list[ConsumerRecord]:
    return [record for record in [next(consumer, None)] if record is not None]


@pytest.mark.job("sdk")
@pytest.mark.parametrize("read", [polled, iterated])
def test_what_was_taken_and_not_given_out_comes_again(
    cluster: FakeCluster, read: Callable[[Consumer], list[ConsumerRecord]]
) -> None:
    for partition in range(len(PARTITIONS)):
        fill(cluster, partition, 4, batch=2)
    with Consumer(
        bootstrap_servers=cluster.bootstrap_servers,
        max_poll_records=5,
        fetch_max_wait_ms=10,
        consumer_timeout_ms=20_000,
        value_deserializer=lambda value: int(value),
    ) as consumer:
        consumer.assign(PARTITIONS)
        positions = consumer._core.positions
        chance = 0
        happened = True
        while happened:
            chance += 1
            consumer.seek_to_beginning()
            wait_until(lambda: all(position.has_data for position in positions.values()))
            found: list[ConsumerRecord] = []
            with Interrupt(chance) as interrupt:
                found += read(consumer)
            happened = interrupt.happened
            for partition in PARTITIONS:
                given = sum(record.partition == partition.partition for record in found)
                assert consumer.position(partition) == given, f"chance {chance}"
            while len(found) < 4 * len(PARTITIONS):
                more = read(consumer)
                assert more, f"chance {chance}: {len(found)} records, and no more come"
                found += more
            for partition in range(len(PARTITIONS)):
                assert [record.value for record in found if record.partition == partition] == [0, 1, 2, 3], chance
        assert chance > 50


@pytest.mark.job("slow")
@pytest.mark.parametrize("collects", [True, False])
def test_the_garbage_collector_is_as_it_was_before_a_poll(cluster: FakeCluster, collects: bool) -> None:
    fill(cluster, 0, 4, batch=2)
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, fetch_max_wait_ms=10) as consumer:
        consumer.assign(PARTITIONS)
        position = consumer._core.positions[PARTITIONS[0]]
        chance = 0
        happened = True
        while happened:
            chance += 1
            consumer.seek_to_beginning()
            wait_until(lambda: position.has_data)
            with Interrupt(chance) as interrupt:
                if collects:
                    gc.enable()
                try:
                    consumer.poll(20_000)
                finally:
                    collected = gc.isenabled()
            happened = interrupt.happened
            assert collected == collects, chance
        assert chance > 50


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # in a generator that is dropped
def test_a_seek_is_done_or_not_done() -> None:
    chance = 0
    happened = True
    builder = new_builder(1000)
    builder.append(0, 1000, None, b"x", [])
    batch = bytes(build_batch(builder, 0))
    while happened:
        chance += 1
        position = PartitionPosition(PARTITIONS[0], reset=None)
        position.seek(0)
        position.add(batch)
        with Interrupt(chance) as interrupt:
            position.seek(5)
        happened = interrupt.happened
        assert (position.position, position.fetch_offset, position.has_data) in [(0, 1, True), (5, 5, False)], chance
    assert chance > 1


@pytest.mark.parametrize("sent_before", [0, 2], ids=["a new batch", "an open batch"])
def test_a_send_that_was_broken_off_spoils_no_batch(cluster: FakeCluster, sent_before: int) -> None:
    chance = 0
    happened = True
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000) as producer:
        producer.partitions_for("orders")
        producer._core._accumulator._new_builder = InterruptibleBuilder
        while happened:
            chance += 1
            before = [b"%d before %d" % (chance, number) for number in range(sent_before)]
            futures = [producer.send("orders", value, partition=0) for value in before]
            with Interrupt(chance) as interrupt:
                producer.send("orders", b"%d" % chance, partition=0)
            happened = interrupt.happened
            futures.append(producer.send("orders", b"%d after" % chance, partition=0))
            producer.flush(5)
            values = cluster.partition("orders").values()
            of_this = [value for value in values if value is not None and int(value.split()[0]) == chance]
            assert [value for value in of_this if value != b"%d" % chance] == [*before, b"%d after" % chance]
            assert [values[future.get().offset] for future in futures] == [*before, b"%d after" % chance]
            assert producer._core._accumulator.used_bytes == 0
    assert chance > 5


def test_a_batch_is_made_sound_before_another_thread_may_append_to_it(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000) as producer:
        producer.partitions_for("orders")
        accumulator = producer._core._accumulator
        futures = [producer.send("orders", b"before", partition=0)]
        close_open_batch = accumulator.close_open_batch
        others: list[threading.Thread] = []

        def close(queue: PartitionQueue) -> None:
            accumulator.used_bytes = used_bytes
            other = threading.Thread(target=lambda: futures.append(producer.send("orders", b"other", partition=0)))
            other.start()
            others.append(other)
            other.join(0.01)  # long enough, if it had the lock
            assert len(futures) == 1
            close_open_batch(queue)

        used_bytes = accumulator.used_bytes
        accumulator.used_bytes = Unaddable(used_bytes)
        with monkeypatch.context() as patched:
            patched.setattr(accumulator, "close_open_batch", close)
            with pytest.raises(KeyboardInterrupt):
                producer.send("orders", b"broken off", partition=0)
        (other,) = others
        other.join(10)
        futures.append(producer.send("orders", b"after", partition=0))
        producer.flush(10)
        assert cluster.partition("orders").values() == [b"before", b"broken off", b"other", b"after"]
        assert [future.get().offset for future in futures] == [0, 2, 3]


class Unaddable(int):
    """An integer that raises when something is added to it."""

    def __add__(self, _: int) -> int:
        raise KeyboardInterrupt


@pytest.mark.job("slow")
@pytest.mark.parametrize("sent_before", [0, 2], ids=["a new batch", "an open batch"])
@pytest.mark.parametrize("what", ["flush", "send", "get", "wait"])
def test_a_signal_handler_that_uses_the_producer_does_not_hang_and_spoils_nothing(
    cluster: FakeCluster, what: str, sent_before: int
) -> None:
    refused = 0

    def use() -> None:
        nonlocal refused
        try:
            if what == "flush":
                producer.flush(5)
            elif what == "wait":
                loop_thread().run(asyncio.sleep(0.01), 5)
            else:
                futures.append(producer.send("orders", b"%d" % chance, partition=0))
                if what == "get":
                    futures[-1].get(5)
        except IllegalStateError as error:
            assert "signal handler" in str(error)
            refused += 1

    def work() -> None:
        nonlocal chance
        happened = True
        while happened:
            chance += 1
            futures.extend(producer.send("orders", b"%d" % chance, partition=0) for _ in range(sent_before))
            with Interrupt(chance, use) as interrupt:
                futures.append(producer.send("orders", b"%d" % chance, partition=0))
            happened = interrupt.happened
            producer.flush(5)
            values = cluster.partition("orders").values()
            assert len(values) == len(futures)
            assert {future.get().offset for future in futures} == set(range(len(values)))
            assert producer._core._accumulator.used_bytes == 0
        done.set()

    chance, futures, done = 0, list[DeliveryFuture](), threading.Event()
    linger_ms = 0 if what == "get" else 60_000
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=linger_ms) as producer:
        producer.partitions_for("orders")
        producer._core._accumulator._new_builder = InterruptibleBuilder
        thread = threading.Thread(target=work, daemon=True)  # a hanging thread is left behind
        thread.start()
        thread.join(60)
        assert done.is_set(), f"chance {chance}"
    assert chance > 5
    assert refused


class StruckLock:
    """A lock that interrupts its user after each of the calls with these numbers, counted from 1."""

    def __init__(self, lock: threading.RLock, strikes: set[int]) -> None:
        self.lock, self.strikes, self.calls, self.thread = lock, strikes, 0, threading.get_ident()

    def _after(self, result: Any) -> Any:
        if threading.get_ident() == self.thread:
            self.calls += 1
            if self.calls in self.strikes:
                self.strikes.remove(self.calls)
                raise KeyboardInterrupt
        return result

    def acquire(self) -> Any:
        return self._after(self.lock.acquire())

    def release(self) -> None:
        self._after(self.lock.release())

    def _is_owned(self) -> Any:
        return self._after(self.lock._is_owned())  # type: ignore[attr-defined]

    def __enter__(self) -> None:
        self.lock.acquire()

    def __exit__(self, *_: object) -> None:
        self.lock.release()


class NotingLock(StruckLock):
    """Notes when it is released."""

    def __init__(self, lock: threading.RLock, calls: list[str]) -> None:
        super().__init__(lock, set())
        self.noted = calls

    def release(self) -> None:
        self.noted.append("release")
        super().release()


def test_the_sender_is_notified_of_a_batch_before_a_signal_handler_may_add_to_it(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A handler that added to a batch of which nobody was told, and then waited for it, would wait for ever."""
    calls: list[str] = []
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.partitions_for("orders")
        core = producer._core
        with monkeypatch.context() as patched:
            patched.setattr(core._accumulator, "lock", NotingLock(core._accumulator.lock, calls))
            patched.setattr(core._sender, "wake", lambda: calls.append("wake"))
            future = producer.send("orders", b"first of its batch", partition=0)
        assert calls == ["wake", "release"]
        core._sender.wake()
        assert future.get(10).offset == 0


@pytest.mark.job("slow")
@pytest.mark.parametrize("strikes", [{1, 2}, {1, 3}, {2, 3}], ids=str)
def test_two_signals_one_after_the_other_hold_nothing_up(cluster: FakeCluster, strikes: set[int]) -> None:
    # After acquire, or acquire and release, come _is_owned and perhaps release, to recover from the first signal.
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=0) as producer:
        producer.send("orders", b"before", partition=0).get(5)
        wait_until(lambda: producer._core._sender._tick is None)  # nothing else wakes the sender then
        accumulator = producer._core._accumulator
        lock = accumulator.lock
        struck = accumulator.lock = StruckLock(lock, set(strikes))
        with pytest.raises(KeyboardInterrupt):
            producer.send("orders", b"broken off", partition=0)
        assert not struck.strikes, "there was no second signal"
        accumulator.lock = lock
        assert not is_mine(lock)
        producer.send("orders", b"after", partition=0).get(5)  # without a flush, which would wake the sender
        values = cluster.partition("orders").values()
        assert [value for value in values if value != b"broken off"] == [b"before", b"after"]


def test_nothing_is_added_to_a_batch_that_is_being_made_sound(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000) as producer:
        producer.partitions_for("orders")
        producer.send("orders", b"before", partition=0)
        accumulator = producer._core._accumulator
        close_open_batch, lock = accumulator.close_open_batch, accumulator.lock
        refused = []

        def close(queue: PartitionQueue) -> None:
            with pytest.raises(IllegalStateError, match="signal handler") as error:
                producer.send("orders", b"from a finalizer", partition=0)
            refused.append(error)
            close_open_batch(queue)

        accumulator.lock = StruckLock(lock, {1})  # as soon as it is acquired, before that is noted
        with monkeypatch.context() as patched:
            patched.setattr(accumulator, "close_open_batch", close)
            with pytest.raises(KeyboardInterrupt):
                producer.send("orders", b"broken off", partition=0)
        accumulator.lock = lock
        producer.send("orders", b"after", partition=0)
        producer.flush(5)
        assert refused
        assert cluster.partition("orders").values() == [b"before", b"after"]


@pytest.mark.job("slow")
def test_a_fork_in_the_midst_of_a_send_leaves_the_child_no_core_that_takes_records(cluster: FakeCluster) -> None:
    chance = 0
    happened = True
    while happened:
        chance += 1
        producer = Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
        producer.partitions_for("orders")
        core = producer._core
        with Interrupt(chance, core.forget_after_fork) as interrupt, contextlib.suppress(IllegalStateError):
            producer.send("orders", b"x", partition=0)
        happened = interrupt.happened
        if happened:
            with pytest.raises(IllegalStateError, match="fork"):
                core.try_send("orders", b"y", None, None, 0, None)
        producer.close(timeout=0)
        loop_thread().run(close_core(core, 0))
    assert chance > 5


def test_where_the_event_loop_is_broken_off_the_lock_is_free(cluster: FakeCluster) -> None:
    # Like AsyncProducer's handler, which runs in the main thread.
    chance = 0
    happened = True
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000) as producer:
        producer.partitions_for("orders")
        core = producer._core
        while happened:
            chance += 1
            with Interrupt(chance) as interrupt:
                core._forget_deleted()
            happened = interrupt.happened
            assert not is_mine(core.lock), f"chance {chance}"
            producer.send("orders", b"x", partition=0)
        producer.flush(5)
        assert len(cluster.partition("orders").values()) == chance
    assert chance > 5


def test_a_flush_that_was_broken_off_is_over(cluster: FakeCluster) -> None:
    chance = 0
    happened = True
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000) as producer:
        producer.partitions_for("orders")
        while happened:
            chance += 1
            producer.send("orders", b"x", partition=0)
            with Interrupt(chance) as interrupt:
                producer.flush(5)
            happened = interrupt.happened
            assert not producer._core._accumulator.flushes, f"chance {chance}"
    assert chance > 10


@pytest.mark.job("sdk")
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # interrupted before it could begin
def test_a_wait_that_was_broken_off_holds_nobody_up(cluster: FakeCluster) -> None:
    chance = 0
    happened = True
    while happened:
        chance += 1
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            with Interrupt(chance) as interrupt:
                producer.send("orders", b"x", partition=0).get(5)
                producer.send("orders", b"y", partition=0)
                producer.flush(5)
            happened = interrupt.happened
            assert producer.send("orders", b"z", partition=0).get(5).offset >= 0, f"chance {chance}"
    assert chance > 50


def test_a_closed_producer_adds_no_work_to_later_waits(cluster: FakeCluster) -> None:
    """Or the test above gains opportunities faster than it tries them, until the garbage collector runs."""
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        assert weakref.ref(producer._core.lock) in loop_thread()._locks
    assert weakref.ref(producer._core.lock) not in loop_thread()._locks


class Copy:
    """Copies "orders" to "invoices" in transactions."""

    def __init__(self, cluster: FakeCluster, consumer: Consumer, producer: Producer) -> None:
        self.consumer, self.producer = consumer, producer
        self.world = World(cluster)

    def some(self) -> None:
        with self.producer.transaction(self.consumer):
            for records in self.consumer.poll(1000).values():
                for record in records:
                    self.producer.send("invoices", record.value)

    def until(self, count: int) -> None:
        while len(self.world.committed()) < count:
            self.some()
        assert self.world.committed() == list(range(count))


@pytest.fixture
def copy(cluster: FakeCluster) -> Iterator[Copy]:
    cluster.create_topic("invoices", 1)
    settings = {"bootstrap_servers": cluster.bootstrap_servers}
    with (
        Consumer("orders", group_id="g", auto_offset_reset="earliest", **settings) as consumer,
        Producer(transactional_id="t", **settings) as producer,
    ):
        yield Copy(cluster, consumer, producer)


@pytest.mark.rules("T36")
@pytest.mark.job("sdk")
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # interrupted before it could begin
@pytest.mark.filterwarnings("ignore:Exception ignored in. <generator")  # interrupted while Python closes it
def test_a_program_that_reads_and_writes_in_transactions_can_go_on_after_ctrl_c(
    cluster: FakeCluster, copy: Copy
) -> None:
    chance = 0
    happened = True
    while happened:
        fill(cluster, 0, 1)
        chance += 1
        with Interrupt(chance) as interrupt:
            copy.some()
        happened = interrupt.happened
        try:
            copy.until(chance)
        except (IllegalStateError, AssertionError) as error:
            error.add_note(f"chance {chance}, interrupted in {interrupt.place}")
            raise
    assert chance > 100


@pytest.mark.rules("T36")
def test_ctrl_c_before_the_first_line_of_exit_leaves_no_transaction_open(cluster: FakeCluster, copy: Copy) -> None:
    """No code of the block can catch it there. The transaction ends when Python frees the block."""
    for count in range(1, 4):
        fill(cluster, 0, 1)
        with Interrupt(1, function=BlockingTransactionBlock.__exit__) as interrupt:
            copy.some()
        assert interrupt.happened
        wait_until(lambda: copy.producer._transactions.manager.state is not State.OPEN)
        with pytest.raises(IllegalStateError):
            copy.producer.send("invoices", b"-1")
        copy.until(count)
