"""Clients that are started again, dropped, forked, or run under gevent."""

import asyncio
import signal
import subprocess
import sys
import weakref
from concurrent.futures import ThreadPoolExecutor
from textwrap import dedent

import pytest
from harness.fake_controllers import until
from klamm.client import Admin, AsyncAdmin, AsyncProducer, AsyncShareConsumer, Producer, ShareConsumer
from klamm.testing import Kit

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, a parent must not have used gRPC")

PRELUDE = """
import asyncio, contextlib, multiprocessing, os
from klamm.client import *

def in_child(work):
    child = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    child.start()
    child.join(30)
    assert child.exitcode == 0, child.exitcode

def attempt(*calls):
    for call in calls:
        try:
            call()
        except IllegalStateError as error:
            print(error, flush=True)
"""


def run(program: str) -> subprocess.CompletedProcess[str]:
    """Runs a program, which finds the cluster of the fixture in its environment."""
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", PRELUDE + dedent(program)]
    # A program that waits for the `linger_ms` of its producer must exceed this limit.
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended


def values(klamm: Kit) -> list[bytes]:
    return sorted(record.value for record in klamm.topic("mails").records())


@pytest.fixture
def queue(klamm: Kit) -> None:
    with Admin() as admin:
        admin.ensure_queue("mailers", topics=["mails"])


@pytest.mark.usefixtures("queue")
def test_asyncio_clients_start_again_on_another_loop() -> None:
    admin = AsyncAdmin()
    producer = AsyncProducer(transactional_id="shop")
    worker = AsyncShareConsumer("mails", group_id="mailers")

    async def use(value: bytes) -> None:
        async with admin, producer, worker:
            assert "mails" in await admin.list_topics()
            async with producer.transaction():
                await producer.send("mails", value)
            async with await anext(worker) as job:
                assert job.value == value

    asyncio.run(use(b"first"))
    asyncio.run(use(b"second"))


@pytest.mark.usefixtures("queue")
def test_closing_a_share_consumer_ends_its_waiting_calls(klamm: Kit) -> None:
    async def wait_and_stop() -> None:
        async with AsyncShareConsumer("mails", group_id="mailers") as worker:
            waiting = asyncio.gather(anext(worker, None), worker.poll(600_000))
            await until(lambda: len(worker._runtime._core._takers) == 2)
        assert list(await waiting) == [None, None]

    asyncio.run(wait_and_stop())
    with ThreadPoolExecutor() as threads, ShareConsumer("mails", group_id="mailers") as worker:
        calls = [threads.submit(lambda: next(worker, None)), threads.submit(worker.poll, 600_000)]
        klamm.wait_until(lambda: len(worker._runtime._core._takers) == 2)
    assert [call.result() for call in calls] == [None, None]


@pytest.mark.usefixtures("queue")
async def test_dropped_clients_finish_their_work_and_disconnect(klamm: Kit) -> None:
    with Admin() as observer:
        admin = Admin(client_id="dropped")
        admin.list_topics()
        worker = ShareConsumer("mails", group_id="mailers", client_id="dropped")
        producer = Producer(client_id="dropped", linger_ms=60_000)
        async_producer = AsyncProducer(client_id="dropped", linger_ms=60_000)
        await async_producer.start()
        futures = [producer.send("mails", b"a"), await async_producer.send("mails", b"b")]
        assert observer.list_connections("dropped").connections
        references = [weakref.ref(client) for client in (admin, worker, producer, async_producer)]
        del admin, worker, producer, async_producer
        await asyncio.gather(*futures)
        await until(lambda: not observer.list_connections("dropped").connections)
        assert [reference() for reference in references] == [None] * 4
    assert values(klamm) == [b"a", b"b"]


@pytest.mark.klamm_allow_warnings("refused_records")
@pytest.mark.usefixtures("klamm")
def test_records_that_are_lost_at_exit_are_logged() -> None:
    ended = run("""
        async def main():
            producer = AsyncProducer(linger_ms=60_000)
            await producer.start()
            await producer.send("prices", b"never sent")

        Admin().create_topics([NewTopic("prices", topic_configs={"cleanup.policy": "compact"})])
        asyncio.run(main())
        producer = Producer(linger_ms=60_000)
        producer.send("prices", b"without a key")
    """)
    assert sorted(line.split()[0] for line in ended.stderr.splitlines()) == ["producer_not_closed", "records_failed"]


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_at_exit_a_producer_waits_for_its_records_until_ctrl_c(klamm: Kit, is_interrupted: bool) -> None:
    fault = klamm.on("Produce", topic="mails").hold()
    program = PRELUDE + "producer = Producer()\nproducer.send('mails', b'tea')"
    with subprocess.Popen([sys.executable, "-c", program], stderr=subprocess.PIPE, text=True) as process:
        assert any("Ctrl-C ends the wait" in line for line in process.stderr)
        if is_interrupted:
            process.send_signal(signal.SIGINT)
        else:
            fault.release()
        _, rest = process.communicate(timeout=30)
    assert "Traceback" not in rest
    assert ("records_failed" in rest) == is_interrupted
    assert values(klamm) == ([] if is_interrupted else [b"tea"])
    fault.remove()


