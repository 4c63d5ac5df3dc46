"""Clients that write Kafka's protocol to plain sockets, for rows in which a library would distort the result."""

import contextlib
import selectors
import socket
import struct
import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from datetime import timedelta
from typing import Any, Final

from benchmarks import loads
from benchmarks.loads import ClientError
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from harness.kafka_client import KEYS, decode_response, encode, encode_header, part, request
from harness.record_batches import record_batch

PRODUCE_VERSION: Final = 9
CREATE_TOPICS_VERSION: Final = 5
RETRY_SECONDS: Final = 0.1
REQUEST_TIMEOUT: Final = timedelta(seconds=30)
"""Both times are the defaults of Java's producer."""
SOCKET_SECONDS_MAX: Final = 60
METADATA_SECONDS_MAX: Final = 10
_NOT_LEADER_OR_FOLLOWER: Final = 6

type Partition = tuple[str, int]
type Address = tuple[str, int]


def connect(address: Address) -> socket.socket:
    """Opens a connection that sends small requests at once."""
    connection = socket.create_connection(address, timeout=SOCKET_SECONDS_MAX)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def frame(api: str, version: int, /, **fields: object) -> bytes:
    """Encodes a request with its size and header."""
    message = request(api, version, **fields)
    body = encode_header(KEYS[api], version, 1, "bench", flexible=message.__flexible__) + encode(message)
    return struct.pack(">i", len(body)) + body


def receive(connection: socket.socket, api: str, version: int) -> Any:
    """Reads and decodes one response. :raises OSError: the connection has closed."""
    return decode_response(api, version, read_frame(connection)[8:])


def call(connection: socket.socket, api: str, version: int, /, **fields: object) -> Any:
    """Sends a request and returns its response."""
    connection.sendall(frame(api, version, **fields))
    return receive(connection, api, version)


def call_all(
    connections: Sequence[socket.socket], api: str, version: int, requests: Iterable[Mapping[str, object]]
) -> list[Any]:
    """Sends one request on each connection at the same moment, and returns the responses."""
    frames = [frame(api, version, **fields) for fields in requests]
    for connection, request_frame in zip(connections, frames, strict=True):
        connection.sendall(request_frame)
    return [receive(connection, api, version) for connection in connections]


def check(results: Iterable[Any]) -> None:
    """:raises ClientError: one of these responses, or parts of a response, has an error."""
    for result in results:
        if result.error_code:
            raise ClientError(f"a request was refused: {result}")


def committed_offsets(connection: socket.socket, group: str) -> Any:
    """Returns a group's committed offsets as soon as its coordinator, which must be this broker, has loaded them."""

    def fetch_offsets() -> Any:
        return call(connection, "offset_fetch", 3, group_id=group, topics=None)

    call(connection, "find_coordinator", 2, key=group, key_type=0)
    loads.wait_until(lambda: not fetch_offsets().error_code, what="a group coordinator", poll_s=0.1)
    return fetch_offsets()


def read_frame(connection: socket.socket) -> bytes:
    """Reads one response with its size. :raises OSError: the connection has closed."""
    data, size = b"", 4
    while len(data) < size:
        if not (more := connection.recv(size - len(data))):
            raise ConnectionError("the broker closed the connection")
        data += more
        if len(data) == 4:
            size += struct.unpack(">i", data)[0]
    return data


def produce_frame(partitions: Iterable[Partition], value: bytes, acks: int) -> bytes:
    """Encodes a produce request with one record for each partition."""
    records = bytes(record_batch([value], timestamps=int(1000 * time.time())))
    by_topic = defaultdict(list)
    for name, number in partitions:
        by_topic[name].append(part("produce", PRODUCE_VERSION, "PartitionProduceData", index=number, records=records))
    topics = tuple(
        part("produce", PRODUCE_VERSION, "TopicProduceData", name=name, partition_data=tuple(data))
        for name, data in by_topic.items()
    )
    fields = {"transactional_id": None, "acks": acks, "timeout": REQUEST_TIMEOUT, "topic_data": topics}
    return frame("produce", PRODUCE_VERSION, **fields)


