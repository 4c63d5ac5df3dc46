"""The dead letters of a share group (KIP-1191) or a service: reads them, sends them back, or discards them.

A dead letter stays in its topic when it is sent back. The progress is stored as the committed offsets of a
consumer group, in one transaction with the records. So neither a second run nor two at once send a dead letter twice.

A service writes its own dead letters and commits its own offsets, so it can forge both. A job is written with the
permissions of the operator, and its dead letter is therefore compared with the original record first.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, override
from uuid import UUID

from ..base.suggested_command import klamm_command
from ..base.wording import count_of
from ..client.queue_settings import DEAD_LETTER_TOPIC
from ..client.reading import RecordLookup, partitions_of, read_records
from ..client.sent_back import Progress
from ..client.structs import ConsumerRecord
from ..proto import dead_letter_headers as names
from ..proto.dead_letter_headers import PROGRESS_PREFIX
from ..proto.errors import GroupAuthorizationFailedError, GroupIdNotFoundError, KafkaError, UnknownTopicIdError
from ..proto.identifiers import TopicPartition
from .queues import queue_settings
from .trim import check_trimmable

if TYPE_CHECKING:
    from ..client.admin import Admin
    from ..client.consumer import Consumer
    from ..client.producer import Producer

_DEAD_LETTERS_A_TRANSACTION: Final = 100
_EXAMPLES_MAX: Final = 20
_CONSUMER: Final[Mapping[str, Any]] = {
    "auto_offset_reset": "earliest",
    "default_api_timeout_ms": 15_000,
    # A service writes a dead letter again if its transaction is aborted, and that job must not come back committed.
    "isolation_level": "read_committed",
    # After a seek to an original, the next fetch must not wait behind one at the end of a partition.
    "fetch_max_wait_ms": 10,
}


class Origin(NamedTuple):
    """What the headers of a dead letter say."""

    group: str
    topic: str
    partition: int
    offset: int
    delivery_count: int
    reason: str

    @override
    def __str__(self) -> str:
        return f"{self.topic}-{self.partition} at offset {self.offset}"


class DeadLetter(NamedTuple):
    """A record of the dead-letter topic."""

    record: ConsumerRecord
    origin: Origin
    is_sent_back: bool = False
    is_skipped: bool = False  # by an earlier run, so it was not sent back

    @property
    def has_copy(self) -> bool:
        return _contents(self.record) != (None, None, [])


class LostJobError(KafkaError):
    """A dead letter cannot be sent back."""


class UnverifiedCopyError(LostJobError):
    """A dead letter has a copy of its job, but the original is missing or differs."""


class OtherReadersError(KafkaError):
    """Other groups read a topic to which dead letters would be sent, and would take them for new records."""


type Originals = Callable[[TopicPartition, int], ConsumerRecord | None]
"""Returns the committed record at an offset, or None if there is none."""


@dataclass
class Selection:
    """Some of a queue's dead letters. A dry run returns one, so that the real run can be limited to the same ones."""

    topic_id: UUID
    offsets: dict[int, range] = field(default_factory=dict)  # by partition of the dead-letter topic
    count: int = 0
    examples: list[ConsumerRecord] = field(default_factory=list)  # the first few
    singles: frozenset[tuple[int, int]] = frozenset()
    """Partitions and offsets, if dead letters were chosen one by one. They then count instead of `offsets`."""

    def has(self, record: ConsumerRecord) -> bool:
        if self.singles:
            return (record.partition, record.offset) in self.singles
        return record.offset in self.offsets.get(record.partition, ())

    def add(self, dead_letter: DeadLetter) -> None:
        """Adds a dead letter to the selection. Call this in the order of each partition's offsets."""
        record = dead_letter.record
        earlier = self.offsets.get(record.partition)
        self.offsets[record.partition] = range(earlier.start if earlier else record.offset, record.offset + 1)
        self.count += 1
        if self.singles or len(self.examples) < _EXAMPLES_MAX:
            self.examples.append(record)


class SentBack(NamedTuple):
    """The result of `DeadLetters.send_back`."""

    jobs_by_topic: Mapping[str, int]
    lost: list[LostJobError]  # why the other dead letters were skipped
    dead_letters: Selection
    other_readers: Sequence[str] = ()  # the other groups and queues with offsets in those topics
    skipped_before: int = 0  # how many were left out because an earlier run has skipped them

    @property
    def jobs(self) -> int:
        return sum(self.jobs_by_topic.values())

    @property
    def has_unverified_copies(self) -> bool:
        """True if `trust_copies` would send more jobs."""
        return any(isinstance(error, UnverifiedCopyError) for error in self.lost)