@needs_linux
@pytest.mark.usefixtures("queue")
@pytest.mark.klamm_allow_warnings("producer_per_record")
def test_clients_work_after_a_fork_if_those_of_the_parent_are_closed_or_unused(klamm: Kit) -> None:
    ended = run("""
        from klamm.tasks.connection import Connection, close_all

        async def use_asyncio():
            async with async_producer, AsyncConsumer("mails", auto_offset_reset="earliest") as consumer:
                await async_producer.send("mails", b"async")
                await consumer.getone()

        async def take_job():
            async with unused_worker:
                (await anext(unused_worker)).accept()

        def work():
            assert "mails" in unused_admin.list_topics()
            asyncio.run(use_asyncio())
            asyncio.run(take_job())
            connection.send("tasks", b"in a view")
            unused_producer.send("mails", b"child")  # without a flush

        unused_admin = Admin()
        unused_producer = Producer(linger_ms=60_000)
        unused_worker = AsyncShareConsumer("mails", group_id="mailers")
        async_producer = AsyncProducer()
        with Producer(bootstrap_servers="127.0.0.1:1") as unreachable:
            assert not unreachable.bootstrap_connected()
        with Producer(transactional_id="shop") as producer, producer.transaction():
            producer.send("mails", b"parent")
        with Consumer("mails", group_id="readers", auto_offset_reset="earliest") as consumer:
            next(consumer)
        asyncio.run(use_asyncio())
        with ShareConsumer("mails", group_id="mailers") as worker:
            next(worker).accept()
        connection = Connection()
        connection.send("tasks", b"at import")
        close_all()
        in_child(work)
        Admin().list_topics()
        Producer().send("mails", b"parent")
        in_child(work)
        unused_producer.send("mails", b"parent").add_errback(print)
    """)
    assert values(klamm) == [b"async"] * 3 + [b"child"] * 2 + [b"parent"] * 3
    [warning] = ended.stderr.splitlines()
    assert "no broker responds at 127.0.0.1:1:" in warning


@needs_linux
@pytest.mark.usefixtures("queue")
def test_the_child_of_a_connected_parent_is_told_which_client_to_close(klamm: Kit) -> None:
    ended = run("""
        async def start():
            await asyncio.gather(async_producer.start(), admin.list_topics(), worker.start(), consumer.start())

        def work():
            attempt(Producer, Consumer, Admin().list_topics, producer.flush, lambda: producer.send("mails", b"child"))
            for call in (async_producer.flush, admin.list_topics, worker.poll, consumer.getone):
                attempt(lambda: asyncio.run(call()))
            producer.close()

        async_producer = AsyncProducer()
        admin = AsyncAdmin()
        worker = AsyncShareConsumer("mails", group_id="mailers")
        consumer = AsyncConsumer("mails")
        with asyncio.Runner() as runner, Producer(client_id="shop", linger_ms=60_000) as producer:
            runner.run(start())
            producer.send("mails", b"before")
            in_child(work)
            producer.send("mails", b"after")
            runner.run(consumer.stop())
    """)
    assert ended.stdout.count("the producer with client_id='shop'") == 9
    assert values(klamm) == [b"after", b"before"]


@pytest.mark.parametrize(
    ("library", "patch"),
    [
        ("gevent", "import gevent.monkey; gevent.monkey.patch_all()"),
        ("eventlet", "import eventlet; eventlet.monkey_patch()"),
    ],
)
def test_green_threads_are_refused(library: str, patch: str) -> None:
    ended = run(f"""
        def work():
            {patch}
            attempt(lambda: preloaded.send("mails", b"x"), Producer, Consumer, Admin)
            attempt(lambda: ShareConsumer(group_id="mailers"))
            for call in (AsyncProducer().start, AsyncConsumer().start, AsyncAdmin().list_topics):
                attempt(lambda: asyncio.run(call()))

        preloaded = Producer()
        in_child(work)
    """)
    assert ended.stdout.count(library) == 8


LATE_WORK = """
import asyncio, atexit, threading

def work():
    global producer
    from klamm.client import Producer, async_read

    async def read_back():
        print([record.value async for record in async_read("mails")])

    producer = Producer(linger_ms=100_000)
    producer.send("mails", b"flushed")
    producer.flush()
    asyncio.run(read_back())
    producer.send("mails", b"never flushed")

def after_main_thread():
    threading.main_thread().join()
    work()
"""


@pytest.mark.parametrize("start", ["threading.Thread(target=after_main_thread).start()", "atexit.register(work)"])
def test_a_client_that_is_first_created_after_the_main_thread_has_returned_works(klamm: Kit, start: str) -> None:
    ended = subprocess.run([sys.executable, "-c", LATE_WORK + start], capture_output=True, text=True, timeout=60)
    assert (ended.stdout, ended.stderr) == ("[b'flushed']\n", "")
    assert values(klamm) == [b"flushed", b"never flushed"]


@needs_linux
def test_the_advice_for_a_forkserver_works(klamm: Kit, tmp_path) -> None:
    program = """
        import multiprocessing, sys
        from klamm.client import Consumer, IllegalStateError, Producer

        if sys.argv[2] == "import" or __name__ == "__main__":
            mails = Consumer("mails", group_id="mailers")

        def work():
            with Producer() as producer:
                producer.send("mails", sys.argv[1].encode())

        if __name__ == "__main__":
            with multiprocessing.get_context(sys.argv[1]).Pool(1) as pool:
                try:
                    pool.apply(work)
                except IllegalStateError as error:
                    print(error)
    """
    path = tmp_path / "service.py"
    path.write_text(dedent(program), encoding="utf-8")
    outputs = [
        subprocess.run([sys.executable, path, *way], capture_output=True, text=True, timeout=60, check=True).stdout
        for way in [("forkserver", "import"), ("forkserver", "main"), ("spawn", "import")]
    ]
    assert "not while a module is imported" in outputs[0] and "forkserver" not in outputs[0]
    assert outputs[1:] == ["", ""]
    assert values(klamm) == [b"forkserver", b"spawn"]
