"""Elects leaders, and computes the next state of a partition, like Kafka's PartitionChangeBuilder.

A leader stays as long as it is fit, which means active (registered, unfenced and not shutting down) and in the ISR.
Otherwise the first fit replica in the assignment takes over. If the ISR is empty, the eligible leader replicas are used
instead (ELR, KIP-966). If none of them is active either, the partition has no leader, unless an unclean election was
requested. A leader that is shutting down and cannot be replaced leads until it has stopped. A broker in maintenance
leads only the partitions that no other replica can lead.

The ELR holds the replicas that left the ISR while it was smaller than min.insync.replicas, or that made it too small by
leaving. The high watermark does not advance in that state (rule 6), so they hold every committed record and may lead.
The ELR is empty whenever the ISR is large enough.

A member of the ELR that has restarted may have lost records without knowing it, so it is not elected right away. The
partition stays without a leader until the active controller has compared the logs (rule 37, controller/elections/), and
`elect_by_logs` applies the result. The same goes for unclean elections that a topic's settings allow.

Start with `PartitionChange.build`. "Terms of elections" in docs/contributing/architecture.md explains the words.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Final, Protocol

from ...cluster.image import LeaderRecoveryState, MetadataImage, PartitionImage, TopicImage
from ...cluster.partition import NO_EVIDENCE, NO_LEADER_EPOCH, ElectionEvidence, broker_ids
from ...cluster.topic_config import TopicConfig
from ...proto import command_pb2
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicId
from ...proto.metadata_pb2 import MetadataRecord
from ...proto.restores import id_floor, last_restore_ms
from .limits import ENTRIES_PER_COMMAND_MAX, RECORDS_PER_COMMAND_MAX
from .result import ControllerResult, ItemError, refused

_ID_LENGTH: Final = 16


class Election(Enum):
    """How a leader is chosen."""

    ONLINE = "online"  # keep the leader if it is fit, otherwise choose another fit replica
    PREFERRED = "preferred"  # the first replica if it is fit, otherwise like ONLINE
    UNCLEAN = "unclean"  # like ONLINE, or any active replica if none is fit; that may lose committed records


@dataclass(frozen=True, slots=True)
class LiveBrokers:
    """The available brokers. Use it for membership tests only: nothing may depend on the order of these sets."""

    active: frozenset[BrokerId]  # may lead and be in an ISR
    leaving: frozenset[BrokerId]  # in controlled shutdown: may go on leading if there is no other replica
    in_maintenance: frozenset[BrokerId] = frozenset()  # lead only if there is no other replica
    workers: Mapping[BrokerId, BrokerId] = field(default_factory=dict)  # maps each worker to the broker that started it
    broker_epochs: Mapping[BrokerId, BrokerEpoch] = field(default_factory=dict)  # of all registered brokers
    metadata_end_offset: int = 0
    shut_down: frozenset[BrokerId] = frozenset()  # in controlled shutdown, including those that are already fenced

    @classmethod
    def of(cls, image: MetadataImage) -> LiveBrokers:
        """Returns the available brokers of a metadata image."""
        brokers = image.brokers.values()
        return cls(
            active=frozenset(broker.broker_id for broker in brokers if broker.active),
            leaving=frozenset(
                broker.broker_id for broker in brokers if broker.in_controlled_shutdown and not broker.fenced
            ),
            in_maintenance=frozenset(broker.broker_id for broker in brokers if broker.in_maintenance),
            workers=image.workers,
            broker_epochs={broker.broker_id: broker.broker_epoch for broker in brokers},
            metadata_end_offset=image.end_offset,
            shut_down=frozenset(broker.broker_id for broker in brokers if broker.in_controlled_shutdown),
        )

    def has_restarted(self, replica: BrokerId, partition: PartitionImage) -> bool:
        """Returns True if this broker may have registered since the partition's ISR became too small."""
        return self.broker_epochs.get(replica, -1) >= partition.evidence.eligible_since_offset

    def must_be_compared(self, replica: BrokerId, partition: PartitionImage) -> bool:
        """Returns True if this member of the ELR may lead only once its log was compared with the others."""
        if replica not in self.broker_epochs or len(partition.replicas) == 1:
            return False
        if partition.evidence.is_deposed:
            return True
        if replica in partition.isr:
            return False
        return replica in partition.uncompared_replicas or self.has_restarted(replica, partition)

    def can_depose(self, partition: PartitionImage) -> bool:
        """Returns True if the partition has an active leader, and a comparison of the logs could find the next one."""
        holders = (*partition.isr, *partition.eligible_leader_replicas)
        return partition.leader in self.active and all(replica in self.broker_epochs for replica in holders)

    def node_count(self, replicas: Sequence[BrokerId]) -> int:
        """Returns the number of nodes that hold these replicas.

        Workers of one broker count once. Two of them hold a partition while it moves between them (rule 30).
        """
        return len({self.workers.get(replica, replica) for replica in replicas}) if self.workers else len(replicas)

    def with_active(self, broker_id: BrokerId) -> LiveBrokers:
        """Returns the state after the broker is unfenced."""
        return replace(self, active=self.active | {broker_id}, leaving=self.leaving - {broker_id})

    def without(self, broker_ids: AbstractSet[BrokerId]) -> LiveBrokers:
        """Returns the state after these brokers are fenced or unregistered."""
        return replace(self, active=self.active - broker_ids, leaving=self.leaving - broker_ids)


