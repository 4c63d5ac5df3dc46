"""The blocking clients: the asyncio clients' code, called from threads. The fake cluster runs on their
background loop.
"""

import asyncio
import contextlib
import gc
import subprocess
import sys
import threading
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_orders import cluster_with_orders, fill
from klamm.client import Consumer, DeliveryFuture, KafkaConsumer, KafkaProducer, Producer, RecordMetadata
from klamm.client import consumer as consumer_module
from klamm.client.network import loop_thread as loop_thread_module
from klamm.client.network.loop_thread import LoopThread, loop_thread
from klamm.client.produce import lifetime
from klamm.proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=3) as cluster:
        yield cluster


def _output_of(program: str) -> str:
    """The output of a program in its own interpreter, which must exit without an error."""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def test_produce_and_consume(cluster: FakeCluster) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers, value_serializer=str.encode) as producer:
        futures = [producer.send("orders", f"{number}", key=b"%d" % (number % 5)) for number in range(1000)]
        producer.flush(10)
        assert all(future.succeeded() for future in futures)
        assert producer.partitions_for("orders") == {0, 1, 2}
    with Consumer(
        "orders", bootstrap_servers=cluster.bootstrap_servers, auto_offset_reset="earliest", consumer_timeout_ms=20_000
    ) as consumer:
        records = list(islice(consumer, 1000))
        assert not consumer.poll(100)
    assert len(records) == 1000
    for key in range(5):
        mine = [int(record.value) for record in records if record.key == b"%d" % key]
        assert mine == list(range(key, 1000, 5))


def test_callbacks_get_metadata_or_error(cluster: FakeCluster) -> None:
    delivered: list[tuple[str, RecordMetadata]] = []
    done = threading.Event()

    def on_success(label: str, metadata: RecordMetadata) -> None:
        delivered.append((label, metadata))
        producer.send("orders", b"from a callback", partition=1).add_callback(lambda _: done.set())

    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.partitions_for("orders")
        future = producer.send("orders", b"x", partition=0).add_callback(on_success, "first")
        assert future.get(10).offset == 0
        assert done.wait(10)
        assert [label for label, _ in delivered] == ["first"]
        late: list[RecordMetadata] = []
        future.add_callback(late.append)
        assert late == [future.value]


def test_flush_waits_for_the_callbacks_too(cluster: FakeCluster) -> None:
    begun, may_end, called = threading.Event(), threading.Event(), threading.Event()

    def on_success(_: RecordMetadata) -> None:
        begun.set()
        may_end.wait(10)
        called.set()

    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        future = producer.send("orders", b"x", partition=0).add_callback(on_success)
        assert begun.wait(10)
        assert future.succeeded()
        with pytest.raises(KafkaTimeoutError, match="callbacks"):
            producer.flush(0)
        may_end.set()
        producer.flush()
        assert called.is_set()


def test_a_callback_that_raises_harms_nobody(cluster: FakeCluster, caplog: pytest.LogCaptureFixture) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", b"x", partition=0).add_callback(lambda _: 1 / 0).get(10)
        assert producer.send("orders", b"y", partition=0).get(10).offset == 1
    assert "producer_callback_failed" in caplog.text


@pytest.mark.parametrize("error", [SystemExit(1), KeyboardInterrupt()])
def test_a_callback_cannot_end_the_background_thread(cluster: FakeCluster, error: BaseException) -> None:
    def on_success(_: RecordMetadata) -> None:
        raise error

    async def fails() -> None:
        raise error

    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        future = producer.send("orders", b"x", partition=0).add_callback(on_success)
        assert future.get(10).offset == 0
        with pytest.raises(type(error)):
            loop_thread().run(fails())
        assert producer.send("orders", b"y", partition=0).get(10).offset == 1


