"""The copiers with all that belongs to them: their input, the readers of their output, and how they come to their end.

At the end the copiers must copy what is left, no transaction may stay open, and readers with read_committed must get to
the last record.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from campaigns.chaos.client import REQUEST_TIMEOUT_MS, Spot
from campaigns.chaos.client_program import CONFLUENT, KLAMM
from campaigns.chaos.cluster import HostedCluster
from campaigns.chaos.copiers.programs import Copiers
from campaigns.chaos.copiers.readers import END, ConfluentPolling, KlammPolling, Reader
from campaigns.chaos.copiers.topics import INPUT, INPUT_PARTITIONS, OUTPUT, OUTPUT_PARTITIONS
from campaigns.chaos.fleet import FleetSettings
from campaigns.chaos.history.copying import Transaction, TransactionsLeft
from campaigns.chaos.history.history import Entry, Operation, Position
from campaigns.chaos.network import Network
from klamm.client import Admin, Consumer, Producer, TopicPartition
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.proto.errors import KafkaError

RECORDS_PER_SECOND: Final = 20
"""Few: the copiers write six times as many, in small transactions, and other clients need the machine, too."""
DRAIN_SECONDS_MAX: Final = 60.0
"""How long a copier may get no further when all faults have healed."""
FEED_SECONDS_MAX: Final = 30.0
REST_SECONDS_MAX: Final = 60.0
"""Transactions time out long before that."""
READ_SECONDS_MAX: Final = 60.0
_LOOK_SECONDS: Final = 0.5
_ENDED: Final = frozenset({"Empty", "CompleteCommit", "CompleteAbort", "Dead"})


class Feeder:
    """Writes the input, record by record. What is not written, since the cluster was down for long, is no input."""

    def __init__(self, connection: Mapping[str, Any]) -> None:
        self._producer = Producer(
            **connection,
            client_id="chaos-feeder",
            request_timeout_ms=REQUEST_TIMEOUT_MS,
            max_block_ms=REQUEST_TIMEOUT_MS,
        )
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="feeder", daemon=True)
        self._thread.start()

    def close(self, seconds_max: float) -> None:
        """Returns when no more is written."""
        self._stopping.set()
        self._thread.join()
        self._producer.close(seconds_max)

    def _run(self) -> None:
        number = 0
        while not self._stopping.wait(INPUT_PARTITIONS / RECORDS_PER_SECOND):
            for partition in range(INPUT_PARTITIONS):
                number += 1
                try:
                    self._producer.send(INPUT, b"%d" % number, partition=partition)
                except KafkaError:
                    continue  # its buffer is full, or nobody leads


class CopyWork:
    """Made when the cluster is up; `finish` when all faults have healed and every node is there."""

    def __init__(
        self, cluster: HostedCluster, network: Network, settings: FleetSettings, numbers: Mapping[Spot, int]
    ) -> None:
        """`numbers`: the campaign's, of all partitions."""
        self._cluster = cluster
        self._sdk = cluster.connection(KLAMM)
        self._numbers = numbers
        self._feeder: Feeder | None = None
        self._readers: list[Reader] = []
        self.copiers = Copiers(network, settings)

    def start(self) -> str | None:
        """Starts everything. Returns why there is no copier in Java, if so."""
        self._feeder = Feeder(self._sdk)
        self._readers.append(self._reader(ConfluentPolling.name, ConfluentPolling(self._cluster.connection(CONFLUENT))))
        return self.copiers.start()

    def finish(self) -> tuple[list[str], TransactionsLeft]:
        """Lets all come to its end. Returns what went wrong, in words, and which transactions have not ended."""
        assert self._feeder is not None  # `start` was called
        self._feeder.close(FEED_SECONDS_MAX)
        trouble = self._drain()
        trouble += self.copiers.stop()
        left = self._await_rest()
        try:
            with Producer(**self._sdk) as producer:
                for partition in range(OUTPUT_PARTITIONS):
                    producer.send(OUTPUT, END, partition=partition).get(READ_SECONDS_MAX)
        except KafkaError as error:
            trouble.append(f"liveness: the end of {OUTPUT} was not written: {error}")
        self._readers.append(self._reader(f"{KlammPolling.name}, at the end", KlammPolling(self._sdk)))
        for reader in self._readers:
            trouble += reader.finish(READ_SECONDS_MAX)
        return trouble, left

    def entries(self, new_process: Callable[[], int]) -> Iterator[Entry]:
        """What copiers asked for and readers got. Each transaction is a commit of its group, too: so the offsets in it
        are judged like all others.
        """
        for transactions in self.copiers.transactions(self._numbers[INPUT, 0]):
            process = new_process()
            for transaction in transactions:
                yield transaction
                if transaction.sources:
                    yield _commit(process, transaction)
        for reader in self._readers:
            yield from reader.entries()

    def close(self) -> None:
        """Ends whatever still runs."""
        self.copiers.close()
        if self._feeder is not None:
            self._feeder.close(0)
        for reader in self._readers:
            reader.close()

    def _reader(self, name: str, polling: ConfluentPolling | KlammPolling) -> Reader:
        return Reader(name, polling, self._numbers[INPUT, 0], self._numbers[OUTPUT, 0])

    def _drain(self) -> list[str]:
        """Waits until each group has copied all of the input. Returns those that get no further, in words."""
        left: Mapping[str, Mapping[TopicPartition, int]] | None = None
        deadline = time.monotonic() + DRAIN_SECONDS_MAX
        while left != {}:
            if time.monotonic() >= deadline:
                if left is None:
                    return ["liveness: nobody tells how far the copiers have come"]
                return [
                    f"liveness: {group} did not copy {', '.join(f'{count} of {spot}' for spot, count in spots.items())}"
                    for group, spots in left.items()
                ]
            time.sleep(_LOOK_SECONDS)
            try:
                now = self._uncopied()
            except KafkaError:
                continue  # it is asked again
            if now != left:
                left, deadline = now, time.monotonic() + DRAIN_SECONDS_MAX
        return []

    def _uncopied(self) -> dict[str, dict[TopicPartition, int]]:
        """By group: how many records of each partition it has not copied. Groups that have copied all are left out.

        :raises KafkaError: not everybody has answered
        """
        inputs = [TopicPartition(INPUT, partition) for partition in range(INPUT_PARTITIONS)]
        ends = _end_offsets(self._sdk, inputs, "read_uncommitted")
        left: dict[str, dict[TopicPartition, int]] = {}
        with Admin(**self._sdk, request_timeout_ms=REQUEST_TIMEOUT_MS) as admin:
            for group in self.copiers.groups:
                committed = admin.list_consumer_group_offsets(group, inputs)
                for spot, end in ends.items():
                    copied = committed[spot].offset if spot in committed else 0
                    if copied < end:
                        left.setdefault(group, {})[spot] = end - copied
        return left

    def _await_rest(self) -> TransactionsLeft:
        """Looks until all transactions have ended and hold back nobody, or until it takes too long."""
        last = TransactionsLeft(unfinished=(("all of them", "a state that no coordinator tells"),))

        def is_at_rest() -> bool:
            nonlocal last
            try:
                last = transactions_left(self._sdk, list(self._cluster.partitions()))
            except KafkaError:
                return False  # it is asked again
            return last == TransactionsLeft()

        try:
            self._cluster.wait_until(is_at_rest, timeout_s=REST_SECONDS_MAX, what="all transactions to end")
        except WaitTimeoutError:
            return last
        return last


