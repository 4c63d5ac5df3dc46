"""Plans the metadata of a cluster that is restored from its bucket. Pure, so every machine computes the same.

It gives the restore point's topics to the new brokers, and then does what `klamm recover` does, as if it had found
these metadata and a log of each replica in their folders.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from uuid import NAMESPACE_OID, UUID, uuid5

from ...cluster.image import BrokerRegistration, MetadataImage, PartitionImage, TopicImage
from ...cluster.records import (
    CLUSTER_RESOURCE_NAME,
    CONFIG_RESOURCE_BROKER,
    CONFIG_RESOURCE_FILE,
    CONFIG_RESOURCE_TOPIC,
    config_record,
)
from ...cluster.security.scram_credential import ScramCredential
from ...cluster.topic_names import is_internal_topic
from ...proto.copies import COPY_OF
from ...proto.delays import BINDING
from ...proto.identifiers import BrokerEpoch, BrokerId, LeaderEpoch, ProducerId
from ...proto.metadata_pb2 import MetadataPosition, MetadataRecord
from ...proto.recovery_pb2 import BrokerSurvey, Survey
from ...proto.restores import RESTORES, Restore, id_floor, with_restore
from ...proto.rounds_pb2 import RestorePlan
from ..decisions.placement import ReplicaPlacer
from .plan import EPOCH_MARGIN, OFFSET_MARGIN, RecoveryPlan, plan_recovery


def plan_restore(
    old: MetadataImage,
    plan: RestorePlan,
    users: Sequence[ScramCredential] = (),
    secret: bytes = b"",
) -> RecoveryPlan:
    """Plans the metadata of a restored cluster.

    `old` has the metadata of the plan's restore point. For `users` and `secret`, see `plan_recovery`.
    """
    cluster_id = plan.cluster_id
    racks = plan.racks
    old = old.replay(list(_restore_notes(old, plan)), old.end_offset)
    brokers = {
        BrokerId(broker_id): BrokerRegistration(
            BrokerId(broker_id), b"", BrokerEpoch(0), {}, racks[broker_id], False, False, b""
        )
        for broker_id in sorted(racks)
    }
    for worker_id, broker_id in sorted(plan.workers.items()):
        broker = brokers[BrokerId(broker_id)]
        brokers[BrokerId(worker_id)] = replace(broker, broker_id=BrokerId(worker_id), worker_of=broker.broker_id)
    # A new worker would get nothing if the topics stayed where they were.
    has_new_workers = not dict(plan.workers).items() <= old.workers.items()
    kept_ids = () if has_new_workers else brokers.keys()
    placer = ReplicaPlacer(replace(MetadataImage.empty(), brokers=brokers), seed=0)
    image = replace(
        old,
        cluster_id=cluster_id,
        brokers={},
        secret=b"",  # every machine must plan the same, so the first active controller draws the new one
        # The same restore point may be restored twice, and the first copy's producers may reach the second.
        next_producer_id=ProducerId(old.next_producer_id + log_dir_id(cluster_id, 0).int % 2**16 * OFFSET_MARGIN),
        # Clients ignore a leader whose epoch is lower than one that they have seen in that first copy. The recovery
        # adds its margin again, so that all kinds of restore follow the same clock.
        first_leader_epoch=LeaderEpoch(max(old.first_leader_epoch, id_floor(plan.restored_ms) - EPOCH_MARGIN)),
        topics={name: _placed(topic, placer, kept_ids) for name, topic in old.topics.items()},
        # The settings of single brokers, such as the paths of their certificates, were meant for other machines.
        configs={
            (kind, name): entries
            for (kind, name), entries in old.configs.items()
            if kind not in (CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_FILE) or name == CLUSTER_RESOURCE_NAME
        },
        # The other topics are copied again, so that the new cluster does not depend on the old one's objects for them.
        remote_logs={key: record for key, record in old.remote_logs.items() if record.is_tiered},
    )
    position = MetadataPosition(cluster_id=cluster_id, end_offset=old.end_offset, controller_epoch=old.controller_epoch)
    surveys = {
        broker_id: BrokerSurvey(
            broker_id=broker_id,
            cluster_id=cluster_id,
            log_dir_id=log_dir_id(cluster_id, broker_id).bytes,
            position=position,
            worker_of=brokers[broker_id].worker_of,
        )
        for broker_id in brokers
    }
    for topic, partition in image.partitions():
        for replica in partition.replicas:
            surveys[replica].logs.add(
                topic=topic.name,
                topic_id=topic.topic_id.bytes,
                partition=partition.partition,
                first_leader_epoch=-1,
                last_leader_epoch=-1,
                last_producer_id=-1,
            )
    copy = surveys[min(surveys)].copy
    copy.position.CopyFrom(position)
    copy.records.extend(image.to_records())
    # The offsets need no clock here, because a restored cluster has a new id and so its own folder in the bucket.
    return plan_recovery(Survey(brokers=surveys.values()), users=users, secret=secret)


def log_dir_id(cluster_id: str, broker_id: int, index: int = 0) -> UUID:
    """Returns the id of one of a restored broker's log directories. The controllers know that of the first."""
    return uuid5(NAMESPACE_OID, f"{cluster_id}/{broker_id}/{index}")


def _restore_notes(old: MetadataImage, plan: RestorePlan) -> Iterator[MetadataRecord]:
    """Yields the settings that note where the restored topics end (rule 51).

    No client keeps offsets of internal topics, inboxes or ladders. A copy gets its lost records again from its source.
    """
    restore_point_ends = {(entry.topic_id, entry.partition): entry.end_offset for entry in plan.round.partitions}
    for name, topic in sorted(old.topics.items()):
        settings = old.topic_overrides(name)
        if is_internal_topic(name) or settings.get(BINDING) or settings.get(COPY_OF):
            continue
        ends = []
        for partition in topic.partitions:
            objects_end = old.remote_log(partition.topic_id_partition).end_offset
            ends.append(max(restore_point_ends.get((topic.topic_id.bytes, partition.partition), 0), objects_end))
        setting = with_restore(settings.get(RESTORES, ""), Restore(plan.restored_ms, tuple(ends)))
        yield config_record(CONFIG_RESOURCE_TOPIC, name, RESTORES, setting)


def _placed(topic: TopicImage, placer: ReplicaPlacer, kept_ids: Collection[int]) -> TopicImage:
    """Returns the topic with its replicas on the new brokers.

    A topic stays where it was if all its brokers are among `kept_ids`.
    """
    replicas = [partition.target_replicas or partition.replicas for partition in topic.partitions]
    if not all(broker_id in kept_ids for assignment in replicas for broker_id in assignment):
        replicas = placer.place(len(replicas), min(max(map(len, replicas)), placer.broker_count))
    partitions = (
        PartitionImage(
            old.topic_id,
            old.partition,
            new,
            new,
            None,
            old.leader_epoch,
            old.partition_epoch,
            first_leader_epoch=old.first_leader_epoch,
        )
        for old, new in zip(topic.partitions, replicas, strict=True)
    )
    return replace(topic, partitions=tuple(partitions))
