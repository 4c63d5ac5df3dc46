"""What ordinary programs cost with the SDK, and with a Kafka client on the same cluster.

Each client gets a new topic with three replicas, and warms up first. It has its default settings, with acks=all and
idempotence. Records have about 100 B. All figures are for one record.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from benchmarks import loads
from benchmarks.row import PARTITIONS, Sample, Work
from benchmarks.rows.queues import FROM_THE_START
from contract.share_consumers import configure_group

SDK: Final = "SDK"
AIOKAFKA: Final = "aiokafka"
CONFLUENT: Final = "confluent-kafka"
ELAPSED: Final = "elapsed"
BOTH: Final = "both"
"""The processor time of the client and of all nodes."""


def web(work: Work) -> Iterator[Sample]:
    """Fifty asyncio tasks share a producer, and each waits for its own record before it sends the next. Together they
    send 8,000 records with keys to 6 partitions."""
    yield from _compare(work, "web", AIOKAFKA, work.count(8000))


def send_and_wait(work: Work) -> Iterator[Sample]:
    """One thread sends 600 records with keys to 6 partitions, and waits for each acknowledgement."""
    yield from _compare(work, "send_and_wait", CONFLUENT, work.times(600))


def round_trip(work: Work) -> Iterator[Sample]:
    """One thread sends 500 records with keys to 6 partitions. It waits for each acknowledgement, and then until its
    consumer, which is in a group, has the record."""
    yield from _compare(work, "round_trip", CONFLUENT, work.times(500))


def bulk(work: Work) -> Iterator[Sample]:
    """One thread sends 300,000 records with keys to 6 partitions, and waits only at the end. The queue of
    confluent-kafka has no limit."""
    yield from _compare(work, "bulk", CONFLUENT, work.count(300_000))


def backlog(work: Work) -> Iterator[Sample]:
    """A consumer in a group reads 500,000 records from 6 partitions, and looks at the value of each. The time begins
    with its first record. confluent-kafka fetches again 10 ms after its queue was full."""
    count = work.count(500_000)
    topic = work.topic(PARTITIONS, 3)
    loads.produce(work.servers, topic, count, PARTITIONS, 100)
    for library in (SDK, CONFLUENT):
        yield from _samples(library, _run(work, "backlog", library, _servers(work, library), topic, 1, count))


def worker(work: Work) -> Iterator[Sample]:
    """A queue's worker takes 100,000 jobs from 6 partitions, looks at the value of each, and accepts it. The time
    begins with its first job. confluent-kafka acknowledges each job explicitly."""
    count = work.count(100_000)
    topic = work.topic(PARTITIONS, 3)
    loads.produce(work.servers, topic, count, PARTITIONS, 100)
    for library in (SDK, CONFLUENT):
        configure_group(work.servers, f"{topic}-{library}", FROM_THE_START)
        yield from _samples(library, _run(work, "worker", library, _servers(work, library), topic, 1, count))


def script(work: Work) -> Iterator[Sample]:
    """A new Python process imports the client, sends one record and ends. This is done three times."""
    yield from _compare(work, "script", CONFLUENT, work.times(3))


def figure(library: str, measure: str) -> str:
    """Returns the name of a figure. It is the same for both Kafka clients."""
    return f"{SDK if library == SDK else 'Kafka client'}: {measure}"


def _compare(work: Work, program: str, other: str, count: int) -> Iterator[Sample]:
    warm_up = max(1, count // 5)
    for library in (SDK, other):
        topic = work.topic(PARTITIONS, 3)
        yield from _samples(library, _run(work, program, library, _servers(work, library), topic, warm_up, count))
        loads.check_count(work.servers, topic, PARTITIONS, warm_up + count)


def _servers(work: Work, library: str) -> str:
    return work.klamm.sdk_servers if library == SDK else work.servers


def _run(work: Work, program: str, library: str, servers: str, topic: str, warm_up: int, count: int) -> list[float]:
    arguments = (program, library, servers, topic, warm_up, count, *work.pids())
    return loads.run(loads.program("ordinary_client", *arguments, python=work.python))


def _samples(library: str, times_us: Sequence[float]) -> Iterator[Sample]:
    elapsed, client, nodes = times_us
    yield Sample(figure(library, ELAPSED), elapsed, "µs")
    yield Sample(figure(library, "client"), client, "CPU µs")
    yield Sample(figure(library, BOTH), client + nodes, "CPU µs")
