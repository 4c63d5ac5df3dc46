"""The dead letters of a share group (KIP-1191): reads them, and sends them back to the topics that they come from.

A dead letter stays in its topic when it is sent back. The progress is stored as the committed offsets of a
consumer group, in one transaction with the records. So neither a second run nor two at once send a letter twice.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from ...proto import dead_letter_headers as names
from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ..structs import ConsumerRecord
from .reading import partitions_of, read_records

if TYPE_CHECKING:
    from ..consumer import Consumer
    from ..producer import Producer

PROGRESS_PREFIX: Final = "klamm-sent-back."
"""With the name of the share group: the id of the consumer group, and the transactional id."""
_LETTERS_A_TRANSACTION: Final = 100


class Origin(NamedTuple):
    """What the headers of a dead letter say."""

    group: str
    topic: str
    partition: int
    offset: int
    delivery_count: int
    reason: str

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition} at offset {self.offset}"


class DeadLetter(NamedTuple):
    """A record of the dead-letter topic."""

    record: ConsumerRecord
    origin: Origin
    is_sent_back: bool = False

    @property
    def has_copy(self) -> bool:
        return self.record.key is not None or self.record.value is not None


class LostJobError(KafkaError):
    """A dead letter cannot be sent back."""


Originals = Callable[[Origin], ConsumerRecord | None]
"""Returns the record that a dead letter stands for, or None if its topic no longer has it."""


def origin_of(headers: Collection[tuple[str, bytes | str | None]]) -> Origin | None:
    """Reads the headers of a record. None if it is not a dead letter. Pure."""
    texts = {
        name: value.decode(errors="replace") if isinstance(value, bytes) else value or ""
        for name, value in headers
        if name.startswith(names.PREFIX)
    }
    try:
        partition, offset = int(texts[names.PARTITION]), int(texts[names.OFFSET])
        count = int(texts.get(names.DELIVERY_COUNT, 0))
        origin = Origin(texts[names.GROUP], texts[names.TOPIC], partition, offset, count, texts.get(names.MESSAGE, ""))
    except (KeyError, ValueError):
        return None
    return origin if 0 <= partition < 2**31 and 0 <= offset < 2**63 else None


def read_dead_letters(
    consumer: Consumer,
    group_id: str,
    topic: str,
    sent_until: Mapping[TopicPartition, int],
    on_letter: Callable[[DeadLetter], object],
    *,
    with_sent: bool = False,
) -> None:
    """Reads the group's dead letters that are in the topic now, in order within each partition.

    Those below `sent_until` were sent back, and are left out unless `with_sent`.

    :raises KafkaError: the topic does not exist, or cannot be read
    """
    partitions = partitions_of(consumer, [topic], ())
    firsts, ends = consumer.beginning_offsets(partitions), consumer.end_offsets(partitions)
    consumer.assign(partitions)
    for each in partitions:
        consumer.seek(each, min(ends[each], max(firsts[each], 0 if with_sent else sent_until.get(each, 0))))

    def pass_on(record: ConsumerRecord) -> None:
        origin = origin_of(record.headers)
        if origin is not None and origin.group == group_id:  # groups can share a topic
            is_sent_back = record.offset < sent_until.get(TopicPartition(topic, record.partition), 0)
            on_letter(DeadLetter(record, origin, is_sent_back))

    read_records(consumer, ends, pass_on)


def read_original(consumer: Consumer, origin: Origin) -> ConsumerRecord | None:
    """Reads the record that a dead letter stands for, or returns None. It changes the consumer's assignment."""
    if origin.partition not in (consumer.partitions_for_topic(origin.topic) or ()):
        return None
    partition = TopicPartition(origin.topic, origin.partition)
    first, end = consumer.beginning_offsets([partition])[partition], consumer.end_offsets([partition])[partition]
    if not first <= origin.offset < end:
        return None
    consumer.assign([partition])
    consumer.resume(partition)
    consumer.seek(partition, origin.offset)
    found: list[ConsumerRecord] = []
    read_records(consumer, {partition: origin.offset + 1}, found.append, count_max=1)
    return found[0] if found else None


def job_of(
    letter: DeadLetter, partitions: Collection[TopicPartition], originals: Originals, *, from_source: bool
) -> ConsumerRecord:
    """Returns the record whose key, value and headers must be written again.

    :param partitions: those that the group reads. A forged dead letter must not get records into other topics
    :raises LostJobError: there is none
    """
    origin, record = letter.origin, letter.record
    if TopicPartition(origin.topic, origin.partition) not in partitions:
        raise LostJobError(f"{origin}: the queue does not read this partition")
    if letter.has_copy and not from_source:
        return record._replace(headers=[each for each in record.headers if not each[0].startswith(names.PREFIX)])
    original = originals(origin)
    if original is None:
        lacks = "the dead letter has no copy, and " if not letter.has_copy else ""
        raise LostJobError(f"{origin}: {lacks}the topic no longer has this record")
    return original


class Sender:
    """Writes jobs to the end of their partitions. The producer has the transactional id `PROGRESS_PREFIX` + group."""

    def __init__(self, producer: Producer | None, group_id: str, sent_until: Mapping[TopicPartition, int]) -> None:
        """Read `sent_until` after `init_transactions`, which ends an earlier run. Without a producer, it counts."""
        self._producer = producer
        self._progress_group = PROGRESS_PREFIX + group_id
        self._sent_until = dict(sent_until)
        self._waiting: list[tuple[DeadLetter, ConsumerRecord | None]] = []
        self.sent = 0
        """The number of jobs whose transactions are committed."""

    def send_all(
        self,
        read: Callable[[Callable[[DeadLetter], None]], None],
        job_of: Callable[[DeadLetter], ConsumerRecord],
        *,
        limit: int | None,
        skip_lost: bool,
    ) -> list[str]:
        """Sends the first `limit` letters that `read` passes on. Returns why some were skipped.

        :raises LostJobError: without `skip_lost`; the letters before this one are sent
        :raises KafkaError: a transaction has failed, so none of its letters counts as sent back
        """
        lost: list[str] = []
        numbers = itertools.count()

        def add(letter: DeadLetter) -> None:
            if limit is not None and next(numbers) >= limit:
                return
            try:
                self._waiting.append((letter, job_of(letter)))
            except LostJobError as error:
                if not skip_lost:
                    self._flush()
                    raise
                lost.append(str(error))
                self._waiting.append((letter, None))
            if len(self._waiting) >= _LETTERS_A_TRANSACTION:
                self._flush()

        read(add)
        self._flush()
        return lost

    def _flush(self) -> None:
        waiting, self._waiting = self._waiting, []
        if waiting and self._producer is not None:
            with self._producer.transaction():
                for (record, origin, _), job in waiting:
                    if job is not None:
                        self._producer.send(origin.topic, job.value, job.key, job.headers, origin.partition)
                    place = TopicPartition(record.topic, record.partition)
                    self._sent_until[place] = max(record.offset + 1, self._sent_until.get(place, 0))
                self._producer.send_offsets_to_transaction(self._sent_until, self._progress_group)
        self.sent += sum(job is not None for _, job in waiting)