def test_a_producer_cannot_be_closed_by_its_own_callback_and_can_be_afterwards(cluster: FakeCluster) -> None:
    errors: list[BaseException] = []
    called = threading.Event()

    def on_success(_: RecordMetadata) -> None:
        try:
            producer.close()
        except IllegalStateError as error:
            errors.append(error)
        called.set()

    producer = Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
    producer.send("orders", b"x", partition=0).add_callback(on_success)
    producer.flush(10)
    assert called.wait(10)
    last = producer.send("orders", b"y", partition=0)
    producer.close()
    assert len(errors) == 1
    assert last.succeeded()


def test_who_awaited_on_an_event_loop_that_is_closed_holds_no_other_up(cluster: FakeCluster) -> None:
    async def give_up(future: DeliveryFuture) -> None:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(future, 0.01)

    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.partitions_for("orders")
        cluster.brokers[0].pause()
        futures = [producer.send("orders", b"x", partition=0) for _ in range(2)]
        asyncio.run(give_up(futures[0]))
        called = threading.Event()
        futures[0].add_callback(lambda _: called.set())
        loop_thread().loop.call_soon_threadsafe(cluster.brokers[0].resume)
        assert called.wait(10)
        assert [future.get(10).offset for future in futures] == [0, 1]


@pytest.mark.job("slow")
def test_a_producer_that_a_function_made_and_forgot_is_flushed_at_the_end(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:

    def work() -> DeliveryFuture:
        producer = Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=60_000)
        producer.partitions_for("orders")
        return producer.send("orders", b"x", partition=0)

    future = work()
    gc.collect()
    lifetime._finish_all()
    assert future.succeeded()


