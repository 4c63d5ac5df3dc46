"""The faults that the row `network` measures, and the program that measures some of them in one lab.

The program runs with the Python of its side, in a network of its own. It prints "ready" when its cluster runs, waits
for a line of input, and then prints each sample as a line of JSON.
"""

import json
import logging
import math
import os
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing
from pathlib import Path
from typing import Any, Final, NamedTuple

import confluent_kafka
from confluent_kafka.admin import AdminClient
from harness.network.clients import CONFLUENT, SDK
from harness.network.cluster import Cluster
from harness.network.lab import ALL, CLIENT, NODES, Lab
from harness.network.traffic import Traffic
from harness.waiting import WAIT_S, wait_for
from klamm.client import Consumer

TUNED: Final = "confluent-kafka-tuned"
SHORT_TIMEOUTS: Final = {
    "socket.timeout.ms": 10_000,
    "request.timeout.ms": 10_000,
    "topic.metadata.refresh.interval.ms": 5000,
}
SMALL_FETCHES: Final = {"fetch.max.bytes": 1_048_576}
WRITE: Final = "slowest write"
READ: Final = "slowest read"
UNRECOVERED: Final = "still waiting when the cut ended"
COPY: Final = "time of the copy"
RATE: Final = "rate"

OUTAGE_S: Final = 45
_BREAK_S_MIN: Final = 15
"""This is longer than the time after which either system fences a broker."""
_REST_S: Final = 30
"""The time between two faults. Klamm deposes a partition's leader at most this often, so an earlier second fault would
measure that limit."""
_CALM_S: Final = 5
_PROMPT_S: Final = 2
"""Clients have recovered when no record of the last `_CALM_S` has waited longer than this."""
_LOSS_S: Final = 20
_OUTAGE_S: Final = 4
_OUTAGES: Final = 3
_FLAP_S: Final = 3
_FLAPS: Final = 4
_READ_S: Final = 30
_FILL_S: Final = 15
_POLL_S: Final = 0.25
_LONG_DELAY_MS: Final = 39
"""With the lab's own delay, a round trip then takes 80 ms."""
_RECORD_BYTES: Final = 100
_BULK_RECORD_BYTES: Final = 50_000
_BACKLOG_PARTITIONS: Final = 24
_BACKLOG_MB: Final = 96
_COPY_MBIT: Final = 25
_BUFFER_BYTES: Final = 8 << 20

type Sample = tuple[str, float, str]