def one_record_requests(leaders: Sequence[tuple[Address, int]], topic: str, count: int, in_flight: int) -> float:
    """Sends `count` requests with one record of 100 B each and acks=1. Returns the seconds until the last response.

    There is one connection for each of `leaders`: the address of a broker and a partition that it leads. `in_flight` is
    the sum over all connections. Each connection first sends one more request, which is not timed. The other responses
    are only counted by their size, so that the client costs almost nothing. The caller must check the end offsets.
    """
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        frames, response = {}, b""
        for address, partition in leaders:
            connection = stack.enter_context(connect(address))
            frames[connection] = produce_frame([(topic, partition)], b"x" * 100, 1)
            response = _first_response(connection, frames[connection])
            connection.settimeout(None)  # with a timeout, each read and write would need another system call
            selector.register(connection, selectors.EVENT_READ, connection)
        unsent, answered, partial_bytes, began = count, 0, dict.fromkeys(frames, 0), time.monotonic()
        for connection, request_frame in frames.items():
            first = min(unsent, in_flight // len(frames))
            connection.sendall(request_frame * first)
            unsent -= first
        while answered < count:
            if not (ready := selector.select(SOCKET_SECONDS_MAX)):
                raise ClientError(f"no response came for {SOCKET_SECONDS_MAX} s")
            for key, _ in ready:
                connection = key.data
                if not (data := connection.recv(65536)):
                    raise ClientError("the broker closed the connection")
                done, partial_bytes[connection] = divmod(partial_bytes[connection] + len(data), len(response))
                answered += done
                if more := min(done, unsent):
                    unsent -= more
                    connection.sendall(frames[connection] * more)
        return time.monotonic() - began


def _first_response(connection: socket.socket, request_frame: bytes) -> bytes:
    """Kafka names the leader of a new partition in its metadata before that broker takes records for it."""
    deadline = time.monotonic() + METADATA_SECONDS_MAX
    while True:
        connection.sendall(request_frame)
        response = read_frame(connection)
        error = decode_response("produce", PRODUCE_VERSION, response[8:]).responses[0].partition_responses[0].error_code
        if not error:
            return response
        if error != _NOT_LEADER_OR_FOLLOWER or time.monotonic() > deadline:
            raise ClientError(f"the first record was refused with {error!r}")
        time.sleep(RETRY_SECONDS)


def create_any_topic(addresses: Sequence[Address], prefix: str) -> str:
    """Asks each broker every 100 ms to create another topic, and returns the name of the first one that is created.

    librdkafka's admin client would keep asking the node that it knows as the controller, even after that has died.

    :raises ClientError: no topic was created in time.
    """
    deadline, requests, errors = time.monotonic() + loads.WAIT_SECONDS_MAX, 0, []
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        while time.monotonic() < deadline:
            for address in addresses:
                requests += 1
                connection = stack.enter_context(connect(address))
                connection.sendall(create_topic_frame(f"{prefix}-{requests}"))
                selector.register(connection, selectors.EVENT_READ, connection)
            until = time.monotonic() + RETRY_SECONDS
            while (left := until - time.monotonic()) > 0:
                for key, _ in selector.select(left):
                    selector.unregister(key.data)
                    with contextlib.suppress(ConnectionError):
                        (topic,) = receive(key.data, "create_topics", CREATE_TOPICS_VERSION).topics
                        if not topic.error_code:
                            return str(topic.name)
                        errors.append(topic.error_code)
    raise ClientError(f"no topic could be created; the last errors were {errors[-5:]}")


def create_topic_frame(name: str) -> bytes:
    """Encodes a request for a topic with one partition and one replica."""
    fields = {"name": name, "num_partitions": 1, "replication_factor": 1, "assignments": (), "configs": ()}
    topic = part("create_topics", CREATE_TOPICS_VERSION, "CreatableTopic", **fields)
    return frame("create_topics", CREATE_TOPICS_VERSION, topics=(topic,), timeout=REQUEST_TIMEOUT)


def record_in_each(
    servers: str, addresses: Mapping[int, Address], partitions: Iterable[Partition], timeout_s: float
) -> None:
    """Returns when each partition has acknowledged a record with acks=all. Retries can write more than one.

    All partitions that a broker leads share one request, as with Java's producer. librdkafka would send one request for
    each, and Apache Kafka would wait for its followers before it begins the next.

    :raises ClientError: a partition has not acknowledged a record in time.
    """
    admin, deadline, retry_at = loads.admin(servers), time.monotonic() + timeout_s, 0.0
    unsent = set(partitions)
    in_flight: dict[Future[set[Partition]], int] = {}  # each request, and the broker that has it
    with ThreadPoolExecutor(len(addresses)) as threads:
        while unsent or in_flight:
            now = time.monotonic()
            if now >= deadline:
                raise ClientError(f"no record was acked within {timeout_s:g} s in {len(unsent)} partitions or more")
            if unsent and now >= retry_at:
                for leader, led in _by_leader(admin, unsent).items():
                    if leader in addresses and leader not in in_flight.values():
                        in_flight[threads.submit(_produce, addresses[leader], led)] = leader
                        unsent -= led
                retry_at = time.monotonic() + RETRY_SECONDS
            pause = max(0.0, (retry_at if unsent else deadline) - time.monotonic())
            if not in_flight:
                time.sleep(pause)
                continue
            for answered in wait(in_flight, pause, FIRST_COMPLETED).done:
                del in_flight[answered]
                unsent |= answered.result()


def _by_leader(admin: AdminClient, partitions: Iterable[Partition]) -> dict[int, set[Partition]]:
    """Groups the known partitions by the id of their leader, which is -1 if there is none."""
    by_leader: dict[int, set[Partition]] = defaultdict(set)
    try:
        topics = admin.list_topics(timeout=METADATA_SECONDS_MAX).topics
    except KafkaException:
        return by_leader  # no broker responds yet
    for name, number in partitions:
        known = topics[name].partitions if name in topics else {}
        if number in known:
            by_leader[known[number].leader].add((name, number))
    return by_leader


def _produce(address: Address, partitions: Collection[Partition]) -> set[Partition]:
    """Sends one request, and returns the partitions that have not acknowledged their record."""
    unacked = set(partitions)
    try:
        with connect(address) as connection:
            connection.sendall(produce_frame(partitions, b"record", -1))
            response = receive(connection, "produce", PRODUCE_VERSION)
    except OSError:
        return unacked  # the broker is down, and the metadata will soon name another leader
    for topic in response.responses:
        unacked -= {(topic.name, each.index) for each in topic.partition_responses if each.error_code == 0}
    return unacked