@pytest.mark.job("slow")
def test_a_consumer_that_a_function_made_and_forgot_leaves_its_group(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(cluster, 0, 5)

    def work() -> int:
        consumer = Consumer(
            "orders", bootstrap_servers=cluster.bootstrap_servers, group_id="g", auto_offset_reset="earliest"
        )
        return next(consumer).offset

    assert work() == 0
    gc.collect()
    consumer_module._close_at_exit()
    assert not cluster.groups.group("g").described().members
    assert {commit[3] for commit in cluster.groups.commits} == {0}, "its last record may not be finished"


def test_many_threads_may_send(cluster: FakeCluster) -> None:
    futures: list[DeliveryFuture] = []

    def work(name: int) -> None:
        futures.extend(producer.send("orders", b"%d:%d" % (name, number), partition=0) for number in range(500))

    with Producer(bootstrap_servers=cluster.bootstrap_servers, buffer_memory=20_000, batch_size=1000) as producer:
        threads = [threading.Thread(target=work, args=(name,)) for name in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        producer.flush(20)
    assert sorted(future.get(1).offset for future in futures) == list(range(2000))
    values = cluster.partition("orders").values()
    for name in range(4):
        mine = [value for value in values if value is not None and value.startswith(b"%d:" % name)]
        assert mine == [b"%d:%d" % (name, number) for number in range(500)]


@pytest.mark.job("slow")
def test_get_gives_up_in_time_and_the_record_goes_on(cluster: FakeCluster) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.partitions_for("orders")
        cluster.brokers[0].pause()
        future = producer.send("orders", b"x", partition=0)
        with pytest.raises(KafkaTimeoutError, match="still being sent"):
            future.get(0.05)
        with pytest.raises(KafkaTimeoutError, match="flush"):
            producer.flush(0.05)
        loop_thread().loop.call_soon_threadsafe(cluster.brokers[0].resume)
        assert future.get(10).offset == 0


def test_a_full_buffer_blocks_and_then_fails(cluster: FakeCluster) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers, buffer_memory=2000, max_block_ms=50) as producer:
        producer.partitions_for("orders", timeout_ms=10_000)
        cluster.brokers[0].pause()
        with pytest.raises(KafkaTimeoutError, match="buffer_memory"):
            for _ in range(100):
                producer.send("orders", b"x" * 100, partition=0)
        loop_thread().loop.call_soon_threadsafe(cluster.brokers[0].resume)


def test_wrong_types_are_named(cluster: FakeCluster) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        with pytest.raises(KafkaError, match="the value must be bytes, but it is str"):
            producer.send("orders", "text")
        with pytest.raises(KafkaError, match="the key must be bytes, but it is int"):
            producer.send("orders", b"x", key=5)
        with pytest.raises(KafkaError, match="header"):
            producer.send("orders", b"x", headers=[("h", "text")])  # type: ignore[list-item]


def test_a_partition_and_a_timestamp_may_be_of_other_types(cluster: FakeCluster) -> None:
    class Integer:  # like numpy's integers
        def __index__(self) -> int:
            return 1

    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        sent = producer.send("orders", b"x", partition=Integer(), timestamp_ms=1500.7)  # type: ignore[arg-type]
        assert (sent.get(10).partition, sent.get().timestamp) == (1, 1500)
        for wrong in ({"partition": "1"}, {"timestamp_ms": "1500"}):
            with pytest.raises(TypeError):
                producer.send("orders", b"x", **wrong)  # type: ignore[arg-type]


def test_a_closed_producer_says_so(cluster: FakeCluster) -> None:
    producer = Producer(bootstrap_servers=cluster.bootstrap_servers)
    producer.close()
    producer.close()
    with pytest.raises(IllegalStateError, match="closed"):
        producer.send("orders", b"x")


@pytest.mark.parametrize("ending", ["return", "error", "end of the program"])
def test_only_a_consumer_that_was_closed_commits_the_last_records(
    cluster: FakeCluster, ending: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(cluster, 0, 5)
    consumer = Consumer(
        "orders", bootstrap_servers=cluster.bootstrap_servers, group_id="g", auto_offset_reset="earliest"
    )
    with contextlib.suppress(ValueError), consumer if ending != "end of the program" else contextlib.nullcontext():
        assert next(consumer).offset == 0
        if ending == "error":
            raise ValueError("the first is not to be handled")
    if ending == "end of the program":
        consumer_module._close_at_exit()
    assert consumer._core.closed
    committed = cluster.groups.offsets.get(("g", "orders", 0))
    assert committed is not None and committed[0] == (1 if ending == "return" else 0)


def test_a_blocking_call_in_a_callback_is_an_error_and_no_deadlock(cluster: FakeCluster) -> None:
    errors: list[BaseException] = []

    def on_success(_: RecordMetadata) -> None:
        try:
            producer.flush()
        except IllegalStateError as error:
            errors.append(error)

    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", b"x", partition=0).add_callback(on_success).get(10)
        producer.flush(10)
    assert len(errors) == 1


def test_a_loop_in_which_the_consumer_is_closed_ends(cluster: FakeCluster) -> None:
    fill(cluster, 0, 40)
    consumer = Consumer("orders", bootstrap_servers=cluster.bootstrap_servers, auto_offset_reset="earliest")
    found = []
    for record in consumer:
        found.append(record.offset)
        if len(found) == 3:
            consumer.close()
    assert found == [0, 1, 2]


@pytest.mark.job("slow")
def test_a_client_made_before_a_fork_says_so_in_the_child() -> None:
    program = (
        "import os\n"
        "from klamm.client import Consumer, Producer, TopicPartition\n"
        "producer = Producer(bootstrap_servers='127.0.0.1:1', transactional_id='shop')\n"
        "consumer = Consumer(bootstrap_servers='127.0.0.1:1')\n"
        "consumer.assign([TopicPartition('t', 0)])\n"
        "child = os.fork()\n"
        "if child: raise SystemExit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))\n"
        "for call in (lambda: producer.send('t', b'x'), lambda: consumer.poll(60_000), lambda: next(consumer)):\n"
        "    try: call()\n"
        "    except Exception as error: print(type(error).__name__, error)\n"
        "consumer.close()\n"
        "producer.close()\n"
    )
    output = _output_of(program)
    assert output.count("was created before a fork; create clients only after the fork") == 3


@pytest.mark.job("slow")
def test_a_future_from_before_a_fork_says_so_in_the_child(cluster: FakeCluster) -> None:
    program = (
        "import os, signal\n"
        "from klamm.client import Producer\n"
        f"producer = Producer(bootstrap_servers='{cluster.bootstrap_servers}', linger_ms=60_000)\n"
        "future = producer.send('orders', b'x')\n"
        "child = os.fork()\n"
        "if child:\n"
        "    assert not future.wait(0)\n"
        "    os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))\n"
        "signal.alarm(20)\n"
        "for call in (future.get, future.wait):\n"
        "    try: call()\n"
        "    except Exception as error: print(type(error).__name__, error, flush=True)\n"
    )
    output = _output_of(program)
    assert output.count("IllegalStateError this client was created before a fork") == 2


@pytest.mark.job("slow")
def test_a_client_made_in_the_child_says_so_where_the_parent_is_connected(cluster: FakeCluster) -> None:
    program = (
        "import os, signal\n"
        "from klamm.client import Consumer\n"
        f"servers = '{cluster.bootstrap_servers}'\n"
        "consumer = Consumer(bootstrap_servers=servers)\n"
        "assert consumer.topics() == {'orders'}\n"
        "child = os.fork()\n"
        "if child: raise SystemExit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))\n"
        "signal.alarm(10)\n"
        "try: Consumer('orders', bootstrap_servers=servers)\n"
        "except Exception as error: print(type(error).__name__, error)\n"
    )
    output = _output_of(program)
    assert "IllegalStateError" in output and "close the consumer with client_id='klamm'" in output


@pytest.mark.job("slow")
def test_a_child_that_drops_a_producer_which_the_parent_has_closed_goes_on(cluster: FakeCluster) -> None:
    # When gRPC closes its last channel it waits for its thread, which exists only in the parent process.
    program = (
        "import gc, os, signal\n"
        "from klamm.client import Producer\n"
        f"with Producer(bootstrap_servers='{cluster.bootstrap_servers}') as producer:\n"
        "    producer.send('orders', b'x').get(20)\n"
        "child = os.fork()\n"
        "if child: raise SystemExit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))\n"
        "signal.alarm(20)\n"
        "del producer\n"
        "gc.collect()\n"
    )
    _output_of(program)


def test_a_signal_handler_may_make_the_first_client_while_the_program_does(monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[LoopThread] = []

    class Interrupted(LoopThread):
        def __init__(self) -> None:
            super().__init__()
            if not made:
                made.append(self)
                made.append(loop_thread())

    monkeypatch.setattr(loop_thread_module, "_current", None)
    monkeypatch.setattr(loop_thread_module, "LoopThread", Interrupted)
    assert loop_thread() is made[1] is loop_thread()


def test_kafka_pythons_names() -> None:
    assert KafkaProducer is Producer
    assert KafkaConsumer is Consumer


@pytest.mark.job("slow")
def test_importing_the_sdk_does_not_import_grpc() -> None:
    program = "import sys, klamm.client; sys.exit('grpc' in sys.modules or 'rich' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", program], check=False, timeout=60).returncode == 0


@pytest.mark.job("slow")
@pytest.mark.parametrize("last_words", ["", "import os; os._exit(0) if os.fork() else None"])
def test_a_program_that_forgets_to_close_still_ends(tmp_path: Path, last_words: str) -> None:
    program = (
        "from klamm.client import Producer, Consumer\n"
        "producer = Producer(bootstrap_servers='127.0.0.1:1', max_block_ms=50)\n"
        "consumer = Consumer('t', bootstrap_servers='127.0.0.1:1')\n"
        "try: producer.send('t', b'x')\n"
        f"except Exception as error: print(type(error).__name__)\n{last_words}\n"
    )
    output = _output_of(program)
    assert "KafkaTimeoutError" in output