class TopicRules:
    """Looks up the topic settings that elections depend on, and caches them for the partitions of a topic."""

    def __init__(self, image: MetadataImage) -> None:
        self._image = image
        self._without_overrides: TopicConfig | None = None
        self._cached: tuple[str, TopicConfig] | None = None

    def of(self, topic_name: str) -> TopicConfig:
        """Returns the settings of a topic."""
        if not self._image.topic_overrides(topic_name):
            if self._without_overrides is None:
                self._without_overrides = self._image.deciding_config(topic_name)
            return self._without_overrides
        if self._cached is None or self._cached[0] != topic_name:
            self._cached = (topic_name, self._image.deciding_config(topic_name))
        return self._cached[1]


@dataclass(slots=True)
class PartitionChange:
    """A requested change to one partition, which `build` computes. A field that is None keeps its current value."""

    partition: PartitionImage
    live: LiveBrokers  # the brokers as they will be after the change
    config: TopicConfig
    election: Election = Election.ONLINE
    isr: tuple[BrokerId, ...] | None = None
    eligible_leader_replicas: tuple[BrokerId, ...] | None = None
    replicas: tuple[BrokerId, ...] | None = None
    adding_replicas: tuple[BrokerId, ...] | None = None
    removing_replicas: tuple[BrokerId, ...] | None = None
    target_replicas: tuple[BrokerId, ...] | None = None
    leader_recovery_state: LeaderRecoveryState | None = None
    lost: AbstractSet[BrokerId] = frozenset()  # replicas with untrusted data, which leave ISR and ELR
    wiped: AbstractSet[BrokerId] = frozenset()  # the lost replicas whose disk was replaced, or that were unregistered
    emptied: AbstractSet[BrokerId] = frozenset()  # replicas that now begin with an empty log
    is_lossy: bool = False  # the only replica may have lost records
    new_leader_epoch: bool = False  # raise the leader epoch even if the leader stays
    uncompared_replicas: tuple[BrokerId, ...] | None = None
    conflicting_replicas: tuple[BrokerId, ...] | None = None
    disproves_completeness: bool = False  # an uncompared replica has records that a supposedly complete one lacks
    deposes: bool = False  # remove the leader, and elect none until the logs are compared; needs an empty `isr`
    comparison: command_pb2.LogElection | None = None  # the comparison of logs that has chosen `isr`
    imposed_leader: BrokerId | None = None  # the winner of a requested unclean election
    has_intact_target: bool = False  # a target of the reassignment has reported that its log is intact

    def build(self) -> PartitionImage | None:
        """Returns the partition after the change, with its new epochs; None if nothing changes."""
        old = self.partition
        target = _Target(
            replicas=old.replicas if self.replicas is None else self.replicas,
            isr=old.isr if self.isr is None else self.isr,
            leader=old.leader,
            adding_replicas=old.adding_replicas if self.adding_replicas is None else self.adding_replicas,
            removing_replicas=old.removing_replicas if self.removing_replicas is None else self.removing_replicas,
            target_replicas=old.target_replicas if self.target_replicas is None else self.target_replicas,
            leader_recovery_state=(
                old.leader_recovery_state if self.leader_recovery_state is None else self.leader_recovery_state
            ),
        )
        if self.lost:
            target.isr = tuple(member for member in target.isr if member not in self.lost)
        if self.live.shut_down:
            target.isr = self._without_stopping_brokers(target.isr)
        # Until a target is known to be intact, the old replicas may have the only undamaged copy (rule 39).
        target.complete_reassignment(may_remove=self.has_intact_target)
        self._set_elr(target)
        self._elect(target)
        target.complete_reassignment(may_remove=self.has_intact_target)
        last_known_leader = self._next_last_known_leader(target)
        empty_replicas = tuple(
            replica for replica in target.replicas if self._is_empty(replica) and replica not in target.isr
        )
        if not target.is_unclean:
            self._set_evidence(target)
        is_same = last_known_leader == old.last_known_leader and empty_replicas == old.empty_replicas
        is_unconfirmed = self.comparison is not None and not self.comparison.has_complete_replica
        is_lossy = self.is_lossy or target.is_unclean or is_unconfirmed
        if is_same and target.equals(old) and not is_lossy:
            return None
        # The new epoch stops a removed replica from fetching, and the leader from counting it.
        removed = not set(old.replicas) <= set(target.replicas)
        bump = target.leader != old.leader or removed or self.new_leader_epoch or target.is_unclean
        leader_epoch = LeaderEpoch(old.leader_epoch + bump)
        # A restore raises the leader epochs (rule 51), but this partition may have had no leader at that time.
        if old.leader is None and target.leader is not None:
            floor = id_floor(last_restore_ms(self.config.klamm_restores))
            leader_epoch = LeaderEpoch(max(leader_epoch, floor + 1))
        return PartitionImage(
            topic_id=old.topic_id,
            partition=old.partition,
            replicas=target.replicas,
            isr=target.isr,
            leader=target.leader,
            leader_epoch=leader_epoch,
            partition_epoch=PartitionEpoch(old.partition_epoch + 1),
            adding_replicas=target.adding_replicas,
            removing_replicas=target.removing_replicas,
            target_replicas=target.target_replicas,
            eligible_leader_replicas=target.eligible_leader_replicas,
            leader_recovery_state=target.leader_recovery_state,
            last_known_leader=last_known_leader,
            empty_replicas=empty_replicas,
            first_leader_epoch=old.first_leader_epoch,
            unclean_leader_epoch=leader_epoch if target.is_unclean else old.unclean_leader_epoch,
            uncompared_replicas=target.uncompared_replicas,
            conflicting_replicas=target.conflicting_replicas,
            evidence=target.evidence,
            lossy_leader_epoch=leader_epoch if is_lossy else old.lossy_leader_epoch,
        )

    def _without_stopping_brokers(self, isr: tuple[BrokerId, ...]) -> tuple[BrokerId, ...]:
        """Removes the brokers in controlled shutdown from an ISR, except a leader that no other member can replace.

        Their shutdown has not reached this partition yet. Doing its work with any other change means that no election
        has to consider such members (rule 7).
        """
        staying = tuple(member for member in isr if member not in self.live.shut_down)
        return staying or tuple(member for member in isr if member == self.partition.leader)

    def _set_evidence(self, target: _Target) -> None:
        """Records what the next comparison of logs needs to know. After an unclean election, none of it is kept."""
        old = self.partition
        was = self.partition.evidence
        uncompared = old.uncompared_replicas if self.uncompared_replicas is None else self.uncompared_replicas
        conflicting = old.conflicting_replicas if self.conflicting_replicas is None else self.conflicting_replicas
        if uncompared or conflicting:
            outside = [
                replica for replica in target.replicas if replica not in target.isr and replica not in self.wiped
            ]
            target.uncompared_replicas = tuple(replica for replica in outside if replica in uncompared)
            target.conflicting_replicas = tuple(replica for replica in outside if replica in conflicting)
        is_unconfirmed = bool(target.uncompared_replicas) and (
            was.is_unconfirmed
            or self.disproves_completeness
            or (self.comparison is not None and not self.comparison.has_complete_replica)
        )
        complete = self._complete_leader_epoch() if target.uncompared_replicas else NO_LEADER_EPOCH
        if self.live.node_count(target.isr) >= self._min_insync_replicas(target):
            target.evidence = ElectionEvidence(is_unconfirmed=is_unconfirmed, complete_leader_epoch=complete)
            return
        # The caller clears the ELR if a lower min.insync.replicas lets the leader commit again. The evidence about its
        # members is then outdated too.
        is_cleared = self.eligible_leader_replicas is not None and self.comparison is None
        holders = old.isr if is_cleared else (*old.isr, *old.eligible_leader_replicas, *was.last_known_elr)
        others = (*target.isr, *target.eligible_leader_replicas, *target.conflicting_replicas, *self.wiped)
        last_known_elr = tuple(replica for replica in target.replicas if replica in holders and replica not in others)
        since = was.eligible_since_offset
        if not target.eligible_leader_replicas and not last_known_elr:
            since = 0
        elif self.comparison is not None or not (old.eligible_leader_replicas or was.last_known_elr):
            since = self.live.metadata_end_offset
        uncommitted = NO_LEADER_EPOCH if is_cleared else was.uncommitted_leader_epoch
        if self.comparison is not None and uncommitted == NO_LEADER_EPOCH:
            uncommitted = LeaderEpoch(old.leader_epoch + 1)
        is_deposed = target.leader is None and (self.deposes or was.is_deposed)
        target.evidence = ElectionEvidence(last_known_elr, since, uncommitted, is_deposed, is_unconfirmed, complete)

    def _complete_leader_epoch(self) -> LeaderEpoch:
        old = self.partition
        if self.comparison is None:
            return old.evidence.complete_leader_epoch
        if self.comparison.last_leader_lost_power:
            return NO_LEADER_EPOCH
        last = old.last_known_leader
        return (
            old.last_led_epoch
            if last in self.comparison.isr and last in old.eligible_leader_replicas
            else NO_LEADER_EPOCH
        )

    def _set_elr(self, target: _Target) -> None:
        if self.live.node_count(target.isr) >= self._min_insync_replicas(target):
            return
        elr = self.partition.eligible_leader_replicas
        if self.eligible_leader_replicas is not None:
            elr = self.eligible_leader_replicas
        candidates = (*elr, *self.partition.isr)
        target.eligible_leader_replicas = tuple(
            replica
            for replica in target.replicas
            if replica in candidates and replica not in target.isr and replica not in self.lost
        )

    def _min_insync_replicas(self, target: _Target) -> int:
        return self.config.effective_min_insync_replicas(len(target.replicas) - len(target.adding_replicas))

    def _elect(self, target: _Target) -> None:
        if self.imposed_leader is not None:
            target.impose(self.imposed_leader)
            return
        target.leader = None if self.deposes else self._clean_leader(target)
        if target.leader is None:
            if self.election is Election.UNCLEAN:
                self._elect_unclean(target)
        elif not target.isr:  # the leader comes from the ELR
            target.isr = (target.leader,)
            if self._min_insync_replicas(target) <= 1:
                target.eligible_leader_replicas = ()
            else:
                target.eligible_leader_replicas = tuple(
                    replica for replica in target.eligible_leader_replicas if replica != target.leader
                )

    def _clean_leader(self, target: _Target) -> BrokerId | None:
        leader = None
        if self.live.in_maintenance:
            leader = self._fit_leader(target, self.live.active - self.live.in_maintenance)
        if leader is None:
            leader = self._fit_leader(target, self.live.active)
        current = self.partition.leader
        if leader is None and current in target.isr and current in self.live.leaving:
            return current
        return leader

    def _fit_leader(self, target: _Target, active: AbstractSet[BrokerId]) -> BrokerId | None:
        eligible = target.isr or [
            replica for replica in target.eligible_leader_replicas if not self._must_be_compared(replica, target)
        ]
        current = self.partition.leader if self.comparison is None else BrokerId(self.comparison.isr[0])
        if current is not None and current in eligible and current in active:
            preferred = target.replicas[0]
            if self.election is Election.PREFERRED and preferred in eligible and preferred in active:
                return preferred
            return current
        for replica in target.replicas:
            if replica in eligible and replica in active:
                return replica
        return None

    def _must_be_compared(self, replica: BrokerId, target: _Target) -> bool:
        is_alone = len(target.replicas) == 1  # possible after a cancelled reassignment
        return not is_alone and self.live.must_be_compared(replica, self.partition)

    def _elect_unclean(self, target: _Target) -> None:
        """Elects a partition's only replica. If there are several, the active controller must compare their logs."""
        if len(target.replicas) == 1 and target.replicas[0] in self.live.active:
            target.impose(target.replicas[0])

    def likely_best(self, replicas: Sequence[BrokerId]) -> BrokerId:
        """Guesses which of these replicas has the most records, for an election in which no log is known.

        The guess matters because all replicas truncate the records that the new leader lacks. The last leader is the
        best choice, followed by the others in the given order. Replicas that began with an empty log come last, because
        they may have copied very little.
        """
        last = self.partition.leader if self.partition.leader is not None else self.partition.last_known_leader
        return min(replicas, key=lambda replica: (self._is_empty(replica), replica != last))

    def _is_empty(self, replica: BrokerId) -> bool:
        return replica in self.emptied or replica in self.partition.empty_replicas

    def _next_last_known_leader(self, target: _Target) -> BrokerId | None:
        if target.leader is not None:
            return None
        old = self.partition
        last = old.leader if old.leader is not None else old.last_known_leader
        return last if last in target.replicas and last not in self.wiped else None


