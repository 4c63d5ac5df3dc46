"""One or more attacks for each buffer of docs/security/memory.md, by the user `app` of a secure cluster.

An attack takes all that it can get, and puts its connections into `keep`. They stay open until its process ends.
"""

import base64
import json
import socket
import ssl
import struct
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import cached_property, partial
from itertools import islice
from typing import Any, Final, NamedTuple

import grpc
import httpx
from benchmarks import wire
from harness.http2_connection import PREFACE, data_frame, headers_frame, settings
from harness.kafka_client import part
from harness.record_batches import record_batch
from harness.waiting import wait_for
from klamm.node.process.open_files import raise_open_files_limit
from klamm.proto import broker_pb2, broker_pb2_grpc, records_pb2, records_pb2_grpc
from klamm.proto.errors import ErrorCode
from klamm.proto.records.codec import build_batch, new_builder

MIB: Final = 1 << 20
OWN_TOPIC, LARGE_TOPIC, TIERED_TOPIC, GROUP = "own", "own-large", "own-tiered", "own"
DELAYED_TOPICS: Final = tuple(f"own-delays-{number}" for number in range(8))
TIERED_RECORDS: Final = 300
WIDE_TOPIC: Final = "own-wide"
WIDE_PARTITIONS: Final = 100
COORDINATOR_LIMITS: Final = {
    "group.coordinator.max.groups": 5_000,
    "group.coordinator.max.bytes": 128 * MIB,
    "transaction.coordinator.max.ids": 5_000,
    "transaction.coordinator.max.bytes": 24 * MIB,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
}
"""These are lower than the defaults, so that an attack soon reaches them."""
_PUBLISH, _STREAM, _FETCH = (
    "/klamm.records.v1.Records/Publish",
    "/klamm.v1.Broker/ProduceStream",
    "/klamm.v1.Broker/Fetch",
)
_FETCH_STREAM: Final = "/klamm.v1.Broker/FetchStream"
keep: Final[list[Any]] = []


def close_all() -> None:
    while keep:
        getattr(keep.pop(), "close", lambda: None)()


@dataclass
class Target:
    """The addresses of the servers, and the attacker's login."""

    kafka: str
    grpc: str
    registry: str
    console: str
    metrics: str
    ca_file: str
    password: str
    metrics_authorization: str = ""

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.ca_file)
        context.set_alpn_protocols(["h2", "http/1.1"])
        return context

    def connect(self, address: str, *, has_tls: bool = True) -> socket.socket:
        host, _, port = address.rpartition(":")
        connection = socket.create_connection((host, int(port)), timeout=2)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        keep.append(connection := self._tls.wrap_socket(connection, server_hostname=host) if has_tls else connection)
        return connection

    def at_kafka(self) -> socket.socket:
        connection = self.connect(self.kafka)
        wire.call(connection, "sasl_handshake", 1, mechanism="PLAIN")
        wire.call(connection, "sasl_authenticate", 1, auth_bytes=f"\0app\0{self.password}".encode())
        return connection

    def channel(self) -> grpc.Channel:
        with open(self.ca_file, "rb") as file:
            credentials = grpc.ssl_channel_credentials(file.read())
        keep.append(channel := grpc.secure_channel(self.grpc, credentials, [("grpc.use_local_subchannel_pool", 1)]))
        return channel

    @cached_property
    def token(self) -> list[tuple[str, str]]:
        return [("authorization", f"Bearer {_log_in(self.channel(), self.password).result().token}")]

    def at_registry(self, line: str, more: str = "") -> socket.socket:
        login = base64.b64encode(f"app:{self.password}".encode()).decode()
        connection = self.connect(self.registry)
        connection.sendall(f"{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {login}\r\n{more}\r\n".encode())
        return connection


