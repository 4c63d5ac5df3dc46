"""The percentiles of latency at a fixed rate, alone and beside the work that a cluster does all day.

In each row, one confluent-kafka producer (idempotent, acks=all, linger.ms=1) sends 2,000 records of 1 KB a second to 16
partitions of one broker. A record's latency lasts from the time at which it was due until a consumer has it. Every
record must arrive. A *neighbour* causes the other work, over plain sockets. It repeats every few seconds what really
happens about once a minute, so the 99th percentile is that of a bad minute.

The high percentiles come from the neighbour's one worst round, so a single slow sync can multiply them. The median of
each second's longest wait shows what a round usually costs, and varies less.

The rows share a cluster, and leave their topics and groups for the next row. The first row repeats the traffic until
its median has settled.
"""

import socket
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from datetime import timedelta
from typing import Final, NamedTuple

from benchmarks import loads, usage, wire
from benchmarks.row import Sample, Work
from harness.kafka_client import part

MEDIAN: Final = "median"
P99: Final = "99th percentile"
P999: Final = "99.9th percentile"
PERCENTILES: Final = (MEDIAN, P99, P999)
USUAL_PEAK: Final = "longest wait in a usual second"

RECORDS_PER_SECOND: Final = 2000
SECONDS: Final = 11
LEAD_IN_SECONDS: Final = 1
"""The records of this time do not count (programs/fixed_rate_client.py)."""
WARM_UP_RUN_SECONDS: Final = 2
REHEARSAL_SECONDS: Final = 2

_NODE: Final = 1
_TRAFFIC: Final = "traffic"
_WIDE: Final = "wide"
_COMMIT_VERSION: Final = 5
_NO_ERROR: Final = bytes(2)


class _Neighbour(NamedTuple):
    """Other work, of which one round begins every `period_s`, or as soon as the round before has ended."""

    run_round: Callable[[], object]
    period_s: float = 1.0


def quiet(work: Work) -> Iterator[Sample]:
    """The traffic alone."""
    yield from _measure(work, None)


def commits(work: Work) -> Iterator[Sample]:
    """Every second, 500 consumers of as many groups commit 12 partitions each at the same moment."""
    count = work.times(500)
    _ensure_groups(work, count)
    frames = [_commit_frame(f"group-{number}", 12) for number in range(count)]
    with ExitStack() as stack:
        connections = [stack.enter_context(_connect(work)) for _ in frames]
        yield from _measure(work, _Neighbour(lambda: _commit(connections, frames)))


def rebalance(work: Work) -> Iterator[Sample]:
    """300 members join a group of the consumer protocol (KIP-848) for 1,000 partitions at the same moment, send two
    heartbeats, and leave. Each of these four steps takes a second."""
    _ensure_groups(work, 1)
    with ExitStack() as stack:
        members = [stack.enter_context(_connect(work)) for _ in range(work.times(300))]
        steps = _memberships(members)
        yield from _measure(work, _Neighbour(lambda: next(steps)))


def _memberships(members: Sequence[socket.socket]) -> Iterator[None]:
    """Sends one heartbeat for each member in each step."""

    def heartbeats(epochs: Iterable[int], **fields: object) -> list[int]:
        fields = {"group_id": "large", "subscribed_topic_names": None, "topic_partitions": None, **fields}
        requests = [
            {**fields, "member_id": f"member-{number}", "member_epoch": epoch} for number, epoch in enumerate(epochs)
        ]
        responses = wire.call_all(members, "consumer_group_heartbeat", 1, requests)
        wire.check(responses)
        return [response.member_epoch for response in responses]

    join = {"subscribed_topic_names": (_WIDE,), "topic_partitions": (), "rebalance_timeout": timedelta(minutes=1)}
    while True:
        epochs = heartbeats([0] * len(members), **join)
        yield
        for _ in range(2):
            epochs = heartbeats(epochs)
            yield
        heartbeats([-1] * len(members))
        yield


# --- the measurement ---