@dataclass(slots=True)
class _Target:
    """The new state of a partition, while it is being decided."""

    replicas: tuple[BrokerId, ...]
    isr: tuple[BrokerId, ...]
    leader: BrokerId | None
    adding_replicas: tuple[BrokerId, ...]
    removing_replicas: tuple[BrokerId, ...]
    target_replicas: tuple[BrokerId, ...]
    leader_recovery_state: LeaderRecoveryState
    eligible_leader_replicas: tuple[BrokerId, ...] = ()
    is_unclean: bool = False  # the leader comes from an unclean election
    uncompared_replicas: tuple[BrokerId, ...] = ()
    conflicting_replicas: tuple[BrokerId, ...] = ()
    evidence: ElectionEvidence = NO_EVIDENCE

    def impose(self, leader: BrokerId) -> None:
        """Elects a leader uncleanly: records that its log lacks are lost."""
        self.leader = leader
        self.is_unclean = True
        self.eligible_leader_replicas = ()
        if leader not in self.isr:
            self.isr = (leader,)  # alone, because no other replica is known to agree with it
            self.leader_recovery_state = LeaderRecoveryState.RECOVERING

    def complete_reassignment(self, *, may_remove: bool) -> None:
        """Completes the reassignment if every target replica is in the ISR (KIP-455)."""
        if not self.adding_replicas and not self.removing_replicas:
            self.target_replicas = ()
            return
        if self.removing_replicas and not may_remove:
            return
        isr = tuple(member for member in self.isr if member not in self.removing_replicas)
        if isr and set(self.target_replicas) <= set(isr):
            self.replicas = self.target_replicas
            self.isr = isr
            self.adding_replicas = self.removing_replicas = self.target_replicas = ()
            self.eligible_leader_replicas = ()  # all remaining replicas are in the ISR

    def equals(self, partition: PartitionImage) -> bool:
        """Returns True if the partition already has this state."""
        return (
            self.isr == partition.isr
            and self.leader == partition.leader
            and self.replicas == partition.replicas
            and self.eligible_leader_replicas == partition.eligible_leader_replicas
            and self.adding_replicas == partition.adding_replicas
            and self.removing_replicas == partition.removing_replicas
            and self.target_replicas == partition.target_replicas
            and self.leader_recovery_state is partition.leader_recovery_state
            and self.uncompared_replicas == partition.uncompared_replicas
            and self.conflicting_replicas == partition.conflicting_replicas
            and self.evidence == partition.evidence
        )


