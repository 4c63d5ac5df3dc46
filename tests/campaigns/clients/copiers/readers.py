"""Readers of the copiers' output, with read_committed. One follows the copiers, and one reads everything at the end."""

import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Protocol

from confluent_kafka import Consumer as ConfluentConsumer
from confluent_kafka import TopicPartition
from klamm.client import Consumer

from campaigns.clients.copiers.topics import OUTPUT, OUTPUT_PARTITIONS, read_copy
from campaigns.history.copying import CopiesRead, Copy

END: Final = b"end"
"""The last record of each partition, which the campaign writes when no transaction is open any more."""
_POLL_SECONDS: Final = 0.2
_RECORDS_OF_AN_ENTRY: Final = 1_000


class Polling(Protocol):
    """A consumer that reads all partitions of the output from their beginnings."""

    def poll(self) -> Iterable[tuple[int, int, bytes]]:
        """Returns the partition, offset and value of the next records."""

    def close(self) -> None:
        """Closes the consumer."""


class ConfluentPolling:
    """Polls with confluent-kafka."""

    name: Final = "confluent-kafka"

    def __init__(self, connection: Mapping[str, Any]) -> None:
        self._consumer = ConfluentConsumer(
            {
                **connection,
                "group.id": "reader-of-copies",
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "isolation.level": "read_committed",
                "reconnect.backoff.max.ms": 1000,
                "log.connection.close": False,
                "log_level": 0,  # it would write between the campaign's own lines
            }
        )
        self._consumer.assign([TopicPartition(OUTPUT, partition, 0) for partition in range(OUTPUT_PARTITIONS)])

    def poll(self) -> Iterator[tuple[int, int, bytes]]:
        for message in self._consumer.consume(1_000, timeout=_POLL_SECONDS):
            if message.error() is None:
                partition, offset, value = message.partition(), message.offset(), message.value()
                assert partition is not None and offset is not None and value is not None
                yield partition, offset, value

    def close(self) -> None:
        self._consumer.close()


class KlammPolling:
    """Polls with the SDK."""

    name: Final = "klamm"

    def __init__(self, connection: Mapping[str, Any]) -> None:
        self._consumer = Consumer(**connection, isolation_level="read_committed", auto_offset_reset="earliest")
        self._consumer.assign([(OUTPUT, partition) for partition in range(OUTPUT_PARTITIONS)])

    def poll(self) -> Iterator[tuple[int, int, bytes]]:
        for partition, records in self._consumer.poll(_POLL_SECONDS * 1000).items():
            for record in records:
                yield partition.partition, record.offset, record.value

    def close(self) -> None:
        self._consumer.close()


class Reader:
    """Records what a consumer returns, in a thread, until it has seen `END` in each partition."""

    def __init__(self, name: str, polling: Polling, input_number: int, output_number: int) -> None:
        """The numbers are those of the first partitions of the input and the output in the history."""
        self._name = name
        self._polling = polling
        self._input_number = input_number
        self._output_number = output_number
        self._copies: list[Copy] = []
        self._ended: set[int] = set()
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"reader-{name}", daemon=True)
        self._thread.start()

    def finish(self, seconds_max: float) -> list[str]:
        """Waits until the reader has reached the end. Returns a problem for each partition where it has not."""
        deadline = time.monotonic() + seconds_max
        self._thread.join(max(0.0, deadline - time.monotonic()))
        missing = sorted(set(range(OUTPUT_PARTITIONS)) - self._ended)
        self.close()
        return [f"liveness: reader {self._name} did not get to the end of {OUTPUT}-{number}" for number in missing]

    def close(self) -> None:
        """Stops it, wherever it is."""
        self._stopping.set()
        self._thread.join()

    def entries(self) -> Iterator[CopiesRead]:
        """What it got, for the history."""
        for begin in range(0, len(self._copies), _RECORDS_OF_AN_ENTRY):
            yield CopiesRead(self._name, tuple(self._copies[begin : begin + _RECORDS_OF_AN_ENTRY]))
        yield CopiesRead(self._name, (), len(self._ended) == OUTPUT_PARTITIONS)

    def _run(self) -> None:
        try:
            while len(self._ended) < OUTPUT_PARTITIONS and not self._stopping.is_set():
                for partition, offset, value in self._polling.poll():
                    self._note(partition, offset, value)
        finally:
            self._polling.close()

    def _note(self, partition: int, offset: int, value: bytes) -> None:
        if value == END:
            self._ended.add(partition)
            return
        transaction, source, source_offset = read_copy(value)
        number = self._output_number + partition
        self._copies.append(Copy(number, offset, transaction, self._input_number + source, source_offset))