def _measure(work: Work, neighbour: _Neighbour | None) -> Iterator[Sample]:
    """Runs the traffic beside the neighbour. If the producer's delay is large, the machine was too busy."""
    _ensure_topic(work, _TRAFFIC, 16)
    _warm_up(work, neighbour)
    seconds = work.times(SECONDS)
    samples: list[Sample] = []

    def repeat_neighbour() -> None:
        if neighbour is None:
            time.sleep(seconds)
        else:
            samples.append(Sample("neighbour's rounds", _repeat(neighbour, seconds), "rounds"))

    def meanwhile() -> None:
        time.sleep(LEAD_IN_SECONDS)
        busy = usage.percent_of_core(work.cluster.node_pids(), repeat_neighbour)
        samples.append(Sample("processor time", busy, "% of a core"))

    latencies, (delay,) = _traffic(work, seconds, meanwhile)
    for name, latency in zip((*PERCENTILES, USUAL_PEAK), latencies, strict=True):
        yield Sample(name, latency, "ms")
    yield Sample("producer's longest delay", delay, "ms")
    yield from samples


def _warm_up(work: Work, neighbour: _Neighbour | None) -> None:
    """Lets Java compile the code for the traffic and for the neighbour, and lets Python import its modules."""
    if not work.is_warm:
        work.settle(lambda: _median_ms(work))
        work.is_warm = True
    if neighbour is not None:
        _repeat(neighbour._replace(period_s=min(neighbour.period_s, 0.05)), REHEARSAL_SECONDS)


def _median_ms(work: Work) -> float:
    (median_ms, *_), _ = _traffic(work, work.times(WARM_UP_RUN_SECONDS), lambda: None)
    return median_ms


def _traffic(work: Work, seconds: int, meanwhile: Callable[[], None]) -> list[list[float]]:
    arguments = (work.servers, _TRAFFIC, seconds * RECORDS_PER_SECOND, RECORDS_PER_SECOND)
    clients = [loads.program("fixed_rate_client", role, *arguments) for role in ("receive", "send")]
    return loads.run_together(clients, meanwhile)


def _repeat(neighbour: _Neighbour, seconds: float) -> int:
    """Returns the number of rounds. It is lower than planned if the broker makes the neighbour wait."""
    began = time.monotonic()
    rounds = 0
    while time.monotonic() < began + seconds:
        neighbour.run_round()
        rounds += 1
        next_round = began + min(rounds * neighbour.period_s, seconds)
        time.sleep(max(next_round - time.monotonic(), 0))
    return rounds


# --- what the broker holds ---


def _ensure_topic(work: Work, name: str, partitions: int) -> None:
    """Creates a topic, unless an earlier row has."""
    admin = loads.admin(work.servers)
    if name not in admin.list_topics(timeout=wire.METADATA_SECONDS_MAX).topics:
        loads.create_topic(work.servers, name, partitions, 1)
        usage.wait_until_quiet(work.cluster.node_pids())


def _ensure_groups(work: Work, count: int) -> None:
    """Makes sure that this many groups have committed offsets for a topic of 1,000 partitions."""
    _ensure_topic(work, _WIDE, max(work.times(1000), 12))
    groups = [f"group-{number}" for number in range(count)]
    with ExitStack() as stack:
        connections = [stack.enter_context(_connect(work)) for _ in range(50)]
        for number in range(len(connections)):  # these groups cover all partitions of __consumer_offsets
            wire.committed_offsets(connections[0], f"group-{number}")
        if wire.committed_offsets(connections[0], groups[-1]).topics:
            return
        for first in range(0, count, len(connections)):
            frames = [_commit_frame(group, 2) for group in groups[first : first + len(connections)]]
            _commit(connections[: len(frames)], frames)


def _commit_frame(group: str, partitions: int) -> bytes:
    api = ("offset_commit", _COMMIT_VERSION)
    offsets = tuple(
        part(*api, "OffsetCommitRequestPartition", partition_index=number, committed_offset=1, committed_metadata="")
        for number in range(partitions)
    )
    topic = part(*api, "OffsetCommitRequestTopic", name=_WIDE, partitions=offsets)
    return wire.frame(*api, group_id=group, member_id="", topics=(topic,))


def _commit(connections: Sequence[socket.socket], frames: Sequence[bytes]) -> None:
    """Sends one commit on each connection. Decoding the responses would take as long as the broker's work."""
    for connection, frame in zip(connections, frames, strict=True):
        connection.sendall(frame)
    for connection in connections:
        response = wire.read_frame(connection)
        if not response.endswith(_NO_ERROR):  # the error of the last partition
            raise loads.ClientError(f"a commit was refused with the error {int.from_bytes(response[-2:])}")


def _connect(work: Work) -> socket.socket:
    return wire.connect(work.cluster.addresses[_NODE])
