"""Decides which topics and replicas a recovered cluster has, from the old metadata and the brokers' logs. Pure.

Nothing is deleted here. A log that is left out is set aside by its broker (rule 24).
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from ...cluster.image import LeaderRecoveryState, PartitionImage, TopicImage
from ...cluster.partition import ElectionEvidence
from ...cluster.topic_names import topic_name_error
from ...proto.identifiers import BrokerId, LeaderEpoch, PartitionEpoch, TopicId
from ...proto.recovery_pb2 import BrokerSurvey, LogSurvey
from .base import Base

PARTITIONS_MAX: Final = 1_000_000
"""A folder with a higher number in its name is no log of this cluster."""


class _Log(NamedTuple):
    broker_id: BrokerId
    survey: LogSurvey
    is_explained: bool  # see `Base.explains`


@dataclass(slots=True)
class RecoveredTopics:
    """The topics, with their replicas and without leaders. Epochs are not raised yet."""

    topics: list[TopicImage] = field(default_factory=list)
    adopted: list[str] = field(default_factory=list)  # topics that only the logs know
    grown: list[str] = field(default_factory=list)  # partitions that only the logs know, of other topics
    moved: list[str] = field(default_factory=list)  # partitions whose replicas are not where the metadata say
    not_found: list[str] = field(default_factory=list)  # partitions without any log in the folders that were read
    waiting: list[str] = field(default_factory=list)  # partitions whose best logs are on brokers that were not read
    left_out: list[str] = field(default_factory=list)  # logs


def recover_topics(base: Base, brokers: Sequence[BrokerSurvey]) -> RecoveredTopics:
    """Returns all topics of the metadata, and those that were created later."""
    logs: dict[str, list[_Log]] = defaultdict(list)
    for broker in brokers:
        is_explained = base.explains(broker)
        for survey in broker.logs:
            if topic_name_error(survey.topic) is None and survey.partition < PARTITIONS_MAX:
                logs[survey.topic].append(_Log(BrokerId(broker.broker_id), survey, is_explained))
    result = RecoveredTopics()
    taken = dict(base.image.topic_names)
    for name in (*base.image.topics, *sorted(logs.keys() - base.image.topics.keys())):
        known = base.image.topics.get(name)
        topic_id = _choose_id(known, [log for log in logs[name] if taken.get(_id_of(log), name) == name])
        partitions: tuple[PartitionImage, ...] = ()
        if topic_id is not None:
            taken[topic_id] = name
            if known is None or known.topic_id != topic_id:
                result.adopted.append(name)
                known = TopicImage(name, topic_id, ())
            own = [log for log in logs[name] if _id_of(log) == topic_id]
            partitions = _partitions(known, own, base, brokers, result)
            result.topics.append(replace(known, partitions=partitions))
        for log in logs[name]:
            number = log.survey.partition
            if _id_of(log) != topic_id or number >= len(partitions) or log.broker_id not in partitions[number].replicas:
                result.left_out.append(f"{name}-{number} on broker {log.broker_id}")
    return result


def _id_of(log: _Log) -> TopicId:
    return TopicId(bytes=log.survey.topic_id)


def _choose_id(known: TopicImage | None, logs: Sequence[_Log]) -> TopicId | None:
    """Chooses the id of a topic.

    Several ids for a name mean that the topic was created again, or that a file is damaged.

    A topic that was created again begins above all leader epochs of the deleted one. Otherwise most logs are right.
    """
    epochs: dict[TopicId, list[int]] = (
        {} if known is None else {known.topic_id: [known.partitions[0].first_leader_epoch]}
    )
    epochs |= {_id_of(log): [] for log in logs if not log.is_explained and _id_of(log) not in epochs}
    counts = dict.fromkeys(epochs, 0)
    for log in logs:
        if _id_of(log) in epochs:
            counts[_id_of(log)] += 1
            epochs[_id_of(log)] += [
                epoch for epoch in (log.survey.first_leader_epoch, log.survey.last_leader_epoch) if epoch >= 0
            ]
    newest_start = max((min(topic_epochs) for topic_epochs in epochs.values() if topic_epochs), default=0)
    current = [
        topic_id for topic_id, topic_epochs in epochs.items() if not topic_epochs or max(topic_epochs) >= newest_start
    ]
    return max(current, key=counts.__getitem__, default=None)


def _partitions(
    topic: TopicImage, logs: Sequence[_Log], base: Base, brokers: Sequence[BrokerSurvey], result: RecoveredTopics
) -> tuple[PartitionImage, ...]:
    by_number: dict[int, list[_Log]] = defaultdict(list)
    for log in logs:
        by_number[log.survey.partition].append(log)
    count = max([len(topic.partitions), *(log.survey.partition + 1 for log in logs if not log.is_explained)])
    if not topic.partitions and len(by_number) < count:  # some are on brokers that are missing: so may the last ones be
        internal = (
            internal_topic
            for broker in brokers
            for internal_topic in broker.internal_topics
            if internal_topic.name == topic.name
        )
        count = max([count, *(internal_topic.partition_count for internal_topic in internal)])
    ahead = {BrokerId(broker.broker_id) for broker in brokers if not base.explains(broker)}
    with_all_disks = {broker.broker_id for broker in brokers if not broker.lacks_log_dir}
    partitions = []
    for number in range(count):
        name = f"{topic.name}-{number}"
        partition_logs = by_number.get(number, [])
        holders = sorted(log.broker_id for log in partition_logs)
        surveyed = with_all_disks.union(holders)  # the log of any other broker may be on a disk that was not read
        if not partition_logs:
            result.not_found.append(name)
        if number < len(topic.partitions):
            partition = topic.partitions[number]
            if added := [replica for replica in holders if replica in ahead and replica not in partition.replicas]:
                result.moved.append(name)
                kept = [
                    replica
                    for replica in partition.replicas
                    if replica in holders or replica not in ahead & with_all_disks
                ]
                partition = replace(
                    partition, replicas=(*kept, *added), adding_replicas=(), removing_replicas=(), target_replicas=()
                )
        else:
            if topic.partitions:
                result.grown.append(name)
            replicas = holders or _guess_replicas(by_number, base, brokers)
            turn = number % len(replicas)  # so that the preferred leaders are spread
            rotated = (*replicas[turn:], *replicas[:turn])
            partition = PartitionImage(topic.topic_id, number, rotated, (), None, LeaderEpoch(0), PartitionEpoch(0))
        partitions.append(_for_comparison(partition, holders, surveyed, is_current=not ahead))
        if surveyed.isdisjoint(partitions[-1].last_holders):
            result.waiting.append(name)
    return tuple(partitions)


def _for_comparison(
    partition: PartitionImage, with_log: Sequence[BrokerId], surveyed: AbstractSet[int], *, is_current: bool
) -> PartitionImage:
    """Leaves the choice of the leader to a comparison of the logs (rule 37), because an old ISR proves nothing.

    It waits for every log that was found, and for no broker that the operator has left out as lost. But if only such
    brokers are known to have had all records, the partition waits for them, or for an unclean election.

    `is_current`: no broker has seen newer metadata. Then a replica that they show out of sync is no holder, so it is
    not elected while all those that were in sync are away.
    """
    missing = tuple(replica for replica in partition.replicas if replica not in surveyed)
    holders = tuple(replica for replica in partition.replicas if replica in with_log)
    last_holders = tuple(replica for replica in partition.replicas if replica in partition.last_holders)
    if last_holders and surveyed.isdisjoint(last_holders):
        holders = last_holders
        missing = ()
    elif not holders:
        holders = missing or partition.replicas
        missing = ()
    elif is_current:
        holders = tuple(replica for replica in holders if replica in last_holders) or holders
    return replace(
        partition,
        leader=None,
        isr=(),
        eligible_leader_replicas=(),
        last_known_leader=None,
        empty_replicas=missing,
        uncompared_replicas=(),
        conflicting_replicas=(),
        leader_recovery_state=LeaderRecoveryState.RECOVERED,
        evidence=ElectionEvidence(last_known_elr=holders),
    )


def _guess_replicas(logs: Mapping[int, Sequence[_Log]], base: Base, brokers: Sequence[BrokerSurvey]) -> list[BrokerId]:
    """Guesses the replicas of a partition without a log.

    They are the brokers that are missing, or else those that miss a log directory, since one of them has it. Otherwise
    it begins empty.
    """
    missing = sorted(base.image.brokers.keys() - {broker.broker_id for broker in brokers})
    incomplete = [BrokerId(broker.broker_id) for broker in brokers if broker.lacks_log_dir]
    return missing or incomplete or sorted(log.broker_id for log in max(logs.values(), key=len))
