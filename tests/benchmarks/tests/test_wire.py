"""`record_in_each` sends one request to each leader, and retries the partitions that were not acknowledged."""

import socket
import struct
import threading
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from types import SimpleNamespace
from typing import Any

import pytest
from benchmarks import loads, wire
from benchmarks.wire import Partition, record_in_each
from confluent_kafka import KafkaException
from harness.kafka_client import KEYS, encode, response_schema
from klamm.broker.kafka.handlers.produce import Request, read_request

NOT_LEADER = 6
FRAME_BYTES_MAX = 1_000_000
EVERY = [(f"many-{topic}", number) for topic in range(50) for number in range(100)]


class FakeBroker:
    """Responds to produce requests. `errors_of` returns the error code of a partition, or None to close the connection
    in the middle of the response."""

    def __init__(self, errors_of: Callable[[Partition], int | None] = lambda _: 0) -> None:
        self.requests: list[list[Partition]] = []
        self.sizes: list[int] = []
        self._errors_of = errors_of
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address: tuple[str, int] = self._listener.getsockname()
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            with connection, connection.makefile("rb") as stream:
                (size,) = struct.unpack(">i", stream.read(4))
                connection.sendall(self._response(bytearray(stream.read(size))))

    def _response(self, frame: bytearray) -> bytes:
        key, version, correlation_id, name_size = struct.unpack_from(">hhih", frame)
        assert (key, version) == (KEYS["produce"], wire.PRODUCE_VERSION)
        request = read_request(frame, 10 + name_size + 1, version)  # Klamm's own reader, with its limits
        assert request.acks == -1
        asked = [(topic.name, partition.number) for topic in request.topics for partition in topic.partitions]
        self.requests.append(sorted(asked))
        self.sizes.append(len(frame))
        errors = {partition: self._errors_of(partition) for partition in asked}
        if None in errors.values():
            return struct.pack(">ii", 100, correlation_id)
        response = struct.pack(">iB", correlation_id, 0) + encode(_response(request, errors))
        return struct.pack(">i", len(response)) + response


def _response(request: Request, errors: dict[Partition, int | None]) -> Any:
    schema = response_schema("produce", wire.PRODUCE_VERSION)

    def answered(topic: str, number: int) -> Any:
        error = schema.ErrorCode(errors[topic, number])
        return schema.PartitionProduceResponse(index=number, error_code=error, base_offset=0, record_errors=())

    return schema.ProduceResponse(
        responses=tuple(
            schema.TopicProduceResponse(
                name=topic.name,
                partition_responses=tuple(answered(topic.name, partition.number) for partition in topic.partitions),
            )
            for topic in request.topics
        )
    )


@pytest.fixture
def brokers() -> Iterator[list[FakeBroker]]:
    made: list[FakeBroker] = []
    yield made
    for broker in made:
        broker.close()


type Metadata = dict[Partition, int] | None
"""The leader of each partition, or None if no broker responds."""


@pytest.fixture
def set_metadata(monkeypatch: pytest.MonkeyPatch) -> Callable[[Sequence[Metadata]], None]:
    """Sets the responses to metadata requests. The last one is repeated."""

    def set_responses(responses: Sequence[Metadata]) -> None:
        left = list(responses)

        def list_topics(timeout: float) -> Any:
            leaders = left.pop(0) if len(left) > 1 else left[0]
            if leaders is None:
                raise KafkaException("no broker responds")
            topics: dict[str, Any] = {}
            for (name, number), leader in leaders.items():
                topic = topics.setdefault(name, SimpleNamespace(partitions={}))
                topic.partitions[number] = SimpleNamespace(leader=leader)
            return SimpleNamespace(topics=topics)

        monkeypatch.setattr(loads, "admin", lambda _: SimpleNamespace(list_topics=list_topics))

    return set_responses


type SetMetadata = Callable[[Sequence[Metadata]], None]


def test_the_partitions_of_a_leader_share_one_request(brokers: list[FakeBroker], set_metadata: SetMetadata) -> None:
    brokers += [FakeBroker(), FakeBroker()]
    set_metadata([{partition: 1 if partition == EVERY[0] else 2 for partition in EVERY}])
    record_in_each("", {1: brokers[0].address, 2: brokers[1].address}, EVERY, 30)
    assert brokers[0].requests == [EVERY[:1]]
    assert brokers[1].requests == [sorted(EVERY[1:])]
    assert max(brokers[1].sizes) < FRAME_BYTES_MAX


def test_a_refused_record_is_sent_to_the_new_leader(brokers: list[FakeBroker], set_metadata: SetMetadata) -> None:
    a, b, c = ("t", 0), ("t", 1), ("u", 0)
    brokers += [FakeBroker(lambda partition: NOT_LEADER if partition == b else 0), FakeBroker()]
    set_metadata([None, {a: 1, b: 1, c: -1}, {a: 2, b: 2, c: 2}])
    record_in_each("", {1: brokers[0].address, 2: brokers[1].address}, [a, b, c], 30)
    assert brokers[0].requests == [[a, b]]
    assert sorted(chain(*brokers[1].requests)) == [b, c]


def test_a_record_is_retried_after_a_connection_error(brokers: list[FakeBroker], set_metadata: SetMetadata) -> None:
    a, b = ("t", 0), ("t", 1)
    brokers += [FakeBroker(lambda _: None), FakeBroker()]
    with socket.create_server(("127.0.0.1", 0)) as closed:
        gone = closed.getsockname()
    set_metadata([{a: 1, b: 3}, {a: 2, b: 2}])
    record_in_each("", {1: brokers[0].address, 2: brokers[1].address, 3: gone}, [a, b], 30)
    assert brokers[0].requests == [[a]]
    assert sorted(chain(*brokers[1].requests)) == [a, b]


def test_a_partition_without_a_leader_times_out(set_metadata: SetMetadata) -> None:
    set_metadata([{("t", 0): -1}])
    with pytest.raises(loads.ClientError, match=r"within 0\.2 s in 1 partitions"):
        record_in_each("", {1: ("127.0.0.1", 1)}, [("t", 0)], 0.2)