class Run:
    """A cluster, and the clients that write and read on it during the faults."""

    def __init__(self, cluster: Cluster, scale: float, *, is_kafka: bool) -> None:
        self.cluster = cluster
        self.lab = cluster.lab
        self.scale = scale
        self.clients = (CONFLUENT, TUNED) if is_kafka else (SDK, CONFLUENT, TUNED)
        self._traffic: dict[str, Traffic] = {}
        self._topic_count = 0
        self._fault_ended_at = -math.inf

    def start_traffic(self, replicas: Sequence[Sequence[int]] | None = None, size: int = _RECORD_BYTES) -> None:
        """Starts each client on a new topic, after checking the records of the earlier ones."""
        self.finish_traffic()
        for client in self.clients:
            self._topic_count += 1
            self._traffic[client] = Traffic(
                self.cluster,
                SDK if client == SDK else CONFLUENT,
                topic=f"traffic-{self._topic_count}",
                replicas=replicas,
                size=size,
                settings=SHORT_TIMEOUTS if client == TUNED else None,
            )

    def finish_traffic(self) -> None:
        """Checks every record, and closes the clients."""
        while self._traffic:
            with self._traffic.popitem()[1] as traffic:
                traffic.check()

    def settle(self) -> None:
        """Waits until all replicas are in sync, each partition has its first leader again, the last fault ended
        `_REST_S` ago, and clients are calm."""
        self.cluster.wait_until_in_sync()
        admin = AdminClient(self.cluster.confluent_settings())
        admin.elect_leaders(confluent_kafka.ElectionType.PREFERRED).result(WAIT_S)
        rested_at = self._fault_ended_at + _REST_S * self.scale
        time.sleep(max(rested_at - time.monotonic(), _CALM_S * self.scale))
        wait_for(self._is_calm)

    def wait_until_calm(self) -> None:
        """Waits until the clients have been served promptly for a while, counted from now."""
        time.sleep(_CALM_S * self.scale)
        wait_for(self._is_calm)

    def waits(self, since: float) -> Iterator[Sample]:
        """Yields the longest waits of each client since then."""
        for client, traffic in self._traffic.items():
            waits = traffic.waits(since)
            yield f"{client}, {WRITE}", waits.write_s, "s"
            yield f"{client}, {READ}", waits.read_s, "s"

    def lasting(self, fault: AbstractContextManager[object], *, may_end_early: bool = True) -> list[Sample]:
        """Keeps a fault for `OUTAGE_S`, or until the clients have recovered. Waits count only while it lasts."""
        began = time.monotonic()
        with fault:
            time.sleep((_BREAK_S_MIN if may_end_early else OUTAGE_S) * self.scale)
            while time.monotonic() - began < OUTAGE_S * self.scale and not self._is_calm():
                time.sleep(_POLL_S)
            samples = list(self.waits(began))
            for client, traffic in self._traffic.items():
                stalled = traffic.oldest_waits()
                for figure, wait_s in ((WRITE, stalled.write_s), (READ, stalled.read_s)):
                    if wait_s > _CALM_S:
                        samples.append((f"{client}, {figure}, {UNRECOVERED}", 1, "times"))
        self._fault_ended_at = time.monotonic()
        return samples

    def passing(self, fault: Callable[[], object]) -> list[Sample]:
        """Calls a function that causes and ends a fault. Waits count until the clients have recovered."""
        began = time.monotonic()
        fault()
        self._fault_ended_at = time.monotonic()
        self.wait_until_calm()
        return list(self.waits(began))

    def roles(self) -> tuple[int, int, int]:
        """Returns the three brokers, with that of the active controller first if it has one."""
        active = self.cluster.active_controller()
        first, second, third = sorted(self.cluster.brokers, key=lambda broker: broker != active)
        return first, second, third

    def fill(self, topic: str, partitions: int, megabytes: float) -> None:
        """Writes a backlog in batches of about 100 KB."""
        errors = []
        producer = confluent_kafka.Producer({**self.cluster.confluent_settings(), "batch.size": 110_000})
        for number in range(round(megabytes * 1e6 / _BULK_RECORD_BYTES)):
            value = bytes(_BULK_RECORD_BYTES)
            producer.produce(topic, value, partition=number % partitions, on_delivery=lambda e, _: errors.append(e))
            if number % 200 == 199:
                producer.flush()
        producer.flush()
        assert not any(errors), f"the backlog was not written: {next(filter(None, errors))}"

    def _is_calm(self) -> bool:
        since = time.monotonic() - max(1, _CALM_S * self.scale)
        return all(max(*each.waits(since), *each.oldest_waits()) < _PROMPT_S for each in self._traffic.values())


def _hold(fault: AbstractContextManager[object], seconds: float) -> None:
    with fault:
        time.sleep(seconds)


def _machine_vanishes(run: Run) -> list[Sample]:
    return run.lasting(run.lab.break_links(run.roles()[0], ALL))


def _half_connected_controller(run: Run) -> list[Sample]:
    return run.lasting(run.lab.break_links(run.cluster.active_controller(), run.roles()[:2]), may_end_early=False)


def _link_to_controller(run: Run) -> list[Sample]:
    active, other, _ = run.roles()
    return run.lasting(run.lab.break_links(active, other), may_end_early=False)


def _link_between_others(run: Run) -> list[Sample]:
    _, one, other = run.roles()
    return run.lasting(run.lab.break_links(one, other))


def _leader_without_followers(run: Run) -> list[Sample]:
    leader, *followers = run.roles()
    return run.lasting(run.lab.break_links(leader, followers))


def _isolated_node(run: Run) -> list[Sample]:
    return run.lasting(run.lab.break_links(run.roles()[1], NODES))


def _large_packets(run: Run) -> list[Sample]:
    return run.lasting(run.lab.impair(run.roles()[1], NODES, largest=1400))


def _firewall(run: Run) -> list[Sample]:
    return run.passing(lambda: run.lab.forget(NODES, NODES))


def _outage(run: Run) -> Iterator[Sample]:
    for number in range(max(1, round(_OUTAGES * run.scale))):
        if number > 0:
            run.settle()
        yield from run.passing(lambda: _hold(run.lab.break_links(NODES, NODES), _OUTAGE_S))