class _Named(Protocol):
    @property
    def topic_id(self) -> bytes: ...

    @property
    def partition(self) -> int: ...


def named_partitions[Entry: _Named](
    image: MetadataImage, entries: Iterable[Entry]
) -> Iterator[tuple[TopicImage, PartitionImage, Entry]]:
    """Yields each existing partition that the entries of a command name, with its first entry."""
    topics: dict[bytes, TopicImage | None] = {}
    seen: set[tuple[bytes, int]] = set()
    for entry in entries:
        topic_id, number = key = entry.topic_id, entry.partition
        if topic_id not in topics:
            topics[topic_id] = image.topic_by_id(TopicId(bytes=topic_id)) if len(topic_id) == _ID_LENGTH else None
        topic = topics[topic_id]
        if topic is not None and 0 <= number < len(topic.partitions) and key not in seen:
            seen.add(key)
            yield topic, topic.partitions[number], entry


def unchanged_brokers(command: command_pb2.ElectByLogsCommand, live: LiveBrokers) -> frozenset[BrokerId]:
    """Returns the brokers that are active, and have not registered again since their logs were compared."""
    return live.active.intersection(
        broker.broker_id
        for broker in command.brokers
        if live.broker_epochs.get(BrokerId(broker.broker_id)) == broker.broker_epoch
    )


