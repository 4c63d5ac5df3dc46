"""A row for Klamm alone: how long producers wait for an ack while their leader is shut down and started again.

The leader hands over before it stops (rule 26), so this is to be some tens of milliseconds, where a killed leader costs
some hundreds. librdkafka adds waits of its own, so no goal is set for it. It goes to the new leader after
`retry.backoff.ms`, 100 by default. And where it lost its connection to that broker a little while ago, it does not
connect before a back-off is over, even though the broker is back: that doubles with each lost connection and each vain
try within ten seconds, up to `reconnect.backoff.max.ms`, 10 s by default. Here brokers are restarted every few seconds,
so that is set to the second that Kafka's own client has.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Iterator
from typing import Final

import confluent_kafka
from benchmarks.compare.row import Sample, Work
from benchmarks.compare.rows_time import await_whole
from klamm.client import Producer

SLICE_S: Final = 0.005
"""A record each. Slow enough for librdkafka not to have its five requests under way: then it spins, and what is
measured is who gets the processor."""
STEADY_S: Final = 2.0
RECONNECT_MS_MAX: Final = 1000


class Acks:
    """When acks came, and what went wrong."""

    def __init__(self) -> None:
        self._times: list[float] = []
        self._failures: list[str] = []

    def acked(self, _: object) -> None:
        """For `add_callback`."""
        self._times.append(time.monotonic())

    def failed(self, error: object) -> None:
        """For `add_errback`."""
        self._failures.append(str(error))

    def delivered(self, error: object, _: object) -> None:
        """For `on_delivery`."""
        if error is None:
            self.acked(None)
        else:
            self.failed(error)

    def longest_wait_s(self, began: float, ended: float) -> float:
        """Between two acks, the last one before `began` and the first one after `ended` included.

        :raises RuntimeError: a record failed: no retrying client may see that.
        """
        if self._failures:
            raise RuntimeError(f"a clean restart failed {len(self._failures)} records: {self._failures[0]}")
        waits = [(a, b) for a, b in itertools.pairwise([*self._times, time.monotonic()]) if b > began and a < ended]
        return max(later - earlier for earlier, later in waits)


def clean_restart(work: Work) -> Iterator[Sample]:
    """Three brokers, a topic of one partition with 3 replicas. Two producers send 200 records per second each with
    acks=all. The leader gets SIGTERM and starts again. The sample is the longest time without an acknowledgement until
    all replicas have been in sync for 2 s. This happens 7 times in each round, and no record may fail."""
    cluster, topic, ends = work.local, work.topic(1, 3), threading.Event()
    acks = {"SDK": Acks(), "confluent-kafka": Acks()}
    senders = [
        threading.Thread(target=_send_sdk, args=(cluster.bootstrap_servers, topic, acks["SDK"], ends)),
        threading.Thread(target=_send_confluent, args=(work.servers, topic, acks["confluent-kafka"], ends)),
    ]
    for sender in senders:
        sender.start()
    try:
        time.sleep(STEADY_S)
        for _ in range(work.times(7)):
            leader = cluster.wait_until(lambda: cluster.leader_of(topic), what="a leader")
            began = time.monotonic()
            cluster.restart(leader)
            await_whole(work, topic, 1)
            time.sleep(STEADY_S)
            ended = time.monotonic()
            for name, each in acks.items():
                yield Sample(name, each.longest_wait_s(began, ended))
    finally:
        ends.set()
        for sender in senders:
            sender.join()


def _send_sdk(servers: str, topic: str, acks: Acks, ends: threading.Event) -> None:
    with Producer(bootstrap_servers=servers, acks="all") as producer:
        while not ends.wait(SLICE_S):
            producer.send(topic, b"record").add_callback(acks.acked).add_errback(acks.failed)


def _send_confluent(servers: str, topic: str, acks: Acks, ends: threading.Event) -> None:
    producer = confluent_kafka.Producer(
        {
            "bootstrap.servers": servers,
            "enable.idempotence": True,
            "reconnect.backoff.max.ms": RECONNECT_MS_MAX,
            "log_level": 2,
        }
    )
    while not ends.is_set():
        producer.produce(topic, b"record", on_delivery=acks.delivered)
        producer.poll(SLICE_S)  # returns early for a report, so that no ack waits for the next record
    producer.flush()