class DeadLetters:
    """The dead letters of one queue or service. Its methods block, and raise `KafkaError`."""

    def __init__(
        self,
        admin: Admin,
        settings: Mapping[str, Any],
        queue: str,
        on_poll: Callable[[], object] = lambda: None,
        *,
        service_topic: str | None = None,
    ) -> None:
        """Finds the dead-letter topic of a queue or a service.

        `settings` are those of the clients. `on_poll` is called often while reading, and can raise to stop that.

        For a service, `queue` is its consumer group, and `service_topic` is the `dead_letter_topic` of its `run`.
        """
        self._admin = admin
        self._settings = settings
        self._queue = queue
        self._on_poll = on_poll
        self._is_service = bool(service_topic)
        self.topic: Final = service_topic or queue_settings(admin, queue)[DEAD_LETTER_TOPIC]
        if not self.topic:
            if any(group.group_id == queue for group in admin.list_consumer_groups(types=("classic", "consumer"))):
                raise KafkaError(f"{queue!r} is a consumer group; name the topic of its dead letters with --topic")
            admin.describe_share_groups([queue])  # its error comes first
            command = klamm_command("queues setup", queue)
            raise KafkaError(f"{queue!r} has no dead-letter topic. To give it one, run: {command}")

    def read(
        self,
        on_dead_letter: Callable[[DeadLetter], object],
        *,
        with_sent: bool = False,
        on_other: Callable[[ConsumerRecord], object] = lambda _: None,
    ) -> None:
        """Reads the dead letters that are in the topic now, in order within each partition.

        Those that were discarded are left out, and so are those that were sent back unless `with_sent`.
        Queues can share a topic: `on_other` gets the rest.
        """
        progress = self._progress()

        def pass_on(record: ConsumerRecord) -> None:
            origin = origin_of(record.headers)
            if origin is None or origin.group != self._queue:
                on_other(record)
            else:
                done = progress[TopicPartition(self.topic, record.partition)]
                is_sent_back = done.is_sent_back(record.offset)
                if (with_sent or not is_sent_back) and record.offset not in done.discarded:
                    on_dead_letter(DeadLetter(record, origin, is_sent_back, record.offset in done.skipped))

        with self._consumer() as consumer:
            partitions = partitions_of(consumer, [self.topic], ())
            firsts = consumer.beginning_offsets(partitions)
            ends = consumer.end_offsets(partitions)
            consumer.assign(partitions)
            for partition in partitions:
                done = progress[partition]
                first_open = min((offset for offset in done.skipped if offset >= firsts[partition]), default=done.end)
                consumer.seek(partition, min(ends[partition], max(firsts[partition], 0 if with_sent else first_open)))
            read_records(consumer, ends, pass_on, on_poll_end=self._on_poll)

    def send_back(
        self,
        *,
        execute: bool,
        only: Selection | None = None,
        limit: int | None = None,
        trust_copies: bool = False,
        again: bool = False,
        skip_lost: bool = False,
        force: bool = False,
    ) -> SentBack:
        """Writes the jobs to their topics again, or without `execute` only counts them.

        `job_of` explains `trust_copies`, and `Sender.send_all` explains `limit` and `skip_lost`.
        Dead letters that an earlier run has skipped are left out, unless `trust_copies` or `again` can send them.

        :param force: send them even if other groups read these topics
        :raises OtherReadersError: other groups read these topics, and nothing was sent
        """
        send = partial(self._send, limit=limit, trust_copies=trust_copies, again=again, skip_lost=skip_lost)
        if execute and force:
            return send(execute=True, only=only)
        readers = self._other_readers()
        if execute and not readers:
            return send(execute=True, only=only)

        # The group may read several topics, and only those that would get a job matter.
        plan = send(execute=False, only=only)
        affected = sorted(group for group, topics in readers.items() if not topics.isdisjoint(plan.jobs_by_topic))
        if not execute:
            return plan._replace(other_readers=affected)
        if affected:
            raise OtherReadersError(f"nothing was sent. {other_readers_text(affected, self.topic)}")
        return send(execute=True, only=plan.dead_letters)

    def _send(
        self,
        *,
        execute: bool,
        only: Selection | None,
        limit: int | None,
        trust_copies: bool,
        again: bool,
        skip_lost: bool,
    ) -> SentBack:
        chosen = self._new_selection(only)
        partitions = self._input_partitions()
        skipped_before = 0

        def stays_skipped(dead_letter: DeadLetter) -> bool:
            is_read = TopicPartition(dead_letter.origin.topic, dead_letter.origin.partition) in partitions
            return dead_letter.is_skipped and not again and not (trust_copies and dead_letter.has_copy and is_read)

        def read(add: Callable[[DeadLetter], None]) -> None:
            def add_if_chosen(dead_letter: DeadLetter) -> None:
                nonlocal skipped_before
                if chosen.singles and not chosen.has(dead_letter.record):
                    return
                if stays_skipped(dead_letter):
                    skipped_before += 1
                elif only is None or only.has(dead_letter.record):
                    add(dead_letter)

            self.read(add_if_chosen, with_sent=again)

        def job(dead_letter: DeadLetter) -> ConsumerRecord:
            chosen.add(dead_letter)
            return job_of(dead_letter, partitions, originals.record_at, trust_copies=trust_copies)

        with ExitStack() as stack:
            consumer = stack.enter_context(self._consumer())
            originals = RecordLookup(consumer, self._on_poll)
            producer = None
            if execute:
                producer = stack.enter_context(self._producer())
                producer.init_transactions()
            sender = Sender(producer, self._queue, self._progress_to_change(consumer), is_in_turn=not chosen.singles)
            try:
                lost = sender.send_all(read, job, limit=limit, skip_lost=skip_lost or not execute)
            except KafkaError as error:
                if execute:
                    error.args = (f"stopped after sending {targets_text(sender.sent)}: {error}",)
                raise
        return SentBack(sender.sent, lost, chosen, skipped_before=skipped_before)

    def select(self, singles: Iterable[tuple[int, int]]) -> Selection:
        """Returns those of the dead letters at these partitions and offsets that are still open."""
        chosen = replace(self._new_selection(), singles=frozenset(singles))
        self.read(lambda dead_letter: chosen.add(dead_letter) if chosen.has(dead_letter.record) else None)
        return chosen

    def plan_discard(self, limit: int | None = None) -> Selection:
        """Returns the first `limit` dead letters that were not sent back, or all. Changes nothing.

        A log can only lose its beginning, so this refuses dead letters that follow a record that is not the queue's.
        """
        check_trimmable(self._admin, self.topic)
        chosen = self._new_selection()
        shared = set[int]()

        def add(dead_letter: DeadLetter) -> None:
            if dead_letter.is_sent_back or chosen.count == limit:
                return
            if dead_letter.record.partition in shared:
                raise KafkaError(
                    f"{self.topic} also has records that are not dead letters of {self._queue}, and discarding would "
                    "delete them too. Give the queue a dead-letter topic of its own"
                )
            chosen.add(dead_letter)

        self.read(add, with_sent=True, on_other=lambda record: shared.add(record.partition))
        return chosen

    def discard(self, dead_letters: Selection) -> None:
        """Deletes the dead letters that `plan_discard` has returned, and the older ones, which were sent back.

        A log cannot lose single records, so those that `select` has returned are only marked as discarded.
        """
        self._new_selection(dead_letters)
        if dead_letters.singles:
            self._mark_discarded(dead_letters.singles)
            return
        self._admin.delete_records(
            {(self.topic, number): offsets.stop for number, offsets in dead_letters.offsets.items()}
        )

    def _mark_discarded(self, singles: Iterable[tuple[int, int]]) -> None:
        with self._consumer() as consumer, self._producer() as producer:
            producer.init_transactions()
            progress = self._progress_to_change(consumer)
            places = set()
            for number, offset in singles:
                places.add(place := TopicPartition(self.topic, number))
                progress[place].discard(offset)
            offsets = {place: progress[place].to_commit() for place in places}
            with producer.transaction():
                producer.send_offsets_to_transaction(offsets, PROGRESS_PREFIX + self._queue)

    def _new_selection(self, earlier: Selection | None = None) -> Selection:
        """Returns an empty selection, and checks that the offsets of an earlier one still mean the same records."""
        (topic,) = self._admin.describe_topics([self.topic])
        if earlier is not None and earlier.topic_id != topic.topic_id:
            raise UnknownTopicIdError(f"the dead-letter topic of {self._queue} was replaced in the meantime")
        return Selection(topic.topic_id, singles=frozenset() if earlier is None else earlier.singles)

    def _producer(self) -> Producer:
        from ..client.arguments import FOR_ANY_RECORD
        from ..client.producer import Producer

        arguments: Any = {**self._settings, **FOR_ANY_RECORD, "transactional_id": PROGRESS_PREFIX + self._queue}
        return Producer(**arguments)

    def _progress_to_change(self, consumer: Consumer) -> defaultdict[TopicPartition, Progress]:
        """Call this after `init_transactions`, which ends an earlier run."""
        progress = self._progress()
        for partition, first in consumer.beginning_offsets(partitions_of(consumer, [self.topic], ())).items():
            progress[partition].forget_before(first)
        return progress

    def _progress(self) -> defaultdict[TopicPartition, Progress]:
        committed = self._admin.list_consumer_group_offsets(PROGRESS_PREFIX + self._queue)
        return defaultdict(Progress, {name: Progress.of(entry) for name, entry in committed.items()})

    def _input_partitions(self) -> set[TopicPartition]:
        if self._is_service:
            return set(self._admin.list_consumer_group_offsets(self._queue))
        return set(self._admin.list_share_group_offsets(self._queue))

    def _other_readers(self) -> dict[str, set[str]]:
        """Returns the other groups with offsets in this one's topics, and those topics.

        Brokers list only the groups that the user may see.
        """
        own_topics = {partition.topic for partition in self._input_partitions()}
        groups = [
            group
            for group in self._admin.list_consumer_groups(complete=True)
            if group.group_id != self._queue and not group.group_id.startswith(PROGRESS_PREFIX)
        ]
        partitions: dict[str, Iterable[TopicPartition]] = {}
        partitions |= self._admin.list_offsets_of_groups([group.group_id for group in groups if group.type != "share"])
        for name in (group.group_id for group in groups if group.type == "share"):
            self._on_poll()
            try:
                partitions[name] = self._admin.list_share_group_offsets(name)
            except GroupIdNotFoundError:  # it was deleted in the meantime
                partitions[name] = ()
            except GroupAuthorizationFailedError:
                continue
        readers = {}
        for group in groups:
            read = partitions.get(group.group_id)
            # A group that the user may not describe may read any of the topics.
            topics = own_topics if read is None else own_topics.intersection(partition.topic for partition in read)
            if topics:
                readers[group.group_id] = topics
        return readers

    def _consumer(self) -> Consumer:
        from ..client.arguments import WITH_RETRIES
        from ..client.consumer import Consumer

        return Consumer(**{**self._settings, **_CONSUMER, **WITH_RETRIES})  # an original can be a retry