def _log_in(channel: grpc.Channel, password: str) -> Any:
    login: Any = [("klamm-sasl-mechanism", "PLAIN"), ("klamm-sasl-bin", f"\0app\0{password}".encode())]
    return records_pb2_grpc.RecordsStub(channel).Login.future(records_pb2.LoginRequest(), metadata=login)


class GrpcByHand:
    """A connection that obeys the server's flow control, and takes no response."""

    def __init__(self, target: Target) -> None:
        self._socket, self._token = target.connect(target.grpc), target.token
        self._incoming = self._socket.makefile("rb")
        keep.append(self._incoming)
        self._socket.sendall(PREFACE + settings(0))
        self._stream, self._initial = -1, 65_535
        self._credit = {0: 65_535}  # by stream, beyond the initial window; 0 is the connection
        self._read_frame()

    def call(self, path: str, message: bytes, missing_bytes: int = 0) -> None:
        self._stream += 2
        stream, self._credit[self._stream] = self._stream, 0
        self._socket.sendall(headers_frame(stream, path, self._token))
        rest = memoryview(struct.pack(">BI", 0, len(message) + missing_bytes) + message)
        while rest:
            size = min(len(rest), 16_384, self._credit[0], self._initial + self._credit[stream])
            if size <= 0:
                self._read_frame()
                continue
            self._socket.sendall(data_frame(stream, bytes(rest[:size])))
            rest = rest[size:]
            self._credit[0] -= size
            self._credit[stream] -= size

    def _read_frame(self) -> None:
        head = self._incoming.read(9)
        if len(head) < 9:
            raise ConnectionResetError
        payload, kind, is_ack = self._incoming.read(int.from_bytes(head[:3])), head[3], head[4] & 1
        if kind == 8:  # WINDOW_UPDATE
            self._credit[int.from_bytes(head[5:])] += int.from_bytes(payload)
        elif kind == 4 and not is_ack:  # SETTINGS
            self._initial = dict(struct.iter_unpack(">HI", payload)).get(4, self._initial)
            self._socket.sendall(b"\0\0\0\4\1\0\0\0\0")
        elif kind == 6 and not is_ack:  # PING
            self._socket.sendall(head[:4] + b"\1" + head[5:] + payload)


def _times(count: int) -> Iterator[suppress]:
    """For each attempt, what ignores that the server has stopped reading, or has closed the connection."""
    for _ in range(count):
        yield suppress(OSError)


def _send_what_fits(connection: socket.socket, data: bytes) -> None:
    connection.settimeout(0.02)
    connection.sendall(data)


def unfinished_requests(count: int, size: int, target: Target) -> None:
    data = struct.pack(">ihhih", size, 0, 7, 1, -1) + bytes(size - 100)
    for attempt in _times(count):
        with attempt:
            connection = target.at_kafka()
            connection.settimeout(1 if count < 10 else 0.005)
            connection.sendall(data)


def unfinished_logins(target: Target) -> None:
    for attempt in _times(300):
        with attempt:
            _send_what_fits(target.connect(target.kafka), struct.pack(">i", 500_000) + bytes(499_000))


def idle_connections(count: int, connect: Callable[[Target], object], target: Target) -> None:
    for attempt in _times(count):
        with attempt:
            connect(target)


def _fetch(topic: str, partitions: int = 1, max_bytes: int = 50 * MIB) -> bytes:
    make = partial(part, "fetch", 11)
    wanted = (
        make("FetchPartition", partition=n, fetch_offset=0, partition_max_bytes=50 * MIB) for n in range(partitions)
    )
    topics = (make("FetchTopic", topic=topic, partitions=tuple(wanted)),)
    usual = {"max_wait": timedelta(0), "min_bytes": 1, "max_bytes": max_bytes, "forgotten_topics_data": ()}
    return wire.frame("fetch", 11, topics=topics, session_epoch=0, **usual)


def unread_fetches(topic: str, target: Target) -> None:
    for attempt in _times(60):
        with attempt:
            target.at_kafka().sendall(10 * _fetch(topic))


