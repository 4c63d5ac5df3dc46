"""A node with a limit of 256 MiB slows its clients down. It is not killed, and it disconnects none of them."""

import asyncio
import os
import socket
import struct
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Final

import confluent_kafka
import docker
import grpc
import pytest
from harness.relay import Relay
from klamm.client import Admin, Consumer, Producer
from klamm.proto import records_pb2, records_pb2_grpc
from klamm.transport import channels

CLIENTS: Final = 32
PARTITIONS: Final = 24
VALUE: Final = os.urandom(900_000)
KAFKA: Final = ("127.0.0.1", 9092)
GRPC_PORT: Final = 9192
GRPC: Final = f"127.0.0.1:{GRPC_PORT}"
OWN_CONNECTION: Final = ("grpc.use_local_subchannel_pool", 1)  # as clients in separate processes have
_PARTITION_HEAD: Final = struct.Struct(">ih20xi")  # in a response of Fetch 4: partition, error, size of the records
_RESPONSE_HEAD_BYTES: Final = 24


@pytest.fixture(autouse=True)
def limited_node(docker_client: docker.DockerClient, image: str) -> Iterator[None]:
    node = docker_client.containers.run(
        image,
        detach=True,
        network_mode="host",  # a published port would hide the addresses of the clients
        mem_limit="256m",
        memswap_limit="256m",
        environment={"KAFKA_NUM_PARTITIONS": PARTITIONS, "KAFKA_MESSAGE_MAX_BYTES": 16 << 20},
    )
    try:
        assert node.exec_run("klamm status --wait").exit_code == 0, node.logs().decode()
        yield
        node.reload()
        assert node.status == "running", node.attrs["State"]
        assert b"action=closed" not in node.logs()
        print(node.exec_run("grep VmHWM /proc/1/status").output.decode())
    finally:
        node.remove(force=True, v=True)


def test_kafka_consumers_from_eight_addresses_catch_up() -> None:
    producer = confluent_kafka.Producer({"bootstrap.servers": "{}:{}".format(*KAFKA)})
    for partition in range(PARTITIONS):
        producer.produce("orders", VALUE, partition=partition)
    assert producer.flush(120) == 0
    all_have_a_response = threading.Barrier(CLIENTS, timeout=120)

    def catch_up(number: int) -> None:
        source = (f"127.0.0.{1 + number % 8}", 0)
        missing = set(range(PARTITIONS))
        with socket.create_connection(KAFKA, 120, source) as connection, connection.makefile("rb") as responses:
            for attempt in range(20 * PARTITIONS):
                connection.sendall(fetch_request(missing))
                size = int.from_bytes(responses.read(4))
                if attempt == 0:
                    all_have_a_response.wait()
                missing -= set(partitions_with_records(responses.read(size)))
                if not missing:
                    break
        assert not missing

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(catch_up, range(CLIENTS)))


def test_consumers_of_the_sdk_catch_up_with_a_large_record_among_the_others() -> None:
    values = [VALUE] * PARTITIONS + [VALUE * 12]
    with Producer(bootstrap_servers=GRPC, max_request_size=16 << 20) as producer:
        for number, value in enumerate(values):
            producer.send("orders", value, partition=number % PARTITIONS)

    def catch_up(_: int) -> int:
        with Consumer(
            "orders", bootstrap_servers=GRPC, auto_offset_reset="earliest", consumer_timeout_ms=120_000
        ) as consumer:
            return sum(record.value in values for record in islice(consumer, len(values)))

    with ThreadPoolExecutor(CLIENTS) as pool:
        assert list(pool.map(catch_up, range(CLIENTS))) == [len(values)] * CLIENTS


def test_hundreds_of_producers_of_the_sdk_send_at_once_and_need_no_retry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(channels, "CLIENT_OPTIONS", (*channels.CLIENT_OPTIONS, OWN_CONNECTION))
    count = 250
    all_have_a_stream = threading.Barrier(count, timeout=120)
    with Producer(bootstrap_servers=GRPC) as first:
        first.send("orders", b"creates the topic", partition=0).get()

    def send(_: int) -> int:
        with Producer(bootstrap_servers=GRPC, enable_idempotence=False, retries=0) as producer:
            producer.send("orders", b"opens the stream", partition=0).get()
            all_have_a_stream.wait()
            return producer.send("orders", VALUE, partition=0).get().offset

    with ThreadPoolExecutor(count) as pool:
        assert len(set(pool.map(send, range(count)))) == count


def test_hundreds_of_generated_clients_publish_at_once_and_need_no_retry() -> None:
    count = 250
    request = records_pb2.PublishRequest(topic="orders")
    request.records.add(value=VALUE, partition=0)

    async def publish(port: int) -> int:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=[OWN_CONNECTION]) as channel:
            response = await records_pb2_grpc.RecordsStub(channel).Publish(request, timeout=240, wait_for_ready=True)
        return int(response.records[0].offset)

    async def publish_all() -> list[int]:
        # Over loopback alone, each request would have arrived before the next one begins.
        async with Relay(GRPC_PORT, bytes_per_second=2_000_000) as relay:
            return await asyncio.gather(*(publish(relay.port) for _ in range(count)))

    assert sorted(asyncio.run(publish_all())) == list(range(count))


def test_delayed_and_other_batches_that_expand_to_60_mb_arrive() -> None:
    value = bytes(60_000_000)
    codecs = ("gzip", "snappy", "lz4", "zstd")
    with Admin(bootstrap_servers=GRPC) as admin:
        admin.ensure_queue("orders")

    def send(codec: str) -> None:
        with Producer(
            bootstrap_servers=GRPC, compression_type=codec, max_request_size=64 << 20, buffer_memory=256 << 20
        ) as producer:
            for delay in (1, None):
                producer.send("orders", value, delay=delay).get()

    with ThreadPoolExecutor(len(codecs)) as pool:
        list(pool.map(send, codecs))
    count = 2 * len(codecs)
    with Consumer(
        "orders", bootstrap_servers=GRPC, auto_offset_reset="earliest", consumer_timeout_ms=120_000
    ) as reader:
        assert sum(record.value == value for record in islice(reader, count)) == count


def fetch_request(partitions: set[int]) -> bytes:
    """Returns a request with the default sizes of Kafka's clients, which cannot choose their source address."""
    header = struct.pack(">hhih", 1, 4, 0, 0)
    limits = struct.pack(">iiiib", -1, 500, 1, 50 << 20, 0)
    topic = struct.pack(">ih6si", 1, 6, b"orders", len(partitions))
    positions = b"".join(struct.pack(">iqi", partition, 0, 1 << 20) for partition in partitions)
    request = header + limits + topic + positions
    return len(request).to_bytes(4) + request


def partitions_with_records(response: bytes) -> Iterator[int]:
    position = _RESPONSE_HEAD_BYTES
    while position < len(response):
        partition, error, size = _PARTITION_HEAD.unpack_from(response, position)
        assert error == 0
        position += _PARTITION_HEAD.size + size
        if size > len(VALUE):
            yield partition
