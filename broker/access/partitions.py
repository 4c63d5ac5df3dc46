"""The partitions on this broker, as far as one client may use them.

Rights are checked at each request, and again when a fetch has waited for records. Producing and fetching must stay
fast, so the topics that were allowed are remembered here, until the rules of access change.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from ...cluster.security.acls import Operation, ResourceType
from ...proto.errors import ErrorCode
from ...proto.identifiers import MAX_TOPIC_NAME_LENGTH, LeaderEpoch, TopicPartition
from ..replication.partition_request import EpochEndOffsetOutcome, ListOffsetOutcome, ProduceOutcome
from ..replication.record_deletion import RecordDeletion, RecordDeletionOutcome
from ..replication.transactions.verification import ProducerTransaction

if TYPE_CHECKING:
    from ...cluster.security.access_rules import AccessRules
    from ..log.producer_entry import ProducerEntry
    from ..replication.replica_manager import ReplicaManager
    from .client import Client

NAMES_MAX: Final = 10_000
"""Remembered names of one kind for each client."""
_TOPIC: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED
_REFUSED: Final = ProduceOutcome(_TOPIC, _TOPIC.message)
_ID: Final = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
_REFUSED_ID: Final = ProduceOutcome(_ID, _ID.message)


class ClientPartitions:
    """Has the methods of `ReplicaManager` that clients may call."""

    __slots__ = ("_client", "_readable", "_replicas", "_rules", "_transactional_ids", "_writable")

    def __init__(self, replicas: ReplicaManager, client: Client) -> None:
        self._replicas = replicas
        self._client = client
        self._rules: AccessRules | None = None  # those that allowed everything below
        self._readable: set[str] = set()
        self._writable: set[str] = set()
        self._transactional_ids: set[str] = set()

    def _are_checked(self) -> bool:
        """False if everybody may do everything. Forgets what older rules allowed."""
        rules = self._client.authorizer.rules
        if rules is not self._rules:
            self._rules = rules
            self._readable, self._writable, self._transactional_ids = set(), set(), set()
        return rules is not None

    def produce_error(self, topic: str, transaction: ProducerTransaction | None) -> ProduceOutcome | None:
        """The outcome for batches that the client may not append; None if it may.

        A batch can be transactional only if the request names a transactional id that the client may write with
        (CVE-2018-17196).

        :param topic: "" if this broker does not know the topic's id yet. Nothing can be appended then, and the client
            must hear that, not that it lacks a right: it would give up.
        """
        if not self._are_checked():
            return None
        if transaction is not None and transaction.transactional_id not in self._transactional_ids:
            if self._client.transactional_id_error(Operation.WRITE, transaction.transactional_id):
                return _REFUSED_ID
            _remember(self._transactional_ids, transaction.transactional_id)
        if topic and topic not in self._writable:
            if not self._client.may(Operation.WRITE, ResourceType.TOPIC, topic):
                return _REFUSED
            _remember(self._writable, topic)
        return None

    def may_read(self, topic: str) -> bool:
        if not self._are_checked() or topic in self._readable:
            return True
        if not self._client.may(Operation.READ, ResourceType.TOPIC, topic):
            return False
        _remember(self._readable, topic)
        return True

    async def list_offset(
        self,
        topic_partition: TopicPartition,
        timestamp: int,
        current_leader_epoch: LeaderEpoch | None,
        read_committed: bool = False,
        *,
        committed_only: bool = True,
        leader_only: bool = True,
    ) -> ListOffsetOutcome:
        """See `ReplicaManager.list_offset`."""
        if not self._client.may(Operation.DESCRIBE, ResourceType.TOPIC, topic_partition.topic):
            return ListOffsetOutcome(_TOPIC, _TOPIC.message)
        return await self._replicas.list_offset(
            topic_partition,
            timestamp,
            current_leader_epoch,
            read_committed,
            committed_only=committed_only,
            leader_only=leader_only,
        )

    def epoch_end_offset(
        self, topic_partition: TopicPartition, leader_epoch: int, current_leader_epoch: LeaderEpoch | None
    ) -> EpochEndOffsetOutcome:
        """See `ReplicaManager.epoch_end_offset`."""
        if not self._client.may(Operation.DESCRIBE, ResourceType.TOPIC, topic_partition.topic):
            return EpochEndOffsetOutcome(_TOPIC)
        return self._replicas.epoch_end_offset(topic_partition, leader_epoch, current_leader_epoch)

    def active_producers(self, topic_partition: TopicPartition) -> list[tuple[int, ProducerEntry]] | ErrorCode:
        """See `ReplicaManager.active_producers`."""
        if not self._client.may(Operation.READ, ResourceType.TOPIC, topic_partition.topic):
            return _TOPIC
        return self._replicas.active_producers(topic_partition)

    async def delete_records(self, deletions: Sequence[RecordDeletion], timeout_ms: int) -> list[RecordDeletionOutcome]:
        """See `ReplicaManager.delete_records`."""
        allowed = self._client.topics(Operation.DELETE, (each.topic_partition.topic for each in deletions))
        rest = [each for each in deletions if each.topic_partition.topic in allowed]
        outcomes = iter(await self._replicas.delete_records(rest, timeout_ms) if rest else ())
        return [
            next(outcomes) if each.topic_partition.topic in allowed else RecordDeletionOutcome(_TOPIC)
            for each in deletions
        ]


def _remember(names: set[str], name: str) -> None:
    if len(name) > MAX_TOPIC_NAME_LENGTH:
        return  # clients can make up any number of long names, and fill the memory
    if len(names) >= NAMES_MAX:
        names.clear()
    names.add(name)