def fetch_sessions(target: Target) -> None:
    connection, request = target.at_kafka(), _fetch("own-gzip", 9_000, 1)
    for _ in range(70):
        connection.sendall(request)
        wire.read_frame(connection)


def share_sessions(count: int, partitions: int, target: Target) -> None:
    _open_sessions(target.at_kafka(), _share_fetch(GROUP, uuid.uuid4(), partitions), count)


def _share_fetch(group_id: str, topic_id: uuid.UUID, partitions: int) -> bytes:
    make = partial(part, "share_fetch", 1)
    wanted = tuple(make("FetchPartition", partition_index=n, acknowledgement_batches=()) for n in range(partitions))
    return wire.frame(
        "share_fetch",
        1,
        group_id=group_id,
        member_id="0" * 32,
        share_session_epoch=0,
        max_wait=timedelta(0),
        min_bytes=0,
        max_records=1,
        batch_size=1,
        topics=(make("FetchTopic", topic_id=topic_id, partitions=wanted),),
        forgotten_topics_data=(),
    )


def _open_sessions(connection: socket.socket, request: bytes, count: int) -> None:
    for _ in range(count):
        connection.sendall(request.replace(b"0" * 32, uuid.uuid4().hex.encode()))
        wire.read_frame(connection)


def _at_coordinator(target: Target, key_type: int) -> socket.socket:
    """Returns a connection once the broker coordinates groups (0) or transactions (1)."""
    connection = target.at_kafka()
    connection.settimeout(60)
    listing = "list_transactions" if key_type else "list_groups"
    filters = {"state_filters": ("Dead",), "producer_id_filters": ()} if key_type else {}
    wait_for(lambda: not wire.call(connection, "find_coordinator", 1, key=GROUP, key_type=key_type).error_code)
    wait_for(lambda: not wire.call(connection, listing, 0, **filters).error_code)
    return connection


def _without_groups(target: Target) -> socket.socket:
    """Deletes the empty groups of earlier attacks, and returns a connection to their coordinator."""
    connection = _at_coordinator(target, 0)
    group_ids = tuple(group.group_id for group in wire.call(connection, "list_groups", 0).groups)
    for start in range(0, len(group_ids), 100):
        wire.call(connection, "delete_groups", 1, groups_names=group_ids[start : start + 100])
    return connection


def _until_refused(refusal: ErrorCode, add: Callable[[str], int]) -> None:
    """Calls `add` with new names until it returns an error, which must be the refusal."""
    number = 0
    while not (error := add(f"own-{number}")):
        number += 1
    assert error == refusal, error


def committed_offsets(partitions: int, metadata_bytes: int, target: Target) -> None:
    connection = _without_groups(target)
    make = partial(part, "offset_commit", 5)
    offset = partial(make, "OffsetCommitRequestPartition", committed_offset=0, committed_metadata="x" * metadata_bytes)
    offsets = tuple(offset(partition_index=number) for number in range(partitions))
    topics = (make("OffsetCommitRequestTopic", name=WIDE_TOPIC, partitions=offsets),)

    def commit(group_id: str) -> int:
        response = wire.call(connection, "offset_commit", 5, group_id=group_id, member_id="", topics=topics)
        return int(response.topics[0].partitions[0].error_code)

    _until_refused(ErrorCode.POLICY_VIOLATION, commit)


def large_members(target: Target) -> None:
    connection = _without_groups(target)
    protocols = (part("join_group", 0, "JoinGroupRequestProtocol", name="p", metadata=bytes(250_000)),)
    member = {"session_timeout": timedelta(minutes=1), "member_id": "", "protocol_type": "t", "protocols": protocols}

    def join(name: str) -> int:
        return int(wire.call(connection, "join_group", 0, group_id=f"{name}-{uuid.uuid4()}", **member).error_code)

    _until_refused(ErrorCode.POLICY_VIOLATION, join)