def origin_of(headers: Collection[tuple[str, bytes | str | None]]) -> Origin | None:
    """Reads the headers of a record. None if it is not a dead letter. Pure."""
    texts = {
        name: value.decode(errors="replace") if isinstance(value, bytes) else value or ""
        for name, value in headers
        if name.startswith(names.PREFIX)
    }
    try:
        partition = int(texts[names.PARTITION])
        offset = int(texts[names.OFFSET])
        count = int(texts.get(names.DELIVERY_COUNT, 0))
        origin = Origin(texts[names.GROUP], texts[names.TOPIC], partition, offset, count, texts.get(names.MESSAGE, ""))
    except KeyError, ValueError:
        return None
    return origin if 0 <= partition < 2**31 and 0 <= offset < 2**63 else None


def targets_text(jobs_by_topic: Mapping[str, int]) -> str:
    """Returns a text such as "2 jobs to mails, 1 job to orders"."""
    targets = [f"{count_of(count, 'job')} to {topic}" for topic, count in sorted(jobs_by_topic.items())]
    return ", ".join(targets) or "no jobs"


def other_readers_text(groups: Sequence[str], dead_letter_topic: str) -> str:
    """Returns why dead letters should not be sent back while these groups read their topics, and what to do instead."""
    return (
        f"Other groups would get these records a second time: {', '.join(groups)}. "
        f"To avoid that, run your handler on the topic {dead_letter_topic} instead"
    )


