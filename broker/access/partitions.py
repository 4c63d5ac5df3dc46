"""Checks a client's permissions on this broker's partitions. Both listeners produce and fetch through this module.

Permissions are checked at each append and each read, including when a fetch reads again after waiting (rule 29). To
keep that fast, the allowed topics are cached until the access rules change.
"""

import asyncio
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from ...base.background import start_awaited
from ...cluster.delay_topics import route_of, target_of
from ...cluster.security.acls import Operation, ResourceType
from ...cluster.topic_names import INTERNAL_TOPICS
from ...proto.delays import LADDER_SUFFIX, SUFFIXES
from ...proto.errors import ErrorCode, InvalidTopicError
from ...proto.identifiers import (
    MAX_TOPIC_NAME_LENGTH,
    RECORD_BATCH_BYTES_MAX,
    USUAL_BATCH_BYTES_MAX,
    LeaderEpoch,
    Offset,
    TopicPartition,
)
from ...proto.records.batch import HEADER_SIZE, RETRY_FLAG, TRANSACTIONAL_FLAG, Buffer, parse_header
from ..bucket.downloading import Requester
from ..replication.batches.prepared_batch import IN_LINE_RECORDS_MAX
from ..replication.partition_request import (
    ACKS_ALL,
    EpochEndOffsetOutcome,
    Fetch,
    FetchOutcome,
    ListOffsetOutcome,
    OffsetQuery,
    PartitionProduce,
    ProduceOutcome,
)
from ..replication.record_deletion import RecordDeletion, RecordDeletionOutcome
from ..replication.transactions.verification import ProducerTransaction

if TYPE_CHECKING:
    from ..log.producers.producer_entry import ProducerEntry
    from ..replication.fetch_positions import FetchPositions
    from ..replication.replica_manager import ReplicaManager
    from .client import Client
    from .client_watch import ClientWatch

NAMES_MAX: Final = 10_000
"""The most names that each of a client's caches holds."""
WAIT_MS_MAX: Final = 300_000
"""The longest that a produce waits for replicas, or a fetch for records."""

_WATCH_INTERVAL: Final = 100
_FLAGS_POSITION: Final = 22
"""The position, within a batch, of the low byte of its attributes."""
_TOPIC: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED
_REFUSED: Final = ProduceOutcome(_TOPIC, _TOPIC.message)
_ID: Final = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
_REFUSED_ID: Final = ProduceOutcome(_ID, _ID.message)
_NO_TRANSACTIONAL_ID: Final = ProduceOutcome(_ID, "the batch is transactional, but the request has no transactional id")
_FORGED_COPY: Final = ProduceOutcome(ErrorCode.INVALID_RECORD, f"Only brokers set the batch attribute {RETRY_FLAG:#x}")
NOT_READABLE: Final = FetchOutcome(_TOPIC, _TOPIC.message)