def elect_by_logs(
    change: PartitionChange, result: command_pb2.LogElection, heard: AbstractSet[BrokerId]
) -> PartitionImage | None:
    """Applies the result of a comparison to an empty `change`, and returns the partition after it.

    `heard` holds the brokers whose compared logs are still valid. Returns None if the result is outdated.
    """
    partition = change.partition
    isr = broker_ids(result.isr)
    if partition.leader is not None or partition.partition_epoch != result.partition_epoch:
        return None
    if not isr or not all(member in heard and member in partition.replicas for member in isr):
        return None
    uncompared = broker_ids(result.uncompared_replicas)
    if result.unclean:
        has_come = any(
            replica in change.live.active for replica in partition.eligible_leader_replicas if replica in uncompared
        )
        if has_come:
            return None
        change.imposed_leader = isr[0]
        return change.build()
    change.uncompared_replicas = uncompared
    change.conflicting_replicas = broker_ids(result.conflicting_replicas)
    change.isr = tuple(replica for replica in partition.replicas if replica in isr)
    change.comparison = result
    # A log that was compared, and differs, may lack committed records.
    change.eligible_leader_replicas = tuple(
        replica for replica in partition.eligible_leader_replicas if replica in uncompared
    )
    if len(isr) > 1:
        change.leader_recovery_state = LeaderRecoveryState.RECOVERED
    return change.build()