def job_of(
    dead_letter: DeadLetter, partitions: Collection[TopicPartition], originals: Originals, *, trust_copies: bool
) -> ConsumerRecord:
    """Returns the record whose key, value and headers must be written again.

    :param partitions: those that the group reads. A forged dead letter must not get records into other topics
    :param trust_copies: if the dead letter has a copy, return it without reading the original
    :raises UnverifiedCopyError: the dead letter has a copy, but the original is missing or differs
    :raises LostJobError: the group does not read the partition, or there is neither a copy nor an original
    """
    origin = dead_letter.origin
    partition = TopicPartition(origin.topic, origin.partition)
    if partition not in partitions:
        raise LostJobError(f"{origin}: the group does not read this partition")
    if dead_letter.has_copy and trust_copies:
        return dead_letter.record._replace(headers=_own_headers(dead_letter.record))
    original = originals(partition, origin.offset)
    if original is None:
        missing = "the original was deleted or is not committed"
        if dead_letter.has_copy:
            raise UnverifiedCopyError(f"{origin}: the dead letter cannot be checked, because {missing}")
        raise LostJobError(f"{origin}: the dead letter has no copy, and {missing}")
    if dead_letter.has_copy and _contents(dead_letter.record) != _contents(original):
        raise UnverifiedCopyError(f"{origin}: the dead letter differs from this record, and may be forged")
    return original