class ClientPartitions:
    """Wraps the methods of `ReplicaManager`, `Appender` and `Reader` that clients may call, and checks permissions."""

    __slots__ = (
        "_client",
        "_generation",
        "_readable",
        "_replicas",
        "_transactional_ids",
        "_unwatched",
        "_watch",
        "_writable",
        "owner",
        "requester",
    )

    def __init__(self, replicas: ReplicaManager, client: Client, watch: ClientWatch, client_id: str) -> None:
        self._replicas = replicas
        self._client = client
        self._watch = watch
        self.owner = client.identity.owner
        self.requester = Requester(self.owner, client.identity.user, client_id)
        self._unwatched = 0  # how many requests without acks=all to skip before one is reported to `_watch`
        self._generation = 0  # the authorizer's generation for which the caches below are valid
        self._readable: set[str] = set()
        self._writable: set[str] = set()
        self._transactional_ids: set[str] = set()

    def _are_checked(self) -> bool:
        """Returns True if permissions are enforced. Clears the caches if the access rules have changed."""
        generation = self._client.authorizer.generation
        if generation != self._generation:
            self._generation = generation
            self._readable = set()
            self._writable = set()
            self._transactional_ids = set()
        return generation > 0

    # --- produce ---------------------------------------------------------------------------------------------

    def append(
        self,
        batches: Sequence[PartitionProduce | ProduceOutcome],
        acks: int,
        timeout_ms: int,
        transaction: ProducerTransaction | None = None,
        is_tool: bool = False,
    ) -> tuple[list[ProduceOutcome] | asyncio.Future[list[ProduceOutcome]], list[PartitionProduce]]:
        """Appends the batches that the client may write, now and in order. See `Appender.append`.

        Returns an outcome for every batch, or a future of them, and the batches that were admitted.

        :param batches: the batches to append. A `ProduceOutcome` takes the place of one that the listener has refused.
        :param is_tool: see `produce_error`
        """
        admitted: list[PartitionProduce] = []
        refused: dict[int, ProduceOutcome] = {}
        for batch in batches:
            if isinstance(batch, ProduceOutcome):
                refused[len(admitted) + len(refused)] = batch
                continue
            refusal = self.produce_error(batch.topic, transaction, is_tool)
            if refusal is None:
                refusal = transaction_error(batch.records, transaction)
                is_copy = len(batch.records) >= HEADER_SIZE and batch.records[_FLAGS_POSITION - 1] << 8 & RETRY_FLAG > 0
                if is_copy and refusal is None and not self._may_restore_retries(batch.topic):
                    refusal = _FORGED_COPY
            if refusal is None and is_tool and batch.topic in INTERNAL_TOPICS:
                refusal = _internal_batch_error(batch.records)
            if refusal is None:
                admitted.append(batch)
            else:
                refused[len(admitted) + len(refused)] = refusal
        if not 0 <= timeout_ms <= WAIT_MS_MAX:
            timeout_ms = limit_wait(timeout_ms)
        if acks != ACKS_ALL and admitted:
            self._unwatched -= 1
            if self._unwatched < 0:
                self._unwatched = _WATCH_INTERVAL
                self._watch.wrote_without_all_acks(admitted[0].topic, acks)
        outcomes = self._replicas.appender.append(admitted, acks, timeout_ms, transaction)
        if not refused:
            return outcomes, admitted
        if isinstance(outcomes, list):
            return with_refused(outcomes, refused), admitted
        return _later_with_refused(outcomes, refused), admitted

    def produce_error(
        self, topic: str, transaction: ProducerTransaction | None, is_tool: bool = False
    ) -> ProduceOutcome | None:
        """Returns the refusal for all batches of a topic, or None if the client may write to it.

        :param topic: "" if this broker does not know the topic's id yet. The append then fails with a retriable error.
            An authorization error would make the client give up.
        :param is_tool: True if the client claims to be one of Kafka's tools, which write to internal topics. Anybody
            can claim that, so the client also needs the CLUSTER_ACTION permission.
        """
        if self._are_checked():
            if transaction is not None and transaction.transactional_id not in self._transactional_ids:
                if self._client.transactional_id_error(Operation.WRITE, transaction.transactional_id):
                    return _REFUSED_ID
                _remember(self._transactional_ids, transaction.transactional_id)
            if topic and topic not in self._writable:
                if not self._client.may(Operation.WRITE, ResourceType.TOPIC, topic):
                    return _REFUSED
                _remember(self._writable, topic)
        if topic.endswith(SUFFIXES) and target_of(self._replicas.partitions.image, topic) is not None:
            return self._delay_error(topic)
        if topic not in INTERNAL_TOPICS or (
            is_tool and self._client.may(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)
        ):
            return None
        return ProduceOutcome(ErrorCode.INVALID_TOPIC_EXCEPTION, f"Cannot append to internal topic {topic}")

    def _may_restore_retries(self, topic: str) -> bool:
        """A restore schedules waiting retries again. It needs this permission to copy the topic's own records too."""
        is_inbox = target_of(self._replicas.partitions.image, topic) is not None
        return is_inbox and self._client.may(Operation.ALTER, ResourceType.CLUSTER)

    def _delay_error(self, topic: str) -> ProduceOutcome | None:
        """Refuses records for a ladder, and for an inbox that is full or whose records would not be delivered."""
        if topic.endswith(LADDER_SUFFIX):
            return ProduceOutcome(ErrorCode.INVALID_TOPIC_EXCEPTION, f"Only brokers write to {topic}")
        try:
            route_of(self._replicas.partitions.image, topic)
        except InvalidTopicError as error:
            return ProduceOutcome(error.error_code, str(error))
        refusal = self._replicas.inbox_refusal(topic)
        return ProduceOutcome(ErrorCode.POLICY_VIOLATION, refusal) if refusal else None

    def takes(self, beginning: PartitionProduce, size_bytes: int, transaction: ProducerTransaction | None) -> bool:
        """Returns False if a batch would be refused for its size, a missing permission, or the wrong leader.

        :param beginning: the first part of a batch that is still arriving
        :param size_bytes: the size of the complete batch
        """
        topic = beginning.topic
        if self.produce_error(topic, transaction) is not None:
            return False
        leader = self._replicas.partitions.leading(
            topic, beginning.topic_id, beginning.partition, beginning.current_leader_epoch
        )
        if isinstance(leader, ErrorCode):
            return False
        return size_bytes <= min(max(leader[0].config.max_message_bytes, USUAL_BATCH_BYTES_MAX), RECORD_BATCH_BYTES_MAX)

    def holds(self, admitted: Sequence[PartitionProduce], transaction: ProducerTransaction | None = None) -> bool:
        """Returns True if the buffers of these batches must still be kept; see `Appender.holds`."""
        return self._replicas.appender.holds(admitted, transaction)

    def wait_for_capacity(
        self, batches: Iterable[PartitionProduce], *, is_transactional: bool
    ) -> Awaitable[None] | None:
        """Returns an awaitable that the caller must wait for before `append`, or None if there is capacity now.

        This is for listeners that do not limit the memory of their requests themselves.
        """
        return self._replicas.appender.wait_for_capacity(batches, is_transactional=is_transactional)

    # --- fetch -----------------------------------------------------------------------------------------------

    def read(self, fetch: Fetch) -> list[FetchOutcome]:
        """Reads the partitions that the client may read; see `Reader.read`.

        The outcome is `NOT_READABLE` for partitions that the client may not read now.
        """
        refused: dict[int, FetchOutcome] = {}
        if self._are_checked():
            for place, partition in enumerate(fetch.partitions):
                if partition.topic not in self._readable and not self.may_read(partition.topic):
                    refused[place] = NOT_READABLE
        if not refused:
            outcomes = self._replicas.reader.read(fetch, self.owner, self.requester)
            if fetch.beside_aborted:
                self._watch.read_uncommitted(fetch.beside_aborted.pop())
            return outcomes
        readable = [partition for place, partition in enumerate(fetch.partitions) if place not in refused]
        first = fetch.first % len(readable) if readable else 0
        # `caught_up` is keyed by index in the list of partitions, and those indexes have changed.
        allowed = replace(fetch, partitions=readable, first=first, caught_up={})
        return with_refused(self._replicas.reader.read(allowed, self.owner, self.requester), refused)

    def wait_for_records(
        self, fetch: Fetch, outcomes: Sequence[FetchOutcome], positions: FetchPositions | None = None
    ) -> asyncio.Future[None] | None:
        """Returns None if the outcomes of `read` can be sent at once.

        Otherwise it returns a future, which is done when it is time to `read` again.
        """
        return self._replicas.reader.wait_for_records(fetch, outcomes, positions)

    def wait_for_disk(self, fetch: Fetch, outcomes: Sequence[FetchOutcome]) -> asyncio.Future[None] | None:
        """Is like `wait_for_records`, but waits only for records that are already in the log."""
        return self._replicas.reader.wait_for_disk(fetch, outcomes)

    def read_ahead(self, fetch: Fetch, outcomes: Sequence[FetchOutcome]) -> Awaitable[None]:
        """Discards the outcomes of a `read`, and has a thread read what the next one would defer."""
        return self._replicas.reader.read_ahead(fetch, outcomes)

    def new_positions(self) -> FetchPositions:
        """Returns the state for a new fetch stream."""
        return self._replicas.reader.new_positions()

    def may_read(self, topic: str) -> bool:
        if not self._are_checked() or topic in self._readable:
            return True
        if not self._client.may(Operation.READ, ResourceType.TOPIC, topic):
            return False
        _remember(self._readable, topic)
        return True

    # --- offsets, producers, deletion ------------------------------------------------------------------------

    async def list_offset(
        self,
        topic_partition: TopicPartition,
        timestamp: int,
        current_leader_epoch: LeaderEpoch | None,
        read_committed: bool = False,
    ) -> ListOffsetOutcome:
        """Looks up one offset for a consumer; see `list_offsets`."""
        query = OffsetQuery(topic_partition.partition, timestamp, current_leader_epoch)
        outcomes = await self.list_offsets(topic_partition.topic, [query], read_committed)
        return outcomes[0]

    async def list_offsets(
        self,
        topic: str,
        queries: Sequence[OffsetQuery],
        read_committed: bool,
        *,
        committed_only: bool = True,
        leader_only: bool = True,
    ) -> list[ListOffsetOutcome]:
        """Looks up offsets in one topic if the client has the permission; see `ReplicaManager.list_offsets`."""
        if queries and not self._client.may(Operation.DESCRIBE, ResourceType.TOPIC, topic):
            return [ListOffsetOutcome(_TOPIC, _TOPIC.message)] * len(queries)
        return await self._replicas.list_offsets(
            topic,
            queries,
            read_committed,
            committed_only=committed_only,
            leader_only=leader_only,
            requester=self.requester,
        )

    def sure_ends(
        self, topic: str, asked: Iterable[tuple[int, int]], committed_only: bool, read_committed: bool
    ) -> list[tuple[Offset, LeaderEpoch]] | None:
        """See `ReplicaManager.sure_ends`. A refusal is left to `list_offsets`."""
        if not self._client.may(Operation.DESCRIBE, ResourceType.TOPIC, topic, audited=False):
            return None
        return self._replicas.sure_ends(topic, asked, committed_only, read_committed)

    async def epoch_end_offset(
        self, topic_partition: TopicPartition, leader_epoch: int, current_leader_epoch: LeaderEpoch | None
    ) -> EpochEndOffsetOutcome:
        """Looks up the end of a leader epoch if the client has permission; see `ReplicaManager.epoch_end_offset`."""
        if not self._client.may(Operation.DESCRIBE, ResourceType.TOPIC, topic_partition.topic):
            return EpochEndOffsetOutcome(_TOPIC)
        return await self._replicas.epoch_end_offset(topic_partition, leader_epoch, current_leader_epoch)

    def active_producers(self, topic_partition: TopicPartition) -> list[tuple[int, ProducerEntry]] | ErrorCode:
        """Lists a partition's producers if the client has the permission; see `ReplicaManager.active_producers`."""
        if not self._client.may(Operation.READ, ResourceType.TOPIC, topic_partition.topic):
            return _TOPIC
        return self._replicas.active_producers(topic_partition)

    async def delete_records(self, deletions: Sequence[RecordDeletion], timeout_ms: int) -> list[RecordDeletionOutcome]:
        """Deletes records where the client has the permission; see `ReplicaManager.delete_records`."""
        allowed = self._client.topics(Operation.DELETE, (deletion.topic_partition.topic for deletion in deletions))
        rest = [deletion for deletion in deletions if deletion.topic_partition.topic in allowed]
        for topic, number in dict.fromkeys(deletion.topic_partition for deletion in rest):
            if self._replicas.partitions.get(topic, number) is not None:  # log first, because the client may disconnect
                self._client.log_change("records_deletion_requested", topic=topic, partition=number)
        outcomes = iter(await self._replicas.delete_records(rest, timeout_ms) if rest else ())
        return [
            next(outcomes) if deletion.topic_partition.topic in allowed else RecordDeletionOutcome(_TOPIC)
            for deletion in deletions
        ]