def transactions_left(connection: Mapping[str, Any], spots: Sequence[Spot]) -> TransactionsLeft:
    """What has not ended. Internal topics count, too: offsets can be held back as records can.

    :raises KafkaError: not everybody has answered
    """
    partitions = [TopicPartition(*spot) for spot in spots]
    ends = _end_offsets(connection, partitions, "read_uncommitted")
    stable = _end_offsets(connection, partitions, "read_committed")
    held_back = [partition for partition in partitions if stable[partition] < ends[partition]]
    with Admin(**connection, request_timeout_ms=REQUEST_TIMEOUT_MS) as admin:
        unfinished = [(one.transactional_id, one.state) for one in admin.list_transactions() if one.state not in _ENDED]
        opened = admin.list_open_transactions() if held_back else []
    holders = {
        one.topic_partition: f"producer {one.producer.producer_id}"
        if one.transaction is None
        else one.transaction.transactional_id
        for one in reversed(opened)  # the oldest one holds back
    }
    return TransactionsLeft(
        tuple(unfinished),
        tuple((str(one), stable[one], ends[one], holders.get(one, "nobody that is known")) for one in held_back),
    )


def _end_offsets(
    connection: Mapping[str, Any], partitions: Sequence[TopicPartition], isolation_level: str
) -> dict[TopicPartition, int]:
    with Consumer(**connection, isolation_level=isolation_level) as consumer:
        return consumer.end_offsets(partitions, timeout_ms=REQUEST_TIMEOUT_MS)


def _commit(process: int, transaction: Transaction) -> Operation:
    times = (transaction.asked_ns, transaction.ended_ns)
    ends = tuple(Position(source.partition, source.end) for source in transaction.sources)
    client = f"transactions of {transaction.group}"
    return Operation(
        process, client, "commit", *times, transaction.outcome, positions=ends, group=transaction.group,
        error=transaction.error,
    )  # fmt: skip
