"""Counts written and failed records batch by batch. A callback for each record would cost more than sending it."""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from .delivery_future import BaseDeliveryFuture
from .producer_batch import ProducerBatch


class Outcome(NamedTuple):
    """The numbers of written and of failed records, and the lowest label that has failed, with its error."""

    written: int
    failed: int
    first_failure: tuple[int, KafkaError] | None


class Tally:
    """The results of one thread's records. It must get every record of their producer, and asks for their failures."""

    def __init__(self) -> None:
        self._count = 0
        self._batch: ProducerBatch | None = None  # that of the last record
        self._labels: list[int] = []  # those of that batch
        self._last_batches: dict[TopicPartition, tuple[ProducerBatch, list[int]]] = {}
        # A batch can fail before its last label is added, so the slices are taken only at the end.
        self._failures: list[tuple[list[int], slice, KafkaError]] = []

    def add(self, future: BaseDeliveryFuture, label: int) -> None:
        """Adds the record that was just sent. The label, such as the number of a line, names it if it fails."""
        if future._batch is not self._batch:
            self._switch_to_batch_of(future)
        self._labels.append(label)
        self._count += 1

    def outcome(self) -> Outcome:
        """Returns the results. Flush the producer first: a record that is still being sent counts as written."""
        failures = [(failed, error) for labels, span, error in self._failures if (failed := labels[span])]
        failed_count = sum(len(labels) for labels, _ in failures)
        first = min(((labels[0], error) for labels, error in failures), key=lambda failure: failure[0], default=None)
        return Outcome(self._count - failed_count, failed_count, first)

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
            self._failures.append((labels, slice(max(0, start), max(0, start + batch.record_count)), batch.error))
            for index in range(batch.record_count):
                batch.owners.ask(index)
