"""Row 12: Klamm's SDK beside the Python clients for Kafka."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.builds.cluster import BuildCluster
from benchmarks.compare.klamm_cluster import Klamm
from benchmarks.compare.row import PARTITIONS, Sample, Work
from benchmarks.compare.systems import KAFKA, KLAMM

SDK_CLIENT: Final = loads.BENCHMARKS / "compare" / "sdk_client.py"
PEERS: Final = ("kafka-python", "aiokafka", "confluent-kafka")
RECORDS: Final = {
    "klamm": 500_000,
    "kafka-python": 100_000,
    "aiokafka": 300_000,
    "confluent-kafka": 500_000,
}
"""So that each is at it for seconds."""
SIZE: Final = 100
AT_HOME: Final = " at Apache Kafka"


def sdk(work: Work) -> Iterator[Sample]:
    """One broker, 6 partitions, records of 100 B. Each client runs in its own process and is used as its documentation
    shows. Produce: one call of send (produce) per record and a flush at the end, with acks=all, idempotence and a
    linger of 5 ms, and otherwise default settings. Consume: polls of up to 5,000 records from all partitions from the
    beginning, by a consumer that has talked to the broker before. confluent-kafka fetches again 10 ms after its queue
    was full, as in row 3. Klamm's SDK (500,000 records) talks gRPC to a Klamm broker. The other clients, kafka-python
    (100,000 records), aiokafka (300,000) and confluent-kafka (500,000), are in the column of Apache Kafka. They talk to
    a Klamm broker too, except in the figures "at Apache Kafka". Before the measured records, each client sends a tenth
    as many. All records must be there and be read."""
    if isinstance(work.cluster, Klamm):
        for what, rate in _rates(work, "klamm", work.cluster.sdk_servers).items():
            for peer in PEERS:
                yield Sample(f"{what} beside {peer}", rate, KLAMM)
                yield Sample(f"{what} beside {peer}{AT_HOME}", rate, KLAMM)
    where = "" if work.cluster.name == KLAMM else AT_HOME
    for peer in PEERS:
        for what, rate in _rates(work, peer, work.servers).items():
            yield Sample(f"{what} beside {peer}{where}", rate, KAFKA)


def sdk_of_this_build(work: Work) -> Iterator[Sample]:
    """Klamm's SDK as in row 12, with brokers of both builds. The SDK itself is always this build's."""
    if isinstance(work.cluster, BuildCluster):
        for what, rate in _rates(work, "klamm", work.cluster.sdk_servers).items():
            yield Sample(f"{what} with this build's SDK", rate)


def _rates(work: Work, client: str, servers: str) -> dict[str, float]:
    topic, count = work.topic(), work.count(RECORDS[client])
    seconds = {}
    for what in ("produce", "consume"):
        (seconds[what],) = loads.run(SDK_CLIENT, what, client, servers, topic, count, PARTITIONS, SIZE)
    loads.check_count(work.servers, topic, PARTITIONS, count + count // 10)
    work.note(f"{client} done")
    return {"produce": count / seconds["produce"], "consume": (count + count // 10) / seconds["consume"]}