def transactions(partitions: int, target: Target) -> None:
    connection = _at_coordinator(target, 1)
    api = "add_partitions_to_txn"
    topic = part(api, 1, "AddPartitionsToTxnTopic", name=WIDE_TOPIC, partitions=tuple(range(partitions)))

    def begin(name: str) -> int:
        producer = wire.call(
            connection, "init_producer_id", 1, transactional_id=name, transaction_timeout=timedelta(minutes=15)
        )
        if producer.error_code or not partitions:
            return int(producer.error_code)
        response = wire.call(
            connection,
            api,
            1,
            v3_and_below_transactional_id=name,
            v3_and_below_producer_id=producer.producer_id,
            v3_and_below_producer_epoch=producer.producer_epoch,
            v3_and_below_topics=(topic,),
        )
        return int(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)

    _until_refused(ErrorCode.POLICY_VIOLATION, begin)


def share_partitions(target: Target) -> None:
    """Reads a topic in the name of many groups that do not exist."""
    connection = _at_coordinator(target, 0)
    topics = wire.call(connection, "metadata", 12, topics=None, include_topic_authorized_operations=False).topics
    [topic_id] = [topic.topic_id for topic in topics if topic.name == WIDE_TOPIC]
    request = _share_fetch(f"{GROUP}-{'0' * 32}", topic_id, WIDE_PARTITIONS)
    _open_sessions(connection, request, 100)


def unfinished_calls(path: str, connections: int, calls: int, size: int, target: Target, pause_s: float = 0) -> None:
    message = bytes(size)
    for attempt in _times(connections):
        with attempt:
            connection = GrpcByHand(target)
            for _ in range(calls):
                connection.call(path, message, missing_bytes=1)
                time.sleep(pause_s)


def _grpc_fetch(offset: int, wait_ms: int) -> bytes:
    request = broker_pb2.FetchRequest(max_wait_ms=wait_ms, min_bytes=1, max_bytes=50 * MIB)
    wanted = request.partitions.add(topic=OWN_TOPIC, current_leader_epoch=-1, last_fetched_epoch=-1)
    wanted.fetch_offset, wanted.partition_max_bytes, wanted.partition = offset, 50 * MIB, int(wait_ms > 0)
    return request.SerializeToString()


def waiting_calls(target: Target) -> None:
    padding = records_pb2.NewRecord(value=bytes(8 * MIB)).SerializeToString()
    unknown_field = b"\xfa\x7f" + padding[1:]
    fetch: Any = target.channel().unary_unary(_FETCH)
    for _ in range(80):
        keep.append(fetch.future(_grpc_fetch(0, 60_000) + unknown_field, metadata=target.token))
        time.sleep(0.03)


def unread_calls(path: str, target: Target) -> None:
    for attempt in _times(100):
        with attempt:
            connection = GrpcByHand(target)
            for _ in range(10):
                connection.call(path, _grpc_fetch(0, 0))


def wide_fetch_streams(target: Target) -> None:
    request = broker_pb2.FetchRequest()
    for number in range(WIDE_PARTITIONS):
        request.partitions.add(topic=WIDE_TOPIC, partition=number, current_leader_epoch=-1, last_fetched_epoch=-1)
    for attempt in _times(12):
        with attempt:
            connection = GrpcByHand(target)
            for _ in range(100):
                connection.call(_FETCH_STREAM, request.SerializeToString())
                time.sleep(0.004)


def scattered_reads(target: Target) -> None:
    """Asks for a record of each block in the bucket, until all have come."""
    fetch, offsets = broker_pb2_grpc.BrokerStub(target.channel()).Fetch, range(0, TIERED_RECORDS, 4)
    left = [broker_pb2.FetchRequest(max_bytes=1) for _ in offsets]
    for request, offset in zip(left, offsets, strict=True):
        request.partitions.add(topic=TIERED_TOPIC, current_leader_epoch=-1, last_fetched_epoch=-1, fetch_offset=offset)
    while left:
        calls = [(request, fetch.future(request, metadata=target.token)) for request in left]
        assert not any(call.result().partitions[0].error_code for _, call in calls)
        left = [request for request, call in calls if not call.result().partitions[0].records]