def _contents(record: ConsumerRecord) -> tuple[object, ...]:
    """Returns the parts of a record that a dead letter copies."""
    return record.key, record.value, _own_headers(record)


def _own_headers(record: ConsumerRecord) -> list[tuple[str, bytes | None]]:
    return [(name, value) for name, value in record.headers if not name.startswith(names.PREFIX)]


class Sender:
    """Writes jobs to the end of their partitions. The producer has the transactional id `PROGRESS_PREFIX` + group."""

    def __init__(
        self,
        producer: Producer | None,
        group_id: str,
        progress: Mapping[TopicPartition, Progress],
        *,
        is_in_turn: bool = True,
    ) -> None:
        """Prepares to send jobs back.

        Read `progress` after `init_transactions`, which ends an earlier run. Without a producer, it counts.

        :param is_in_turn: False if it gets single dead letters, so that those before them must stay open
        """
        self._is_in_turn = is_in_turn
        self._producer = producer
        self._progress_group = PROGRESS_PREFIX + group_id
        self._progress = defaultdict(Progress, progress)
        self._waiting: list[tuple[DeadLetter, ConsumerRecord | None]] = []
        self.sent = Counter[str]()
        """The number of jobs whose transactions are committed, by topic."""

    def send_all(
        self,
        read: Callable[[Callable[[DeadLetter], None]], None],
        job_of: Callable[[DeadLetter], ConsumerRecord],
        *,
        limit: int | None,
        skip_lost: bool,
    ) -> list[LostJobError]:
        """Sends the first `limit` dead letters that `read` passes on. Returns why some were skipped.

        :raises LostJobError: without `skip_lost`; the dead letters before this one are sent
        :raises KafkaError: a transaction has failed, so none of its dead letters counts as sent back
        """
        lost: list[LostJobError] = []
        numbers = itertools.count()

        def add(dead_letter: DeadLetter) -> None:
            if limit is not None and next(numbers) >= limit:
                return
            try:
                self._waiting.append((dead_letter, job_of(dead_letter)))
            except LostJobError as error:
                if not skip_lost:
                    self._flush()
                    raise
                lost.append(error.with_traceback(None))  # its frames would keep the records in memory
                self._waiting.append((dead_letter, None))
            if len(self._waiting) >= _DEAD_LETTERS_A_TRANSACTION:
                self._flush()

        read(add)
        self._flush()
        return lost

    def _flush(self) -> None:
        waiting, self._waiting = self._waiting, []
        if waiting and self._producer is not None:
            places = set()
            for (record, *_), job in waiting:
                place = TopicPartition(record.topic, record.partition)
                if self._is_in_turn:
                    self._progress[place].note(record.offset, is_sent=job is not None)
                elif job is not None:
                    self._progress[place].note_single(record.offset)
                places.add(place)
            offsets = {place: self._progress[place].to_commit() for place in places}
            with self._producer.transaction():
                for (_, origin, *_), job in waiting:
                    if job is not None:
                        self._producer.send(origin.topic, job.value, job.key, job.headers, origin.partition)
                self._producer.send_offsets_to_transaction(offsets, self._progress_group)
        self.sent.update(dead_letter.origin.topic for dead_letter, job in waiting if job is not None)