def decide_elect_leaders(image: MetadataImage, command: command_pb2.ElectLeadersCommand) -> ControllerResult:
    """Holds the preferred or unclean elections that a user or the leader balancer has requested (KIP-460)."""
    if command.election_type not in (command_pb2.ELECTION_PREFERRED, command_pb2.ELECTION_UNCLEAN):
        return refused(ErrorCode.INVALID_REQUEST, f"unknown election type {command.election_type}")
    if command.all_partitions and command.partitions:
        return refused(ErrorCode.INVALID_REQUEST, "name partitions or ask for all of them, not both")
    if len(command.partitions) > ENTRIES_PER_COMMAND_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} partitions in one request")
    unclean = command.election_type == command_pb2.ELECTION_UNCLEAN
    if command.HasField("leader") and (command.all_partitions or not unclean):
        return refused(
            ErrorCode.INVALID_REQUEST, "a leader can be named only in an unclean election of named partitions"
        )
    elector = _Elector(image, command)
    outcomes: list[command_pb2.PartitionOutcome] = []
    if command.all_partitions:
        for topic, partition in image.partitions():
            error = elector.elect(topic, partition)
            if error is None or error.error_code is not ErrorCode.ELECTION_NOT_NEEDED:
                outcomes.append(_outcome(topic.name, partition.partition, error))
    else:
        for topic_name, number in _distinct(command):
            named = image.topics.get(topic_name)
            if named is None or not 0 <= number < len(named.partitions):
                error = ItemError.of(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            else:
                error = elector.elect(named, named.partitions[number])
            outcomes.append(_outcome(topic_name, number, error))
    if len(elector.records) > RECORDS_PER_COMMAND_MAX:
        return refused(
            ErrorCode.POLICY_VIOLATION, f"more than {RECORDS_PER_COMMAND_MAX} elections at once: name fewer partitions"
        )
    response = command_pb2.CommandResponse(elect_leaders=command_pb2.ElectLeadersResult(partitions=outcomes))
    return ControllerResult(tuple(elector.records), response)


def _distinct(command: command_pb2.ElectLeadersCommand) -> list[tuple[str, int]]:
    return list(dict.fromkeys((entry.topic, entry.partition) for entry in command.partitions))


def _outcome(topic_name: str, partition: int, error: ItemError | None) -> command_pb2.PartitionOutcome:
    return command_pb2.PartitionOutcome(
        topic=topic_name,
        partition=partition,
        error_code=0 if error is None else error.error_code,
        error_message="" if error is None else error.message,
    )


class _Elector:
    """Holds the elections of one command, and collects their records. Call `elect` only once for each partition."""

    def __init__(self, image: MetadataImage, command: command_pb2.ElectLeadersCommand) -> None:
        self._live = LiveBrokers.of(image)
        self._rules = TopicRules(image)
        self._is_unclean = command.election_type == command_pb2.ELECTION_UNCLEAN
        self._leader = BrokerId(command.leader) if command.HasField("leader") else None
        self._best_logs = {
            (election.topic_id, election.partition): election for election in command.best_logs.partitions
        }
        self._heard = unchanged_brokers(command.best_logs, self._live)
        self.records: list[MetadataRecord] = []

    def elect(self, topic: TopicImage, partition: PartitionImage) -> ItemError | None:
        """Elects a leader and adds the change to `records`, or returns the reason why no leader was elected."""
        change = PartitionChange(partition, self._live, self._rules.of(topic.name))
        if self._leader is not None:
            changed = self._impose(change, self._leader)
        else:
            changed = self._elect_unclean(change) if self._is_unclean else self._elect_preferred(change)
        if isinstance(changed, ItemError):
            return changed
        self.records.append(changed.to_record())
        return None

    def _elect_preferred(self, change: PartitionChange) -> PartitionImage | ItemError:
        partition = change.partition
        if partition.leader == partition.preferred_leader:
            return ItemError.of(ErrorCode.ELECTION_NOT_NEEDED)
        change.election = Election.PREFERRED
        changed = change.build()
        if changed is None or changed.leader == partition.leader:
            return ItemError.of(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)
        return changed

    def _elect_unclean(self, change: PartitionChange) -> PartitionImage | ItemError:
        partition = change.partition
        if partition.leader is not None:
            return ItemError.of(ErrorCode.ELECTION_NOT_NEEDED)
        best = self._best_logs.get((partition.topic_id.bytes, partition.partition))
        changed = None if best is None else elect_by_logs(change, best, self._heard)
        return changed or self._elect_unseen(change) or ItemError.of(ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE)

    def _elect_unseen(self, change: PartitionChange) -> PartitionImage | None:
        """Elects a leader whose log was not compared.

        If the logs are unknown, a member of the ELR is the best choice, because it should hold every committed record.
        """
        partition = change.partition
        active = [replica for replica in partition.replicas if replica in self._live.active]
        leader = next((replica for replica in active if replica in partition.eligible_leader_replicas), None)
        if leader is not None:
            guess = command_pb2.LogElection(
                partition_epoch=partition.partition_epoch,
                isr=(leader,),
                uncompared_replicas=[replica for replica in partition.replicas if replica != leader],
                conflicting_replicas=partition.conflicting_replicas,
                has_complete_replica=True,
            )
            return elect_by_logs(change, guess, self._live.active)
        if not active:
            return None
        change.imposed_leader = change.likely_best(active)
        return change.build()

    def _impose(self, change: PartitionChange, leader: BrokerId) -> PartitionImage | ItemError:
        partition = change.partition
        if leader not in partition.replicas:
            return ItemError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, f"broker {leader} has no replica of this partition")
        if leader not in self._live.active:
            return ItemError(
                ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, f"broker {leader} is not running; start it first"
            )
        change.imposed_leader = leader
        return change.build() or ItemError.of(ErrorCode.ELECTION_NOT_NEEDED)