def _produce(topic: str, value: bytes, compression: int = 0) -> broker_pb2.ProduceRequest:
    batch = bytes(record_batch([value], timestamps=int(1000 * time.time()), compression=compression))
    request = broker_pb2.ProduceRequest(acks=1, timeout_ms=60_000)
    request.partitions.add(topic=topic, current_leader_epoch=-1, records=batch)
    return request


def _stream(target: Target, requests: Iterator[broker_pb2.ProduceRequest]) -> Any:
    keep.append(call := broker_pb2_grpc.BrokerStub(target.channel()).ProduceStream(requests, metadata=target.token))
    return call


def announced_batches(target: Target) -> None:
    """Announces a large request on many streams at once, and then sends it."""
    request = _produce(OWN_TOPIC, bytes(800_000))
    announcement = broker_pb2.ProduceRequest(announced_bytes=request.ByteSize())
    streams = [_stream(target, iter([announcement, request])) for _ in range(50)]
    for stream in streams:
        response = next(stream)
        assert not response.partitions[0].error_code, response


def slow_batches(count: int, size: int, compression: int, target: Target) -> None:
    """The topic asks for gzip, so the broker must compress a plain batch, and decompress any other to check it.

    Batches arrive much faster than that, so the rest is waiting when a quarter of them has been written.
    """
    request = _produce("own-gzip", uuid.uuid4().bytes * (size // 16), compression)
    for response in islice(_stream(target, iter(count * [request])), count // 4):
        assert not response.partitions[0].error_code, response


def delayed_batches(target: Target) -> None:
    """Sends small batches that expand to 60 MB, with records for every level of the ladders."""
    builder = new_builder(64 * MIB)
    now_ms = int(1000 * time.time())
    for number in range(1_000):
        due_ms = now_ms + 1_200 * 4 ** (number % 11)
        builder.append(number, now_ms, None, bytes(60_000), [("deliverAfter", b"%d" % due_ms)])
    batch = bytes(build_batch(builder, 4))
    request = broker_pb2.ProduceRequest(acks=1, timeout_ms=60_000)
    for topic in DELAYED_TOPICS:
        request.partitions.add(topic=f"{topic}.delayed", current_leader_epoch=-1, records=batch)
    for response in islice(_stream(target, iter(3 * [request])), 2):
        assert not any(partition.error_code for partition in response.partitions), response


def unfinished_batches(target: Target) -> None:
    """Returns when the broker has taken the pieces of two batches, which is the share of one user."""
    first, taken = _produce(LARGE_TOPIC, bytes(28 * MIB)), threading.Semaphore(0)
    first.is_incomplete, first.partitions[0].records = True, first.partitions[0].records[:1_000]

    def requests() -> Iterator[broker_pb2.ProduceRequest]:
        yield from (first, *27 * [broker_pb2.ProduceRequest(piece=bytes(MIB))])
        taken.release()
        threading.Event().wait()

    for _ in range(20):
        _stream(target, requests())
    assert taken.acquire(timeout=60) and taken.acquire(timeout=60)


def wrong_passwords(target: Target) -> None:
    channel = target.channel()
    for _ in range(4):
        codes = {call.code() for call in [_log_in(channel, "wrong") for _ in range(200)]}
        assert grpc.StatusCode.UNAUTHENTICATED in codes, codes


def slow_schemas(target: Target) -> None:
    """Returns when the registry refuses one, because too many are waiting."""
    fields = [{"name": f"f{number}", "type": "int"} for number in range(500)]
    body = json.dumps({"schema": json.dumps({"type": "record", "name": "R" + 32 * "0", "fields": fields})}).encode()
    more = f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
    connections = [target.at_registry("POST /subjects/own0-value", more) for _ in range(300)]
    for connection in connections:
        connection.settimeout(60)
        connection.sendall(body.replace(32 * b"0", uuid.uuid4().hex.encode()))
    assert any(b" 503 " in each.recv(20) for each in reversed(connections))


def unread_metrics(target: Target) -> None:
    request = f"GET /metrics HTTP/1.1\r\nAuthorization: {target.metrics_authorization}\r\n\r\n".encode()
    for attempt in _times(1_000):
        with attempt:
            target.connect(target.metrics, has_tls=False).sendall(request)


def slow_bodies(target: Target) -> None:
    for attempt in _times(300):
        with attempt:
            more = f"Content-Type: application/json\r\nContent-Length: {2 * MIB}\r\n"
            _send_what_fits(target.at_registry("POST /subjects/own-value", more), bytes(2 * MIB - 1))


def unread_listings(target: Target) -> None:
    for attempt in _times(150):
        with attempt:
            target.at_registry("GET /schemas").recv(1)


def slow_logins_at_the_console(target: Target) -> None:
    head = "POST /login HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-www-form-urlencoded\r\n"
    data = f"{head}Content-Length: {9 * MIB}\r\n\r\nuser=".encode() + b"x" * 1_000_000
    for attempt in _times(600):
        with attempt:
            _send_what_fits(target.connect(target.console, has_tls=False), data)


def visits(count: int, target: Target) -> tuple[str, str]:
    """Returns the path and the cookie of the last one."""
    with httpx.Client() as client:
        for _ in range(count):
            response = client.post(f"http://{target.console}/login", data={"user": "app", "password": target.password})
            root, cookie = response.headers["location"].rstrip("/"), response.headers["set-cookie"].partition(";")[0]
    return root, cookie


def live_views(target: Target) -> None:
    """Returns when each export was refused or has sent its first record."""
    root, cookie = visits(1, target)
    request = (
        f"GET {root}/topics/{OWN_TOPIC}/messages.jsonl?start=oldest HTTP/1.1\r\nHost: localhost\r\nCookie: {cookie}"
    )
    connections = [target.connect(target.console, has_tls=False) for _ in range(40)]
    for connection in connections:
        connection.settimeout(60)
        connection.sendall(f"{request}\r\n\r\n".encode())
    for connection in connections:
        with connection.makefile("rb") as response:
            assert b" 429 " in response.readline() or len(response.read(900_000)) == 900_000


class Attack(NamedTuple):
    buffer: str
    name: str
    run: Callable[[Target], object]
    growth_mib_max: int  # the buffer's limit, and what the page says about the cost of each thing that it counts
    server: str = "broker"


ATTACKS: Final = (
    Attack("kafka_requests", "6 unfinished requests of 100 MB", partial(unfinished_requests, 6, 10**8), 256),
    Attack("kafka_paused", "300 unfinished requests of 2 MB", partial(unfinished_requests, 300, 2 * MIB), 512),
    Attack("kafka_logins", "300 unfinished logins", unfinished_logins, 256),
    Attack("kafka_connections", "300 idle connections", partial(idle_connections, 300, Target.at_kafka), 256),
    Attack("responses", "60 Kafka connections that do not read", partial(unread_fetches, OWN_TOPIC), 512),
    Attack("responses", "100 gRPC connections that do not read", partial(unread_calls, _FETCH), 512),
    Attack("responses", "100 x 10 fetch streams that nobody reads", partial(unread_calls, _FETCH_STREAM), 512),
    Attack("large_responses", "60 unread records of 20 MB", partial(unread_fetches, LARGE_TOPIC), 256),
    Attack("fetch_session_partitions", "70 sessions of 9,000", fetch_sessions, 400),
    Attack("share_sessions", "2,200 sessions", partial(share_sessions, 2_200, 1), 64),
    Attack("share_session_partitions", "70 sessions of 9,000", partial(share_sessions, 70, 9_000), 400),
    Attack(
        "grpc_arriving", "3 x 16 unfinished calls of 31 MiB", partial(unfinished_calls, _PUBLISH, 3, 16, 31 * MIB), 256
    ),
    Attack(
        "grpc_arriving", "40 x 10 unfinished streams of 2 MiB", partial(unfinished_calls, _STREAM, 40, 10, 2 * MIB), 256
    ),
    Attack("grpc_announced", "50 announced batches of 800 KB", announced_batches, 256),
    Attack("grpc_requests", "80 waiting calls of 8 MiB", waiting_calls, 512),
    Attack("grpc_calls", "3 x 4,000 calls", partial(unfinished_calls, _PUBLISH, 3, 4_000, 1), 600),
    Attack(
        "grpc_calls", "the same, 2,000 a second", partial(unfinished_calls, _PUBLISH, 3, 4_000, 1, pause_s=4e-4), 600
    ),
    Attack(
        "grpc_connections",
        "500 connections",
        partial(idle_connections, 500, lambda at: GrpcByHand(at).call(_STREAM, b"", 1)),
        256,
    ),
    Attack("grpc_fetch_partitions", "1,200 streams of 100 partitions", wide_fetch_streams, 300),
    Attack("grpc_unprepared_batches", "600 batches to compress", partial(slow_batches, 600, 960_000, 0), 256),
    Attack("decompression", "40 batches that expand to 60 MiB", partial(slow_batches, 40, 60 * MIB, 1), 256),
    Attack("downloads", "75 readers of 270 MB in the bucket", scattered_reads, 64 + 75),
    Attack("batches in pieces", "20 unfinished batches of 28 MiB", unfinished_batches, 256 + 2 * 28),
    Attack("gRPC logins", "4 x 200 wrong passwords", wrong_passwords, 64),
    Attack("metrics connections", "1,000 unread pages", unread_metrics, 64),
    Attack(
        "http_connections",
        "1,000 idle connections",
        partial(idle_connections, 1_000, lambda at: at.at_registry("GET /")),
        256,
        "registry",
    ),
    Attack("http_requests", "300 unfinished bodies", slow_bodies, 256, "registry"),
    Attack("http_responses", "150 unread listings", unread_listings, 384, "registry"),
    Attack("schemas to parse", "300 schemas of 500 fields", slow_schemas, 256, "registry"),
    Attack("http_requests", "600 unfinished logins", slow_logins_at_the_console, 256, "console"),
    Attack("console_readers", "40 unread exports", live_views, 1_536, "console"),
    # What coordinators have stored outlasts the attacker, so these come late.
    Attack("groups", "groups with one offset", partial(committed_offsets, 1, 0), 64),
    Attack("group_state", "groups with 20 offsets of 4 KB", partial(committed_offsets, 20, 4_000), 192),
    Attack("group_members", "members of 250 KB", large_members, 320),
    Attack("transactional_ids", "ids without a transaction", partial(transactions, 0), 64),
    Attack("transaction_state", "transactions of 100 partitions", partial(transactions, WIDE_PARTITIONS), 96),
    Attack("share_partitions", "100 groups of 100", share_partitions, 128),
    Attack("console visits", "150 logins", partial(visits, 150), 256, "console"),  # last, because visits stay
    # This is the broker's last, because the records keep moving. It fills the buffer for decompression too.
    Attack("delayed_records", "24 delayed batches that expand to 60 MB", delayed_batches, 256 + 256),
)


def run_attack(number: int, target: Target, has_begun: Any, is_full: Any) -> None:
    """The attacker's process. It sets the two events, and holds what it has until it is killed."""
    raise_open_files_limit()
    has_begun.set()
    ATTACKS[number].run(target)
    is_full.set()
    threading.Event().wait()