def _flapping(run: Run) -> list[Sample]:
    node = run.roles()[1]

    def flap() -> None:
        for _ in range(max(1, round(_FLAPS * run.scale))):
            _hold(run.lab.break_links(node, ALL), _FLAP_S)
            time.sleep(_FLAP_S)

    return run.passing(flap)


def _light_loss(run: Run) -> list[Sample]:
    fault = run.lab.impair(ALL, ALL, one_way=True, delay_ms=_LONG_DELAY_MS, loss=0.05)
    return run.passing(lambda: _hold(fault, _LOSS_S * run.scale))


def _heavy_loss(run: Run) -> list[Sample]:
    fault = run.lab.impair(NODES, NODES, one_way=True, loss=0.2)
    return run.passing(lambda: _hold(fault, _LOSS_S * run.scale))


def _clean_restart(run: Run) -> list[Sample]:
    node = run.roles()[1]

    def restart() -> None:
        with run.lab.impair(ALL, ALL, one_way=True, delay_ms=_LONG_DELAY_MS):
            run.cluster.stop(node)
            run.cluster.start(node)
            run.cluster.wait_until_in_sync()

    return run.passing(restart)


def _catching_up(run: Run) -> list[Sample]:
    leader, _, restarted = replicas = run.roles()
    run.cluster.create_topic("backlog", [replicas] * _BACKLOG_PARTITIONS)
    run.start_traffic([replicas])
    run.cluster.stop(restarted)
    run.fill("backlog", _BACKLOG_PARTITIONS, _BACKLOG_MB * run.scale)
    with run.lab.impair(restarted, ALL, mbit=_COPY_MBIT):
        run.cluster.start(restarted)
        wait_for(lambda: restarted in run.cluster.view(leader).brokers)
        return _beside_copy(run, "backlog", leader, restarted)


def _move(run: Run) -> list[Sample]:
    leader, other, target = replicas = run.roles()
    run.cluster.create_topic("moved", [[leader, other]] * _BACKLOG_PARTITIONS)
    run.start_traffic([replicas])
    run.fill("moved", _BACKLOG_PARTITIONS, _BACKLOG_MB * run.scale)
    with run.lab.impair(target, ALL, mbit=_COPY_MBIT):
        run.cluster.reassign("moved", [replicas] * _BACKLOG_PARTITIONS)
        return _beside_copy(run, "moved", leader, target)


def _beside_copy(run: Run, topic: str, leader: int, follower: int) -> list[Sample]:
    began = time.monotonic()
    while sum(follower in state.isr for state in run.cluster.partitions(topic, leader)) < _BACKLOG_PARTITIONS:
        assert time.monotonic() - began < 2 * WAIT_S, f"broker {follower} has not caught up"
        time.sleep(_POLL_S)
    return [(COPY, time.monotonic() - began, "s"), *run.waits(began)]


def _narrow_link(run: Run) -> Iterator[Sample]:
    run.finish_traffic()
    partitions = run.cluster.create_topic("events", [[broker] for broker in run.cluster.brokers] * 16)
    run.fill("events", partitions, 72)
    for client in run.clients:
        with ExitStack() as exits:
            link = exits.enter_context(run.lab.impair(CLIENT, NODES, mbit=6, delay_ms=15))
            poll = _open_reader(run, client, partitions, exits)
            began = time.monotonic()
            records = 0
            while (seconds := time.monotonic() - began) < _READ_S * run.scale:
                records += poll()
            link.close()
        yield f"{client}, {RATE}", 8 * records * _BULK_RECORD_BYTES / 1e6 / seconds, "Mbit/s"


def _open_reader(run: Run, client: str, partitions: int, exits: ExitStack) -> Callable[[], int]:
    """Returns a function that polls the topic "events", and counts the records."""
    if client == SDK:
        consumer = exits.enter_context(Consumer("events", **run.cluster.sdk_settings(), auto_offset_reset="earliest"))
        return lambda: sum(map(len, consumer.poll(1000 * _POLL_S).values()))
    settings = {**run.cluster.confluent_settings(), "group.id": client, "enable.auto.commit": False}
    other = exits.enter_context(
        closing(confluent_kafka.Consumer(settings | (SMALL_FETCHES if client == TUNED else {})))
    )
    other.assign([confluent_kafka.TopicPartition("events", partition, 0) for partition in range(partitions)])
    return lambda: sum(message.error() is None for message in other.consume(1000, _POLL_S))


