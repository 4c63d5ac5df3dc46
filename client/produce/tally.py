"""Counts written and failed records batch by batch. A callback for each record would cost more than sending it."""

from functools import partial
from typing import NamedTuple

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from .delivery_future import BaseDeliveryFuture
from .producer_batch import ProducerBatch


class _Failure(NamedTuple):
    # A batch can fail before its last label is added, so the slice is taken only at the end.
    labels: list[int]
    span: slice
    error: KafkaError
    maybe_written: bool


class Tally:
    """The results of one thread's records. It must get every record of their producer, and asks for their failures."""

    def __init__(self) -> None:
        self.has_failed = False
        self._count = 0
        self._batch: ProducerBatch | None = None  # that of the last record
        self._labels: list[int] = []  # those of that batch
        self._last_batches: dict[TopicPartition, tuple[ProducerBatch, list[int]]] = {}
        self._failures: list[_Failure] = []  # in the order in which they happened

    def add(self, future: BaseDeliveryFuture, label: int) -> None:
        """Adds the record that was just sent. The label, such as the number of a line, names it if it fails."""
        if future._batch is not self._batch:
            self._switch_to_batch_of(future)
        self._labels.append(label)
        self._count += 1

    def written_count(self) -> int:
        """Returns the number of written records. Flush the producer first: one that is still being sent counts too."""
        return self._count - sum(len(failure.labels[failure.span]) for failure in self._failures)

    def failed_labels(self, *, maybe_written: bool) -> set[int]:
        """Returns the labels of the failed records that may be in a log all the same, or those of the others."""
        failures = (failure for failure in self._failures if failure.maybe_written == maybe_written)
        return {label for failure in failures for label in failure.labels[failure.span]}

    def failures(self) -> list[tuple[int, KafkaError]]:
        """Returns the first label and the error of each failed batch, in the order in which they failed."""
        return [(failed[0], error) for labels, span, error, _ in self._failures if (failed := labels[span])]

    def _switch_to_batch_of(self, future: BaseDeliveryFuture) -> None:
        batch = future._batch
        last = self._last_batches.get(batch.topic_partition)
        if last is None or last[0] is not batch:
            last = self._last_batches[batch.topic_partition] = batch, []
            batch.add_listener(partial(self._on_done, batch, last[1], -future._added.offset))
        self._batch, self._labels = last

    def _on_done(self, batch: ProducerBatch, labels: list[int], start: int) -> None:
        """Notes the failure of a batch, or follows its parts.

        :param start: the place in `labels` of the batch's first record, or negative if their records begin later
        """
        for index, part in batch.parts or ():
            part.add_listener(partial(self._on_done, part, labels, start + index))
        if batch.error is not None:
            span = slice(max(0, start), max(0, start + batch.record_count))
            self._failures.append(_Failure(labels, span, batch.error, batch.maybe_appended))
            self.has_failed = True
            for index in range(batch.record_count):
                batch.owners.ask(index)
