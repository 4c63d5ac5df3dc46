"""A partition as the controllers have committed it: its replicas, ISR, leader and epochs. Pure.

Rules that hold in every committed state (docs/contributing/rules.md): the leader is in the ISR (rule 7), the ISR is a
subset of the replicas, the eligible leader replicas (ELR, KIP-966) are replicas outside the ISR, the leader epoch never
falls (rule 1) and the partition epoch grows with each record.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple, cast, override

from ..base.invariant import InvariantError
from ..proto import metadata_pb2
from ..proto.identifiers import NONE_ID, BrokerId, LeaderEpoch, PartitionEpoch, TopicId, TopicIdPartition, topic_id_of


class LeaderRecoveryState(IntEnum):
    """RECOVERING after an unclean election, until the leader reports that it has recovered (KIP-704)."""

    RECOVERED = metadata_pb2.RECOVERED
    RECOVERING = metadata_pb2.RECOVERING


FIRST_LEADER_EPOCH: Final = LeaderEpoch(0)
"""New partitions begin with it as long as no topic was deleted."""
NO_LEADER_EPOCH: Final = LeaderEpoch(NONE_ID)
"""Below every leader epoch."""
_RECOVERY_STATES: Final = {int(state): state for state in LeaderRecoveryState}


class ElectionEvidence(NamedTuple):
    """What the controllers remember for the next election that compares logs (rule 37)."""

    last_known_elr: tuple[BrokerId, ...] = ()
    """They would be in the ELR if they had not restarted uncleanly (KIP-966). Empty whenever the ISR is large enough.
    """
    eligible_since_offset: int = 0
    """A member of the ELR whose broker epoch is below this metadata offset has not restarted since it left the ISR."""
    uncommitted_leader_epoch: LeaderEpoch = NO_LEADER_EPOCH
    """It began with a comparison, and the ISR has been too small ever since: no record from it on is committed."""
    is_deposed: bool = False
    """The last leader was deposed, and only a comparison elects the next one."""
    is_unconfirmed: bool = False
    """No replica was presumed complete when the `uncompared_replicas` were passed over, or they have disproved it."""
    complete_leader_epoch: LeaderEpoch = NO_LEADER_EPOCH
    """The leader of this epoch was presumed complete then. If it was, no other replica has further records of it."""


NO_EVIDENCE: Final = ElectionEvidence()


@dataclass(frozen=True, slots=True)
class PartitionImage:
    """One partition. The module docstring lists its invariants."""

    topic_id: TopicId
    partition: int
    replicas: tuple[BrokerId, ...]  # in order of preference; the first is the preferred leader
    isr: tuple[BrokerId, ...]
    leader: BrokerId | None
    leader_epoch: LeaderEpoch
    partition_epoch: PartitionEpoch
    adding_replicas: tuple[BrokerId, ...] = ()
    removing_replicas: tuple[BrokerId, ...] = ()
    target_replicas: tuple[BrokerId, ...] = ()  # empty unless a reassignment is under way (KIP-455)
    eligible_leader_replicas: tuple[BrokerId, ...] = ()
    leader_recovery_state: LeaderRecoveryState = LeaderRecoveryState.RECOVERED
    last_known_leader: BrokerId | None = None  # set only while there is no leader and nobody eligible
    empty_replicas: tuple[BrokerId, ...] = ()  # began with an empty log and were not in the ISR since
    first_leader_epoch: LeaderEpoch = FIRST_LEADER_EPOCH  # that of its creation
    unclean_leader_epoch: LeaderEpoch = NO_LEADER_EPOCH
    """The newest leader epoch that began with an unclean election that somebody asked for, by the command or with
    unclean.leader.election.enable. Committed records of older epochs may be discarded."""
    uncompared_replicas: tuple[BrokerId, ...] = ()
    """They were absent when a leader was elected by comparing logs, and were not in the ISR since. Their records may be
    committed although their high watermarks, which are stored only now and then, do not say so."""
    conflicting_replicas: tuple[BrokerId, ...] = ()
    """They hold committed records that the leader lacks, and no election can fix that without a loss. They do not
    follow until an unclean election has chosen a side."""
    evidence: ElectionEvidence = NO_EVIDENCE
    lossy_leader_epoch: LeaderEpoch = FIRST_LEADER_EPOCH
    """Committed records of the epochs before this one may be lost, by a power failure or an unclean election."""

    @property
    def topic_id_partition(self) -> TopicIdPartition:
        """The identity of this partition in the cluster."""
        return TopicIdPartition(self.topic_id, self.partition)

    @property
    def preferred_leader(self) -> BrokerId:
        """The replica that should lead: the first one."""
        return self.replicas[0]

    @property
    def reassigning(self) -> bool:
        """True while replicas are being added or removed (KIP-455)."""
        return bool(self.adding_replicas or self.removing_replicas)

    @property
    def replication_factor(self) -> int:
        """The number of replicas, without those that a reassignment is still adding."""
        return len(self.replicas) - len(self.adding_replicas)

    @property
    def recovering(self) -> bool:
        """True after an unclean election, until the leader reports that it has recovered."""
        return self.leader_recovery_state is LeaderRecoveryState.RECOVERING

    @property
    def last_holders(self) -> tuple[BrokerId, ...]:
        """The replicas that the next leader's log depends on: the ISR and the ELR, or else the last known ELR."""
        return (*self.isr, *self.eligible_leader_replicas) or self.evidence.last_known_elr

    @property
    def replicas_in_doubt(self) -> tuple[BrokerId, ...]:
        """Replicas that were passed over without a complete one, and have not yet shown whether they have more."""
        uncompared = self.uncompared_replicas if self.evidence.is_unconfirmed else ()
        return tuple(
            replica for replica in uncompared if replica not in (*self.conflicting_replicas, *self.empty_replicas)
        )

    def is_holder(self, replica: BrokerId) -> bool:
        """Returns True if this replica had every committed record when it left the ISR, and has the same disk."""
        return replica in self.eligible_leader_replicas or replica in self.evidence.last_known_elr

    @property
    def last_led_epoch(self) -> LeaderEpoch:
        """While there is no leader: an epoch in which no other replica than `last_known_leader` has led."""
        return LeaderEpoch(self.leader_epoch - 1)

    def must_keep_log(self, replica: BrokerId) -> bool:
        """Returns True if this follower must not truncate any record, not even above its high watermark.

        If the leader asks for that, it stops following and sends a ReplicaConflictCommand. It follows again when the
        leader epoch changes, or when this becomes False, which may happen in the same leader epoch.
        """
        return replica in self.uncompared_replicas or replica in self.conflicting_replicas

    def may_be_last_copy(self, replica: BrokerId) -> bool:
        """Returns False if another replica leads, and is known to have all committed records of this one."""
        is_unsettled = replica in self.uncompared_replicas and self.evidence.is_unconfirmed
        return self.leader in (None, replica) or replica in self.conflicting_replicas or is_unsettled

    @override
    def __str__(self) -> str:
        leader = "none" if self.leader is None else self.leader
        return (
            f"{self.topic_id}-{self.partition} leader={leader} leader_epoch={self.leader_epoch} "
            f"isr={list(self.isr)} replicas={list(self.replicas)} partition_epoch={self.partition_epoch}"
        )

    @classmethod
    def from_record(cls, record: metadata_pb2.PartitionRecord) -> PartitionImage:
        """Decodes a record."""
        elections = record.elections if record.HasField("elections") else None
        return cls(
            topic_id=topic_id_of(record.topic_id),
            partition=record.partition,
            replicas=broker_ids(record.replicas),
            isr=broker_ids(record.isr),
            leader=None if record.leader == NONE_ID else BrokerId(record.leader),
            leader_epoch=LeaderEpoch(record.leader_epoch),
            partition_epoch=PartitionEpoch(record.partition_epoch),
            adding_replicas=broker_ids(record.adding_replicas),
            removing_replicas=broker_ids(record.removing_replicas),
            target_replicas=broker_ids(record.target_replicas),
            eligible_leader_replicas=broker_ids(record.eligible_leader_replicas),
            leader_recovery_state=_RECOVERY_STATES[record.leader_recovery_state],
            last_known_leader=None if record.last_known_leader == NONE_ID else BrokerId(record.last_known_leader),
            empty_replicas=broker_ids(record.empty_replicas),
            first_leader_epoch=LeaderEpoch(record.first_leader_epoch),
            unclean_leader_epoch=NO_LEADER_EPOCH if elections is None else LeaderEpoch(elections.unclean_leader_epoch),
            uncompared_replicas=() if elections is None else broker_ids(elections.uncompared_replicas),
            conflicting_replicas=() if elections is None else broker_ids(elections.conflicting_replicas),
            evidence=NO_EVIDENCE if elections is None else _evidence_of(elections),
            lossy_leader_epoch=FIRST_LEADER_EPOCH if elections is None else LeaderEpoch(elections.lossy_leader_epoch),
        )

    def to_record(self) -> metadata_pb2.MetadataRecord:
        """Returns a record with the whole state of this partition."""
        # The inner message is filled in place, because passing it to the constructor would copy it. When a broker
        # dies, thousands of these are made.
        record = metadata_pb2.MetadataRecord()
        partition = record.partition
        partition.topic_id = self.topic_id.bytes
        partition.partition = self.partition
        partition.replicas.extend(self.replicas)
        partition.isr.extend(self.isr)
        if self.reassigning:
            partition.adding_replicas.extend(self.adding_replicas)
            partition.removing_replicas.extend(self.removing_replicas)
            partition.target_replicas.extend(self.target_replicas)
        if self.eligible_leader_replicas:
            partition.eligible_leader_replicas.extend(self.eligible_leader_replicas)
        partition.leader = NONE_ID if self.leader is None else self.leader
        partition.leader_epoch = self.leader_epoch
        partition.partition_epoch = self.partition_epoch
        if self.recovering:
            partition.leader_recovery_state = metadata_pb2.RECOVERING
        partition.last_known_leader = NONE_ID if self.last_known_leader is None else self.last_known_leader
        if self.empty_replicas:
            partition.empty_replicas.extend(self.empty_replicas)
        if self.first_leader_epoch:
            partition.first_leader_epoch = self.first_leader_epoch
        must_keep = bool(self.uncompared_replicas or self.conflicting_replicas)
        has_lost = self.lossy_leader_epoch != FIRST_LEADER_EPOCH or self.unclean_leader_epoch != NO_LEADER_EPOCH
        if must_keep or has_lost or self.evidence != NO_EVIDENCE:
            self._fill_elections(partition.elections)
        return record

    def _fill_elections(self, elections: metadata_pb2.ElectionState) -> None:
        elections.unclean_leader_epoch = self.unclean_leader_epoch
        elections.lossy_leader_epoch = self.lossy_leader_epoch
        elections.uncompared_replicas.extend(self.uncompared_replicas)
        elections.conflicting_replicas.extend(self.conflicting_replicas)
        elections.last_known_elr.extend(self.evidence.last_known_elr)
        elections.eligible_since_offset = self.evidence.eligible_since_offset
        elections.uncommitted_leader_epoch = self.evidence.uncommitted_leader_epoch
        elections.deposed = self.evidence.is_deposed
        elections.unconfirmed = self.evidence.is_unconfirmed
        if self.evidence.complete_leader_epoch != NO_LEADER_EPOCH:
            elections.complete_leader_epoch = self.evidence.complete_leader_epoch

    def check(self) -> None:
        """Checks the invariants in the module docstring.

        :raises InvariantError: it breaks one.
        """
        replicas = set(self.replicas)
        isr = set(self.isr)
        problem = None
        if not replicas or len(replicas) != len(self.replicas):
            problem = "replicas repeat or are none"
        elif not isr <= replicas or len(isr) != len(self.isr):
            problem = "ISR has members that are no replicas, or one of them twice"
        elif self.leader is not None and self.leader not in isr:
            problem = "leader is not in the ISR"
        elif not replicas.issuperset(self.eligible_leader_replicas) or not isr.isdisjoint(
            self.eligible_leader_replicas
        ):
            problem = "ELR has members that are no replicas, or are in the ISR"
        elif not replicas.issuperset(self.adding_replicas) or not replicas.issuperset(self.removing_replicas):
            problem = "adding or removing replicas are no replicas"
        elif self.leader_epoch < 0 or self.partition_epoch < 0:
            problem = "epoch below 0"
        elif not 0 <= self.first_leader_epoch <= self.leader_epoch:
            problem = "leader epoch below the first one"
        elif self.recovering and len(self.isr) > 1:
            problem = "recovering with more than one in the ISR"
        if problem is not None:
            raise InvariantError(f"{problem}: {self}")

    def check_follows(self, previous: PartitionImage) -> None:
        """Checks the change from `previous` to this state against rules 1 and 9.

        :raises InvariantError: an epoch fell or stood still where it must grow.
        """
        if self.partition_epoch != previous.partition_epoch + 1:
            raise InvariantError(f"partition epoch did not grow by 1 from {previous.partition_epoch}: {self}")
        if self.leader_epoch < previous.leader_epoch + (self.leader != previous.leader):
            raise InvariantError(f"leader epoch did not grow with the leader from {previous}: {self}")


def _evidence_of(message: metadata_pb2.ElectionState) -> ElectionEvidence:
    return ElectionEvidence(
        broker_ids(message.last_known_elr),
        message.eligible_since_offset,
        LeaderEpoch(message.uncommitted_leader_epoch),
        message.deposed,
        message.unconfirmed,
        LeaderEpoch(message.complete_leader_epoch) if message.HasField("complete_leader_epoch") else NO_LEADER_EPOCH,
    )


def broker_ids(numbers: Sequence[int]) -> tuple[BrokerId, ...]:
    """Returns numbers from a message as broker ids, without converting them."""
    return cast("tuple[BrokerId, ...]", tuple(numbers[:])) if numbers else ()
