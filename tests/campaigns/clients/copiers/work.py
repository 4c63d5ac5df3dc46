"""The copiers, the producer of their input, and the readers of their output.

At the end, the copiers must copy what is left, no transaction may stay open, and readers with read_committed must reach
the last record.
"""

import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from klamm.client import Admin, Consumer, Producer, TopicPartition
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.proto.errors import KafkaError

from campaigns.clients.client import REQUEST_TIMEOUT_MS, PartitionKey
from campaigns.clients.copiers.programs import Copiers
from campaigns.clients.copiers.readers import END, ConfluentPolling, KlammPolling, Reader
from campaigns.clients.copiers.topics import INPUT, INPUT_PARTITIONS, OUTPUT, OUTPUT_PARTITIONS
from campaigns.clients.program import CONFLUENT, KLAMM
from campaigns.clients.programs import CommonSettings
from campaigns.cluster.cluster import Cluster
from campaigns.history.copying import Transaction, TransactionsLeft
from campaigns.history.history import Entry, Operation, Position

DRAIN_SECONDS_MAX: Final = 60.0
"""How long a copier may make no progress once all faults have ended."""
FEED_SECONDS_MAX: Final = 30.0
END_SECONDS_MAX: Final = 60.0
"""Transactions time out long before that."""
READ_SECONDS_MAX: Final = 60.0
_POLL_SECONDS: Final = 0.5
_ENDED: Final = frozenset({"Empty", "CompleteCommit", "CompleteAbort", "Dead"})


class Feeder:
    """Writes the input. Records that are lost during a long outage do not matter, because they never become input."""

    def __init__(self, connection: Mapping[str, Any], records_per_second: float) -> None:
        self._pause_s = INPUT_PARTITIONS / records_per_second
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
        """Stops writing, and waits this long for the records in flight."""
        self._stopping.set()
        self._thread.join()
        self._producer.close(seconds_max)

    def _run(self) -> None:
        number = 0
        while not self._stopping.wait(self._pause_s):
            for partition in range(INPUT_PARTITIONS):
                number += 1
                try:
                    # The checker reads what the input has, so a record that fails does not matter.
                    self._producer.send(INPUT, b"%d" % number, partition=partition).add_errback(lambda _: None)
                except KafkaError:
                    continue  # its buffer is full, or nobody leads


class CopyWork:
    """Call `finish` when all faults have ended and the cluster is healthy."""

    def __init__(
        self, cluster: Cluster, settings: CommonSettings, numbers: Mapping[PartitionKey, int], records_per_second: float
    ) -> None:
        """`numbers` has the history's number for each partition."""
        self._cluster = cluster
        self._sdk = cluster.connection(KLAMM)
        self._numbers = numbers
        self._records_per_second = records_per_second
        self._feeder: Feeder | None = None
        self._readers: list[Reader] = []
        self.copiers = Copiers(cluster.network, settings)

    def start(self) -> str | None:
        """Starts everything. If Java cannot be used, returns the reason."""
        self._feeder = Feeder(self._sdk, self._records_per_second)
        self._readers.append(self._reader(ConfluentPolling.name, ConfluentPolling(self._cluster.connection(CONFLUENT))))
        return self.copiers.start()

    def finish(self) -> tuple[list[str], TransactionsLeft]:
        """Lets the copiers and readers complete. Returns the problems, and the transactions that have not ended."""
        assert self._feeder is not None  # `start` was called
        self._feeder.close(FEED_SECONDS_MAX)
        problems = self._drain()
        problems += self.copiers.stop()
        left = self._await_transactions()
        try:
            with Producer(**self._sdk) as producer:
                for partition in range(OUTPUT_PARTITIONS):
                    producer.send(OUTPUT, END, partition=partition).get(READ_SECONDS_MAX)
        except KafkaError as error:
            problems.append(f"liveness: the end of {OUTPUT} was not written: {error}")
        self._readers.append(self._reader(f"{KlammPolling.name}, at the end", KlammPolling(self._sdk)))
        for reader in self._readers:
            problems += reader.finish(READ_SECONDS_MAX)
        return problems, left

    def entries(self, new_process: Callable[[], int]) -> Iterator[Entry]:
        """Yields the transactions and what the readers got. A transaction also counts as a commit of its group, so that
        its offsets are checked like all others.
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
        """Waits until each group has copied all of the input. Returns a problem for each group that is stuck."""
        left: Mapping[str, Mapping[TopicPartition, int]] | None = None
        deadline = time.monotonic() + DRAIN_SECONDS_MAX
        while left != {}:
            if time.monotonic() >= deadline:
                if left is None:
                    return ["liveness: the offsets of the copiers cannot be read"]
                return [
                    f"liveness: {group} did not copy {count} records of {partition}"
                    for group, counts in left.items()
                    for partition, count in counts.items()
                ]
            time.sleep(_POLL_SECONDS)
            try:
                now = self._uncopied()
            except KafkaError:
                continue
            if now != left:
                left, deadline = now, time.monotonic() + DRAIN_SECONDS_MAX
        return []

    def _uncopied(self) -> dict[str, dict[TopicPartition, int]]:
        """By group: how many records of each partition it has not copied. Groups that have copied all are left out.

        :raises KafkaError: a broker did not respond
        """
        inputs = [TopicPartition(INPUT, partition) for partition in range(INPUT_PARTITIONS)]
        ends = _end_offsets(self._sdk, inputs, "read_uncommitted")
        left: dict[str, dict[TopicPartition, int]] = {}
        with Admin(**self._sdk, request_timeout_ms=REQUEST_TIMEOUT_MS) as admin:
            for group in self.copiers.groups:
                committed = admin.list_consumer_group_offsets(group, inputs)
                for topic_partition, end in ends.items():
                    copied = committed[topic_partition].offset if topic_partition in committed else 0
                    if copied < end:
                        left.setdefault(group, {})[topic_partition] = end - copied
        return left

    def _await_transactions(self) -> TransactionsLeft:
        """Waits a limited time until all transactions have ended. Returns those that have not."""
        last = TransactionsLeft(unfinished=(("all of them", "a state that no coordinator reports"),))

        def have_ended() -> bool:
            nonlocal last
            try:
                last = transactions_left(self._sdk, list(self._cluster.partitions()))
            except KafkaError:
                return False
            return last == TransactionsLeft()

        try:
            self._cluster.wait_until(have_ended, timeout_s=END_SECONDS_MAX, what="all transactions to end")
        except WaitTimeoutError:
            return last
        return last


def transactions_left(connection: Mapping[str, Any], topic_partitions: Sequence[PartitionKey]) -> TransactionsLeft:
    """What has not ended. Internal topics count, too: offsets can be held back as records can.

    :raises KafkaError: a broker did not respond
    """
    partitions = [TopicPartition(*topic_partition) for topic_partition in topic_partitions]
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
        tuple((str(one), stable[one], ends[one], holders.get(one, "an unknown producer")) for one in held_back),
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
