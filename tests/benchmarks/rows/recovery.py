"""Rows that measure how long clients wait for a cluster that starts or loses a node."""

import time
from collections.abc import Iterator
from typing import Final

from benchmarks import loads, wire
from benchmarks.row import Sample, Work
from confluent_kafka import Producer

FIRST_FAILOVER: Final = "first failover"
LATER_FAILOVER: Final = "later failover"
RECOVERY_SECONDS_MAX: Final = 900.0


def start(work: Work) -> Iterator[Sample]:
    """A new cluster of three brokers whose folders exist already (Kafka's are formatted). The time runs from the start
    of the processes until a client has created a topic with 3 replicas and has the acknowledgement (acks=all) of a
    record in it. The client tries to connect every 10 ms, and tries to create the topic again whenever that is refused.
    """
    yield Sample("start to first acked record", work.start_seconds, "s")


def leader_failover(work: Work) -> Iterator[Sample]:
    """Three brokers with default settings, a topic of 3 partitions with 3 replicas, all in sync. A leader is killed
    with kill -9, and a confluent-kafka producer at once sends a record with acks=all to its partition. The producer was
    connected before and retries every 10 to 50 ms. The time runs from the kill to the acknowledgement. The nodes are
    controllers too, so the row picks a leader that is not the active controller. Then the node starts again, and the
    row waits until all replicas are in sync. This happens twice, and the cluster's first failover is a figure of its
    own. At the end every acknowledged record must be there."""
    topic, admin, acked = work.topic(3, 3), loads.admin(work.servers), [0, 0, 0]
    producer = Producer({"bootstrap.servers": work.servers, "acks": "all", **loads.QUICK_RETRIES})
    for figure in (FIRST_FAILOVER, LATER_FAILOVER):
        _wait_until_recovered(work, topic)
        for number in range(3):
            loads.acked_record(producer, topic, number)
            acked[number] += 1
        active = work.cluster.active_controller()
        partition, leader = next(each for each in loads.leaders(admin, topic).items() if each[1] != active)
        began = time.monotonic()
        work.cluster.kill(leader)
        loads.acked_record(producer, topic, partition)
        yield Sample(figure, time.monotonic() - began, "s")
        acked[partition] += 1
        work.cluster.start_node(leader)
    _wait_until_recovered(work, topic)
    if (found := loads.end_offsets(work.servers, topic, range(3))) != acked:
        raise loads.ClientError(f"the partitions have {found} records, {acked} were acked")


def controller_failover(work: Work) -> Iterator[Sample]:
    """Three brokers with default settings. The active controller is killed with kill -9. From then on, each surviving
    broker gets a request every 100 ms to create another topic (1 partition, 1 replica). Each request has a plain socket
    of its own and waits for its response. The time runs from the kill to the first success. The active controller is
    also a broker, but the others can create topics without it. The node stays down, because no row follows on this
    cluster."""
    topic = "controller-failover"
    loads.create_topic(work.servers, topic, 3, 3)  # `work.topic` would delete it while the node is down
    _wait_until_recovered(work, topic)
    # The client's first request imports modules for half a second, which must not be measured.
    wire.create_any_topic(list(work.cluster.addresses.values()), f"{topic}-before")
    active = work.cluster.active_controller()
    survivors = [address for broker, address in work.cluster.addresses.items() if broker != active]
    began = time.monotonic()
    work.cluster.kill(active)
    wire.create_any_topic(survivors, f"{topic}-after")
    yield Sample("kill to next created topic", time.monotonic() - began, "s")


def _wait_until_recovered(work: Work, topic: str) -> None:
    admin = loads.admin(work.servers)
    loads.wait_until(
        lambda: loads.in_sync(admin, [topic], 3, 3), what="all replicas to be in sync", timeout_s=RECOVERY_SECONDS_MAX
    )
    loads.wait_until(work.cluster.quorum_is_caught_up, what="all controllers")
