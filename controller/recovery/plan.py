"""Plans a recovery: computes from the data folders the state with which the controllers start again. Pure.

Every epoch, offset and id is raised far past all that the folders know, because brokers that could not be read, or that
still run, may know more. No partition has a leader or an in-sync replica: those of old metadata may have fallen behind
since, so the controllers compare the logs (rule 37). Anything doubtful gets the safe setting: such a topic deletes
nothing, and such ACLs deny everything.

An old copy of the folders knows nothing of an earlier recovery from the same copy, whose restore points and objects are
in the bucket. So offsets, leader epochs and producer ids also continue no lower than a number from the clock, as after
a restore (`proto/restores.py`). Upload generations and the numbers of restore points follow the offsets.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final

from ...cluster.features import METADATA_VERSION
from ...cluster.image import BrokerRegistration, MetadataImage, PartitionImage
from ...cluster.records import CONFIG_RESOURCE_TOPIC, config_record, metadata_version_in, scram_credential_record
from ...cluster.recovery import DENY_EVERYTHING, KEEP_EVERYTHING, Recovery
from ...cluster.security.access_rules import AccessRules
from ...cluster.security.scram_credential import ScramCredential
from ...cluster.topic_names import is_internal_topic
from ...proto.identifiers import (
    BrokerEpoch,
    BrokerId,
    ControllerEpoch,
    LeaderEpoch,
    MetadataOffset,
    PartitionEpoch,
    ProducerId,
)
from ...proto.metadata_pb2 import MetadataRecord
from ...proto.recovery_pb2 import BrokerSurvey, Survey
from ...proto.restores import id_floor
from ..decisions.state import ControllerState
from .base import Base, choose_base
from .forks import find_forks
from .topics import RecoveredTopics, recover_topics

EPOCH_MARGIN: Final = 10_000
OFFSET_MARGIN: Final = 1_000_000_000
"""It also applies to producer ids and to the indexes of the Raft log."""
_OFFSETS_PER_SECOND: Final = 10_000_000
"""The pace of the clock for offsets and producer ids. No cluster uses them this fast, and until 2051 they stay below
2**53, up to which metrics and JavaScript show them exactly."""
_EPOCH_MAX: Final = 2**31 - 2**24
"""A higher leader epoch in a log is damage: no checksum covers that field, and nothing could be raised past it."""
_PRODUCER_ID_MAX: Final = 2**62
"""A higher id in a log was chosen by a client, and is never reached."""
_NO_INCARNATION: Final = bytes(16)


class RecoveryError(Exception):
    """Nothing can be recovered from these folders; the message says what to do."""


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The new state of the controllers, and what the operator should know about it."""

    state: ControllerState
    last_index: int  # of the Raft log
    term: int
    base: Base
    topics: RecoveredTopics
    surveyed_brokers: tuple[int, ...]
    missing_brokers: tuple[int, ...]


def plan_recovery(
    survey: Survey,
    *,
    now_ms: int = 0,
    users: Sequence[ScramCredential] = (),
    users_if_lost: Sequence[ScramCredential] = (),
    secret: bytes = b"",
) -> RecoveryPlan:
    """Plans new metadata from a survey of the data folders.

    `now_ms` is the wall time, in milliseconds since 1970. With 0, the numbers depend on the folders alone.
    `users` are added, or get these passwords; `users_if_lost` only if the metadata have none. `secret` is random, and
    is taken if logins need one that is lost.

    :raises RecoveryError: there is no folder of a broker, the folders do not belong together, or a newer version
        has written them
    """
    brokers = sorted(survey.brokers, key=lambda broker: broker.broker_id)
    cluster_id = _cluster_id(brokers)
    _refuse_newer_copies(brokers)
    _refuse_forks(brokers)
    base = choose_base(cluster_id, brokers, survey.controllers)
    topics = recover_topics(base, brokers)
    old = base.image
    logs = [log for broker in brokers for log in broker.logs]
    positions = [broker.position for broker in brokers]
    epoch_floor = id_floor(now_ms)
    offset_floor = epoch_floor * _OFFSETS_PER_SECOND
    offset = OFFSET_MARGIN + max(
        old.end_offset,
        *(position.end_offset for position in positions),
        *(controller.last_index for controller in survey.controllers),
    )
    offset = max(offset, offset_floor)
    term = EPOCH_MARGIN + max(
        old.controller_epoch,
        *(position.controller_epoch for position in positions),
        *(controller.term for controller in survey.controllers),
    )
    epochs = [partition.leader_epoch for _, partition in old.partitions()]
    epochs += [LeaderEpoch(log.last_leader_epoch) for log in logs if log.last_leader_epoch < _EPOCH_MAX]
    leader_epoch = LeaderEpoch(max(EPOCH_MARGIN + max([old.first_leader_epoch, *epochs]), epoch_floor))
    producer_ids = [log.last_producer_id + 1 for log in logs if log.last_producer_id < _PRODUCER_ID_MAX]
    next_producer_id = OFFSET_MARGIN + max([old.next_producer_id, *producer_ids])
    registrations = _registrations(old, brokers, offset)
    end_offset = MetadataOffset(offset + len(registrations))
    named = {
        topic.name: replace(topic, partitions=tuple(_raised(partition, leader_epoch) for partition in topic.partitions))
        for topic in topics.topics
    }
    users = users if old.scram_credentials else (*users_if_lost, *users)
    closes_access = not base.has_all_settings and any(broker.checks_acls for broker in brokers)
    entries = (*old.access_rules.entries, *(DENY_EVERYTHING if closes_access else ()))
    image = replace(
        old,
        cluster_id=cluster_id,
        controller_epoch=ControllerEpoch(term),
        brokers=registrations,
        topics=named,
        topic_names={topic.topic_id: name for name, topic in named.items()},
        partition_count=sum(len(topic.partitions) for topic in named.values()),
        next_producer_id=ProducerId(max(next_producer_id, offset_floor)),
        first_leader_epoch=LeaderEpoch(leader_epoch + 1),
        secret=old.secret or (secret if users else b""),
        metadata_version=METADATA_VERSION,
        access_rules=AccessRules(dict.fromkeys(entries)),
        deleted_topic_ids=b"",  # these metadata may be of another history than a broker's logs
    )
    unset = {
        name for name in named if not is_internal_topic(name) and (name in topics.adopted or not base.has_all_settings)
    }
    image = image.replay([*_settings(old, topics, unset, brokers), *map(scram_credential_record, users)], end_offset)
    still_unset = old.recovery.unset_topics.intersection(named)
    recovery = Recovery(end_offset, frozenset(unset | still_unset), closes_access or old.recovery.closed_access)
    state = replace(ControllerState.empty(), image=replace(image, recovery=recovery), decision_version=METADATA_VERSION)
    surveyed = tuple(broker.broker_id for broker in brokers)
    return RecoveryPlan(
        state, end_offset, term, base, topics, surveyed, tuple(sorted(old.brokers.keys() - set(surveyed)))
    )