def _long_link(run: Run) -> Iterator[Sample]:
    """The rate is that of the link, from the first tenth of the backlog to the last, or for `_FILL_S`."""
    leader, _, restarted = replicas = run.roles()
    backlog_bytes = 400e6 * run.scale
    run.cluster.create_topic("backlog", [replicas] * _BACKLOG_PARTITIONS)
    run.cluster.stop(restarted)
    run.fill("backlog", _BACKLOG_PARTITIONS, backlog_bytes / 1e6)

    def carried() -> int:
        return run.lab.counts().delivered_bytes[leader, restarted]

    with run.lab.impair(restarted, NODES, delay_ms=_LONG_DELAY_MS):
        before = carried()
        run.cluster.start(restarted)
        wait_for(lambda: carried() - before > 0.1 * backlog_bytes)
        began = time.monotonic()
        first = carried()
        wait_for(lambda: carried() - before > 0.9 * backlog_bytes or time.monotonic() - began > _FILL_S)
        rate = (carried() - first) / 1e6 / (time.monotonic() - began)
    run.cluster.wait_until_in_sync()
    yield RATE, rate, "MB/s"


class Setup(NamedTuple):
    """A lab, and the faults that it measures in turn."""

    faults: Mapping[str, Callable[[Run], Any]]
    controllers: Sequence[int] = (1, 2, 3)
    mtu: int = 1500
    settings: Mapping[str, int] = {}
    record_bytes: int | None = _RECORD_BYTES
    """The size of the records of the steady clients, or None if there are no such clients."""


# The first three take about equally long. A vanished machine comes last, because its clients need long to settle.
SETUPS: Final = {
    "combined": Setup(
        {
            "outage": _outage,
            "5 % loss": _light_loss,
            "20 % loss": _heavy_loss,
            "flapping": _flapping,
            "link to the controller": _link_to_controller,
            "active machine vanishes": _machine_vanishes,
        }
    ),
    "separate": Setup(
        {
            "half-connected controller": _half_connected_controller,
            "leader without followers": _leader_without_followers,
            "large packets": _large_packets,
            "firewall": _firewall,
            "machine vanishes": _machine_vanishes,
        },
        controllers=(4, 5, 6),
        record_bytes=2000,  # they need large packets
    ),
    "bulk": Setup(
        {
            "link between others": _link_between_others,
            "isolated node": _isolated_node,
            "clean restart": _clean_restart,
            "catching up": _catching_up,
            "move": _move,
            "narrow link": _narrow_link,
        },
        mtu=9000,
    ),
    "long": Setup(
        {"long link": _long_link},
        mtu=9000,
        settings={"replica.socket.receive.buffer.bytes": _BUFFER_BYTES, "socket.send.buffer.bytes": _BUFFER_BYTES},
        record_bytes=None,
    ),
}


def main(name: str, scale: float, settings: Mapping[str, str], kafka_java: Sequence[str] | None, folder: str) -> None:
    """Measures the faults of one setup."""
    logging.disable(logging.ERROR)  # the SDK warns about every fault
    setup = SETUPS[name]
    with (
        Lab(max(setup.controllers), mtu=setup.mtu) as lab,
        Cluster(
            lab,
            Path(folder),
            controllers=setup.controllers,
            settings={**setup.settings, **settings},
            kafka_java=kafka_java,
        ) as cluster,
    ):
        run = Run(cluster, scale, is_kafka=kafka_java is not None)
        if setup.record_bytes is not None:
            run.start_traffic(size=setup.record_bytes)
        print("ready", flush=True)
        input()
        for fault, measure in setup.faults.items():
            run.settle()
            for figure, value, unit in measure(run):
                print(json.dumps([f"{fault}: {figure}", value, unit]), flush=True)
        run.finish_traffic()


if __name__ == "__main__":
    try:
        main(**json.loads(sys.argv[1]))
    except BaseException:  # noqa: BLE001 - the threads of the clients would keep the process alive
        traceback.print_exc()
        os._exit(1)
