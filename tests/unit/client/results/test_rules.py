"""Short programs in which the broker refuses a record. Each shows one of the rules in `client/results/__init__.py`."""

import asyncio
import gc
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context

import pytest
from harness.fake_orders import cluster_with_orders, fill
from klamm.client import AsyncConsumer, AsyncProducer, Consumer, Producer, TopicPartition
from klamm.client.network.loop_thread import loop_thread
from klamm.client.results.owners import current_owner
from klamm.proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError, MessageSizeTooLargeError

pytestmark = pytest.mark.job("sdk")

REFUSED, STORED = b"x" * 2000, b"ok"
NEVER_MS = 100_000


class Shop:
    """Has ten orders. The invoice for the one at offset 3 is refused."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.servers = {"bootstrap_servers": cluster.bootstrap_servers}

    def producer(self, kind=Producer, **arguments):
        return kind(**self.servers, **arguments)

    def consumer(self, kind=Consumer, group_id="billing", **arguments):
        settings = {"consumer_timeout_ms": 10, "fetch_max_wait_ms": 20, "auto_commit_interval_ms": 1} | arguments
        return kind("orders", group_id=group_id, **self.servers, **settings)

    def committed(self, group_id="billing"):
        return self.cluster.groups.offsets.get((group_id, "orders", 0), [0])[0]


@pytest.fixture
def shop():
    with cluster_with_orders(partitions=1) as cluster:
        cluster.create_topic("invoices", 1)
        cluster.message_bytes_max = 1000
        fill(cluster, 0, 10)
        yield Shop(cluster)


def invoice(order):
    return REFUSED if order.offset == 3 else STORED


def outcome_of(call, *arguments):
    try:
        call(*arguments)
    except KafkaError as error:
        return type(error)
    return None


def settle(producer):
    """Waits for all outcomes without reporting any."""
    loop_thread().run(producer._core.flushed())


# --- rule 1: whose results ----------------------------------------------------------------------------------------


def test_a_refused_record_of_another_thread_does_not_concern_a_consumer(shop):
    def click():
        with pytest.raises(MessageSizeTooLargeError), shop.producer() as clicks:
            clicks.send("invoices", REFUSED)

    with shop.consumer(auto_commit_interval_ms=NEVER_MS) as orders, ThreadPoolExecutor(1) as requests:
        for _ in orders:
            requests.submit(click).result()
    assert shop.committed() == 10


async def test_of_two_tasks_that_share_a_producer_only_one_stops(shop):
    async def work(producer, group_id, result):
        async with shop.consumer(AsyncConsumer, group_id) as orders:
            async for order in orders:
                await (await producer.send("invoices", result(order))).settled()

    with pytest.raises(MessageSizeTooLargeError):
        async with shop.producer(AsyncProducer) as producer:
            faulty, sound = work(producer, "faulty", invoice), work(producer, "sound", lambda _: STORED)
            errors = await asyncio.gather(faulty, sound, return_exceptions=True)
            assert [type(error) for error in errors] == [IllegalStateError, type(None)]
    assert shop.committed("faulty") <= 3
    assert shop.committed("sound") == 10


def test_the_records_of_a_pool_are_results_of_the_opener(shop):
    pool = ThreadPoolExecutor(2)
    with pytest.raises(IllegalStateError), shop.producer() as producer, shop.consumer() as orders, pool:
        for order in orders:
            pool.submit(producer.send, "invoices", invoice(order)).result().wait()
    assert shop.committed() <= 3


def test_a_thread_that_happens_to_create_a_producer_is_not_its_opener(shop):
    with ThreadPoolExecutor(1) as first, ThreadPoolExecutor(1) as second, shop.consumer() as orders:
        producer = first.submit(shop.producer).result()
        for _ in range(10):
            first.submit(next, orders).result()
            second.submit(producer.send, "invoices", REFUSED).result().wait()
        first.submit(orders.close).result()
    assert shop.committed() == 10
    assert outcome_of(producer.close) is MessageSizeTooLargeError


@pytest.mark.parametrize("way", ["child sends", "gather sends", "child reads", "helper reads", "thread reads"])
async def test_a_task_can_hand_its_read_or_its_send_to_another(shop, way):
    async def take():
        return await orders.getone()

    async def send(order):
        return await producer.send("invoices", invoice(order))

    blocking = shop.consumer() if way == "thread reads" else None
    orders = shop.consumer(AsyncConsumer, group_id=None if blocking else "billing")
    reads = {
        "child reads": lambda: asyncio.create_task(orders.getone()),
        "helper reads": lambda: asyncio.create_task(take()),
        "thread reads": lambda: asyncio.to_thread(next, blocking),
    }
    producer = shop.producer(AsyncProducer)
    await asyncio.create_task(producer.start())  # so that this task is not the opener
    with pytest.raises(IllegalStateError, match="has not asked its future"):
        try:
            async with orders:
                for _ in range(10):
                    order = await reads.get(way, take)()
                    if way == "child sends":
                        future = await asyncio.create_task(send(order))
                    elif way == "gather sends":
                        [future] = await asyncio.gather(producer.send("invoices", invoice(order)))
                    else:
                        future = await send(order)
                    await future.settled()
        finally:
            await producer.close()
            if blocking:
                blocking.close()
    assert shop.committed() <= 3


@pytest.mark.parametrize("way", ["worker starts first", "helper reads"])
async def test_the_tasks_of_a_reader_send_results_whenever_they_have_started(shop, way):
    async def pipeline(producer):
        waiting = asyncio.Queue()

        async def work():
            while True:
                await (await producer.send("invoices", invoice(await waiting.get()))).settled()
                waiting.task_done()

        async def take():
            return await orders.getone()

        async with shop.consumer(AsyncConsumer, max_poll_interval_ms=500) as orders:
            worker = asyncio.create_task(work())
            for _ in range(10):
                waiting.put_nowait(await (asyncio.create_task(take()) if way == "helper reads" else take()))
                await waiting.join()
            worker.cancel()

    with pytest.raises(IllegalStateError, match="has not asked its future"):
        async with shop.producer(AsyncProducer) as producer:
            await asyncio.create_task(pipeline(producer))
    assert shop.committed() <= 3


async def test_a_loop_in_a_thread_does_not_read_for_the_task_that_has_started_it(shop):
    def read():
        with shop.consumer(auto_commit_interval_ms=NEVER_MS) as orders:
            for _ in orders:
                loop.call_soon_threadsafe(has_read.set)
                has_clicked.wait()

    loop, has_read, has_clicked = asyncio.get_running_loop(), asyncio.Event(), threading.Event()
    with pytest.raises(MessageSizeTooLargeError):
        async with shop.producer(AsyncProducer) as producer:
            reading = asyncio.create_task(asyncio.to_thread(read))
            await has_read.wait()
            await (await producer.send("invoices", REFUSED)).settled()
            has_clicked.set()
            await reading
    assert shop.committed() == 10


async def test_a_flush_in_a_task_of_its_own_acts_for_its_caller(shop):
    async def request(value, turn):
        await producer.send("invoices", value)
        await turn.wait()
        try:
            await asyncio.gather(producer.flush())
        except KafkaError as error:
            return type(error)
        finally:
            second.set()

    first, second = asyncio.Barrier(2), asyncio.Event()
    async with shop.producer(AsyncProducer, linger_ms=NEVER_MS, batch_size=100) as producer:
        await producer.partitions_for("invoices")
        outcomes = await asyncio.gather(request(REFUSED, second), request(STORED, first), first.wait())
    assert outcomes[:2] == [MessageSizeTooLargeError, None]


async def test_the_openers_flush_tells_of_the_results_of_a_task_that_is_still_running(shop):
    async def work(order):
        await producer.send("invoices", invoice(order))
        sent.put_nowait(order)
        await asyncio.Future()

    sent, workers = asyncio.Queue(), []
    async with shop.producer(AsyncProducer) as producer, shop.consumer(AsyncConsumer) as orders:
        async for order in orders:
            workers.append(asyncio.create_task(work(order)))
            await sent.get()
            with suppress(MessageSizeTooLargeError):
                await producer.flush()
    assert shop.committed() == 10


def test_a_transaction_has_the_results_of_a_consumer_that_begins_after_its_first_record(shop):
    producer = shop.producer(transactional_id="till", linger_ms=NEVER_MS)
    with producer, pytest.raises(KafkaTimeoutError), producer.transaction():
        producer.send("invoices", b"header")
        orders = shop.consumer(auto_commit_interval_ms=NEVER_MS)
        for _ in orders:
            producer.send("invoices", STORED)
        orders.close(timeout_ms=200)
    assert shop.committed() == 0


def test_the_timeout_of_an_earlier_future_holds_commits_too(shop):
    with pytest.raises(KafkaTimeoutError), shop.producer(linger_ms=NEVER_MS) as producer:  # noqa: SIM117
        with shop.consumer(auto_commit_interval_ms=NEVER_MS, max_poll_records=1) as orders:
            next(orders)
            earlier = producer.send("invoices", b"x" * 990)
            next(orders)
            earlier.get(0)
    assert shop.committed() == 0


def test_commits_are_held_before_the_caller_of_a_future_wakes_up(shop):
    async def main():
        async with shop.consumer(AsyncConsumer, auto_commit_interval_ms=NEVER_MS) as orders:
            await orders.getone()
            earlier = producer.send("invoices", b"x" * 990)
            await orders.getone()
            next(waiting := earlier.__await__())  # and nothing resumes it
            settle(producer)
            with pytest.raises(IllegalStateError, match="has got the error of a result"):
                await orders.close()
            waiting.close()

    with shop.producer(linger_ms=NEVER_MS) as producer:
        asyncio.run(main())
    assert shop.committed() == 0


def test_a_record_that_an_errback_sends_is_a_result_too(shop):
    producer = shop.producer()
    producer.partitions_for("invoices")

    def work():
        with shop.consumer() as orders:
            for order in orders:
                producer.send("invoices", invoice(order)).add_errback(lambda _: producer.send("invoices", REFUSED))

    with ThreadPoolExecutor(1) as worker:
        assert worker.submit(outcome_of, work).result() is IllegalStateError
    assert shop.committed() <= 3
    assert outcome_of(producer.close) is MessageSizeTooLargeError


# --- rule 2: commits wait -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("concurrency", [1, 4])
async def test_run_commits_no_record_whose_result_another_producer_has_lost(shop, concurrency):
    with pytest.raises(IllegalStateError, match="has not asked its future"):
        async with shop.producer(AsyncProducer) as producer, shop.consumer(AsyncConsumer) as orders:
            await orders.run(lambda order: producer.send("invoices", invoice(order)), concurrency=concurrency)
    assert shop.committed() <= 3


def test_run_does_not_commit_a_record_whose_error_ends_a_later_call(shop):
    def bill(order):
        producer.send("invoices", invoice(order))
        if order.offset == 5:
            producer.flush()

    with pytest.raises(KafkaError), shop.producer(linger_ms=NEVER_MS) as producer, shop.consumer() as orders:
        orders.run(bill, attempts=1)
    assert shop.committed() <= 3


def test_run_repeats_only_the_call_whose_flush_raises_its_own_error(shop):
    calls = []

    def bill(order):
        calls.append(order.offset)
        producer.send("invoices", invoice(order))
        producer.flush()

    with pytest.raises(MessageSizeTooLargeError), shop.producer() as producer, shop.consumer() as orders:
        orders.run(bill, attempts=2, retry_backoff_ms=1)
    assert (calls, shop.committed()) == ([0, 1, 2, 3, 3], 3)


async def test_a_concurrent_handler_may_ask_late(shop):
    async def bill(order):
        future = await producer.send("invoices", invoice(order))
        await future.settled()
        await asyncio.sleep(0.3 if order.offset == 3 else 0)  # longer than the pause between commits
        with suppress(KafkaError):
            await future
        if order.offset == 9:
            orders.wakeup()

    async with shop.producer(AsyncProducer) as producer, shop.consumer(AsyncConsumer) as orders:
        await orders.run(bill, concurrency=4)
    assert shop.committed() == 10


# --- rule 3: who gets the error -----------------------------------------------------------------------------------


@pytest.mark.parametrize("first_to_flush", ["stored", "refused", "opener"])
def test_each_flush_raises_the_error_of_its_own_record(shop, first_to_flush):
    producer = shop.producer(linger_ms=NEVER_MS)  # so that the records share a batch, which is split
    with ThreadPoolExecutor(1) as ann, ThreadPoolExecutor(1) as bob:
        for thread, value in [(ann, STORED), (bob, REFUSED), (ann, STORED)]:
            thread.submit(producer.send, "invoices", value).result()
        if first_to_flush == "opener":
            assert outcome_of(producer.flush) is MessageSizeTooLargeError
        order = [bob, ann] if first_to_flush == "refused" else [ann, bob]
        outcomes = {thread: thread.submit(outcome_of, producer.flush).result() for thread in order}
        assert outcomes == {ann: None, bob: MessageSizeTooLargeError}
        assert bob.submit(outcome_of, producer.flush).result() is None
    producer.close()


def test_a_request_does_not_inherit_the_records_of_the_code_that_has_started_it(shop):
    async def request(*values):
        for value in values:
            producer.send("invoices", value)
        await asyncio.sleep(0)
        return await asyncio.to_thread(outcome_of, producer.flush)

    async def serve():
        producer.send("invoices", STORED)
        return await asyncio.gather(request(REFUSED, STORED), request(STORED))

    with shop.producer(linger_ms=NEVER_MS) as producer:
        assert asyncio.run(serve()) == [MessageSizeTooLargeError, None]


def test_requests_in_one_pooled_thread_are_kept_apart_by_their_contexts(shop):
    def order():
        producer.send("invoices", STORED)
        producer.flush()

    producer = shop.producer()
    producer.send("invoices", STORED)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(copy_context().run, producer.send, "invoices", REFUSED).result()
        pool.submit(copy_context().run, order).result()
    assert outcome_of(producer.close) is MessageSizeTooLargeError


def test_a_caller_that_has_sent_nothing_gets_the_errors_of_all(shop):
    with shop.producer() as producer, shop.producer() as other, ThreadPoolExecutor(1) as thread:
        producer.send("invoices", REFUSED)
        thread.submit(other.send, "invoices", STORED).result()
        assert thread.submit(outcome_of, producer.flush).result() is MessageSizeTooLargeError
        assert outcome_of(producer.flush) is MessageSizeTooLargeError


def test_a_get_that_times_out_counts_as_asking(shop):
    with shop.producer(linger_ms=NEVER_MS) as producer, shop.consumer() as orders:
        for order in orders:
            with pytest.raises(KafkaTimeoutError):
                producer.send("invoices", invoice(order)).get(0)
            settle(producer)
    assert shop.committed() == 10


def test_a_future_that_is_asked_after_flush_has_raised_hides_no_later_failure(shop):
    with shop.producer() as producer:
        first = producer.send("invoices", REFUSED)
        assert outcome_of(producer.flush) is MessageSizeTooLargeError
        producer.send("invoices", REFUSED).wait()
        assert first.failed()
        assert outcome_of(producer.flush) is MessageSizeTooLargeError


# --- rule 4: reads and commits after a failure --------------------------------------------------------------------


def test_reads_raise_until_flush_has_told_the_program(shop):
    with shop.producer() as producer, shop.consumer() as orders:
        for _ in range(4):
            producer.send("invoices", invoice(next(orders))).wait()
        assert [outcome_of(next, orders) for _ in range(2)] == [IllegalStateError] * 2
        assert shop.committed() <= 3
        assert outcome_of(producer.flush) is MessageSizeTooLargeError
        assert [order.offset for order in orders] == list(range(4, 10))
    assert shop.committed() == 10


@pytest.mark.parametrize(("reaction", "expected"), [("none", 0), ("read", 10), ("commit", 10)])
@pytest.mark.parametrize("source", ["flush", "future"])
def test_the_error_of_a_finished_record_holds_commits_until_the_program_goes_on(shop, source, reaction, expected):
    with shop.producer(linger_ms=NEVER_MS) as producer:
        orders = shop.consumer(auto_commit_interval_ms=NEVER_MS)
        futures = [producer.send("invoices", invoice(order)) for order in orders]
        settle(producer)
        assert outcome_of(producer.flush if source == "flush" else futures[3].get) is MessageSizeTooLargeError
        {"none": list, "read": orders.poll, "commit": orders.commit}[reaction]()
        assert outcome_of(orders.close) is (None if expected else IllegalStateError)
    assert shop.committed() == expected


def test_the_error_of_the_record_in_progress_repeats_only_that_record(shop):
    with pytest.raises(MessageSizeTooLargeError), shop.producer() as producer, shop.consumer() as orders:
        for order in orders:
            producer.send("invoices", invoice(order)).get()
    assert shop.committed() == 3


def test_a_lost_result_does_not_concern_the_next_consumer(shop):
    producer = shop.producer()
    with pytest.raises(IllegalStateError), shop.consumer() as orders:
        for order in orders:
            producer.send("invoices", invoice(order)).wait()
    with shop.consumer() as orders:
        for order in orders:
            outcome_of(producer.send("invoices", invoice(order)).get)
    assert shop.committed() == 10
    assert outcome_of(producer.close) is MessageSizeTooLargeError


async def test_a_task_may_ask_until_its_own_next_read(shop):
    async def work():
        async for order in orders:
            future = await producer.send("invoices", invoice(order))
            await future.settled()
            if order.offset == 3:
                await has_read_all.wait()
            with suppress(KafkaError):
                await future
        has_read_all.set()

    has_read_all = asyncio.Event()
    async with shop.producer(AsyncProducer) as producer, shop.consumer(AsyncConsumer) as orders:
        await asyncio.gather(work(), work())
    assert shop.committed() == 10


async def test_a_task_that_never_asks_is_reported_when_it_is_overdue(shop):
    async def send_and_stay():
        await producer.send("invoices", REFUSED)
        await asyncio.Event().wait()

    with pytest.RaisesGroup(IllegalStateError):
        async with shop.producer(AsyncProducer) as producer:
            arguments = {"max_poll_interval_ms": 300, "auto_commit_interval_ms": NEVER_MS}
            async with shop.consumer(AsyncConsumer, **arguments) as orders, asyncio.TaskGroup() as tasks:
                await orders.getone()
                tasks.create_task(send_and_stay())
                while True:
                    await orders.poll(10)
    assert shop.committed() == 0


async def test_other_tasks_do_not_read_on_for_one_that_the_error_of_a_result_has_ended(shop):
    async def work():
        await orders.getone()
        await producer.send("invoices", REFUSED)
        await orders.getone()
        await producer.flush()

    with pytest.raises(IllegalStateError, match="a task has failed"):
        async with shop.producer(AsyncProducer, linger_ms=NEVER_MS) as producer, shop.consumer(AsyncConsumer) as orders:
            await asyncio.gather(work(), return_exceptions=True)
            await orders.getone()
    assert shop.committed() == 0


@pytest.mark.parametrize("end", ["error", "cancellation"])
async def test_no_automatic_commit_passes_the_record_of_a_task_that_has_failed(shop, end):
    async def fail():
        await orders.getone()
        raise ZeroDivisionError if end == "error" else asyncio.CancelledError

    async with shop.consumer(AsyncConsumer, max_poll_interval_ms=300) as orders:
        await orders.getone()
        await asyncio.gather(fail(), return_exceptions=True)
        for _ in range(2):
            with pytest.raises(IllegalStateError, match="offset 1 of orders-0"):
                while True:
                    await orders.poll(10)
        assert shop.committed() == 1
        await orders.commit({TopicPartition("orders", 0): 2})
        await orders.poll(10)
    assert shop.committed() == 10


# --- rule 5: close ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("state", "expected"), [("behind", KafkaTimeoutError), ("done", None), ("failing", None)])
def test_close_raises_if_it_cannot_commit(shop, state, expected):
    orders = shop.consumer(auto_commit_interval_ms=NEVER_MS)
    assert len(list(orders)) == 10
    if state == "done":
        orders.commit()
    for broker in shop.cluster.brokers:
        loop_thread().run(broker.kill())
    with suppress(ZeroDivisionError):
        try:
            if state == "failing":
                raise ZeroDivisionError
        finally:
            assert outcome_of(orders.close, True, 100) is expected


def test_a_consumer_cannot_close_inside_the_transaction_of_its_results(shop):
    advice = pytest.raises(KafkaTimeoutError, match=r"producer.transaction\(consumer\)")
    with shop.producer(transactional_id="nightly") as producer, advice, producer.transaction():
        orders = shop.consumer()
        for _ in orders:
            producer.send("invoices", STORED)
        orders.close(timeout_ms=100)
    assert shop.committed() == 0


# --- memory -------------------------------------------------------------------------------------------------------


async def test_memory_grows_neither_with_failures_nor_with_tasks(shop):
    async def request():
        await (await producer.send("invoices", REFUSED)).settled()

    async def object_count_after(rounds):
        for _ in range(rounds):
            await asyncio.gather(*(request() for _ in range(100)))
        shop.cluster.requests.clear()
        gc.collect()
        return len(gc.get_objects())

    with pytest.raises(IllegalStateError, match="over 1000 tasks"):
        async with shop.producer(AsyncProducer) as producer, shop.consumer(AsyncConsumer) as orders:
            await orders.getone()  # so that all requests send results of a consumer that nobody reads
            assert await object_count_after(11) + 500 > await object_count_after(10)


def test_memory_does_not_grow_with_the_producers_of_a_thread(shop):
    for _ in range(5):
        producer = shop.producer()
        producer.send("invoices", REFUSED)
        with suppress(ZeroDivisionError), producer:
            raise ZeroDivisionError
    assert sum(ledger.is_closed for ledger in current_owner().accounts) <= 2