def transaction_error(records: Buffer, transaction: ProducerTransaction | None) -> ProduceOutcome | None:
    """Refuses a transactional batch in a request without a transactional id.

    Without the id, no permission could be checked, and an attacker can guess producer ids (CVE-2018-17196).
    """
    if transaction is None and len(records) >= HEADER_SIZE and records[_FLAGS_POSITION] & TRANSACTIONAL_FLAG:
        return _NO_TRANSACTIONAL_ID
    return None


def _internal_batch_error(records: Buffer) -> ProduceOutcome | None:
    """Refuses a batch for an internal topic if it is slow to validate, because it would delay the coordinators."""
    header = parse_header(records)
    if header.compression or header.record_count > IN_LINE_RECORDS_MAX:
        limit = f"an internal topic takes uncompressed batches of at most {IN_LINE_RECORDS_MAX} records"
        return ProduceOutcome(ErrorCode.INVALID_RECORD, limit)
    return None


def limit_wait(wait_ms: int) -> int:
    """Limits the waiting time that a client asks for to the range from 0 to `WAIT_MS_MAX`."""
    return max(0, min(wait_ms, WAIT_MS_MAX))


def with_refused[Outcome](outcomes: Sequence[Outcome], refused: Mapping[int, Outcome]) -> list[Outcome]:
    """Merges the refused partitions back into the outcomes, in the order of the request.

    :param refused: the outcomes of the refused partitions, by their index in the request
    """
    rest = iter(outcomes)
    return [refused[place] if place in refused else next(rest) for place in range(len(outcomes) + len(refused))]


def _later_with_refused(
    appended: asyncio.Future[list[ProduceOutcome]], refused: Mapping[int, ProduceOutcome]
) -> asyncio.Future[list[ProduceOutcome]]:
    async def merge() -> list[ProduceOutcome]:
        return with_refused(await appended, refused)

    merged = start_awaited(merge())
    # Cancel `appended` explicitly, because the task would not do so if it were cancelled before it started.
    merged.add_done_callback(lambda _: appended.cancel())
    return merged


def _remember(names: set[str], name: str) -> None:
    if len(name) > MAX_TOPIC_NAME_LENGTH:
        return  # otherwise a client could fill the memory with long, invented names
    if len(names) >= NAMES_MAX:
        names.clear()
    names.add(name)