def _cluster_id(brokers: Sequence[BrokerSurvey]) -> str:
    if not brokers:
        raise RecoveryError(
            "no data folder of a broker was found, and only these can tell how far the cluster had got. Add the "
            "brokers' configuration files with --config, or reports from their machines with --report"
        )
    for broker, other in pairwise(brokers):
        if broker.broker_id == other.broker_id:
            raise RecoveryError(f"broker {broker.broker_id} is named twice; give one folder or report for each broker")
        if broker.cluster_id != other.cluster_id:
            raise RecoveryError(
                f"broker {broker.broker_id} belongs to the cluster {broker.cluster_id}, and broker {other.broker_id} "
                f"to {other.cluster_id}; leave out the one that is wrong"
            )
    return brokers[0].cluster_id


def _refuse_newer_copies(brokers: Sequence[BrokerSurvey]) -> None:
    """Keeps a recovery from lowering metadata.version, which would drop whatever this version does not know."""
    for broker in brokers:
        level = metadata_version_in(broker.copy.records)
        if level > METADATA_VERSION:
            raise RecoveryError(
                f"the folder of broker {broker.broker_id} was written by a newer version of Klamm. Nothing was "
                f"changed. Recover with a version that supports metadata.version {level}"
            )


def _refuse_forks(brokers: Sequence[BrokerSurvey]) -> None:
    if forks := list(find_forks(brokers)):
        raise RecoveryError(
            "these partitions went on under two sets of controllers, and both sides may have acknowledged records: "
            f"{', '.join(forks)}. Choose a side for each. Stop the brokers of the other side, move their folders of "
            "that partition out of their data folders, and begin again, with new reports. Keep those folders: they "
            "have the records of the side that you did not choose"
        )


def _registrations(
    old: MetadataImage, brokers: Sequence[BrokerSurvey], offset: int
) -> dict[BrokerId, BrokerRegistration]:
    """Returns the registrations of all brokers.

    They are fenced, under epochs that no process has. So those that still run register again.
    """
    registrations = dict(old.brokers)
    for broker in brokers:
        broker_id = BrokerId(broker.broker_id)
        worker_of = BrokerId(broker.worker_of) if broker.HasField("worker_of") else None
        unknown = BrokerRegistration(broker_id, b"", BrokerEpoch(0), {}, None, True, False, b"", worker_of=worker_of)
        registrations[broker_id] = replace(
            registrations.get(broker_id, unknown),
            log_dir_id=broker.log_dir_id,
            metadata_version=METADATA_VERSION,
        )
    return {
        broker_id: replace(
            registrations[broker_id],
            incarnation_id=_NO_INCARNATION,
            broker_epoch=BrokerEpoch(epoch),
            fenced=True,
            in_controlled_shutdown=False,
        )
        for epoch, broker_id in enumerate(sorted(registrations), offset)
    }


def _raised(partition: PartitionImage, leader_epoch: LeaderEpoch) -> PartitionImage:
    # The partition epoch grows with every change of the ISR, too, and no log knows it.
    partition_epoch = PartitionEpoch(max(partition.partition_epoch, leader_epoch) + 100 * EPOCH_MARGIN)
    return replace(
        partition, leader_epoch=leader_epoch, partition_epoch=partition_epoch, lossy_leader_epoch=leader_epoch
    )


def _settings(
    old: MetadataImage, topics: RecoveredTopics, unset: set[str], brokers: Sequence[BrokerSurvey]
) -> Iterator[MetadataRecord]:
    internal = {topic.name: topic.configs for broker in brokers for topic in broker.internal_topics}
    for name in topics.adopted:
        # Settings under its name are those of a deleted topic.
        for key, value in sorted({**dict.fromkeys(old.topic_overrides(name)), **internal.get(name, {})}.items()):
            yield config_record(CONFIG_RESOURCE_TOPIC, name, key, value)
    for name in sorted(unset):
        for key, value in KEEP_EVERYTHING.items():
            yield config_record(CONFIG_RESOURCE_TOPIC, name, key, value)
