"""The metadata of the whole cluster at one offset of the metadata log, immutable. Pure.

`replay` makes the next image from records. Everything unchanged is shared with the previous image, as the same objects,
so that finding changes (`delta.py`) only compares identities. Mappings keep the order of the records that made them:
all controllers iterate over them in the same order, even after a snapshot.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from ..base.invariant import InvariantError, invariant
from ..proto.bucket_pb2 import RemoteLogRecord
from ..proto.identifiers import (
    NONE_ID,
    BrokerId,
    ControllerEpoch,
    LeaderEpoch,
    MetadataOffset,
    NodeId,
    ProducerId,
    TopicId,
    TopicIdPartition,
    topic_id_of,
)
from ..proto.metadata_pb2 import (
    AccessControlEntryRecord,
    ConfigRecord,
    DeletedTopicsRecord,
    MetadataRecord,
    PartitionRecord,
    RoundRecord,
    ScramCredentialRecord,
)
from ..proto.restores import RESTORES, Restore, restores_of
from ..proto.security_pb2 import ClientQuota
from .broker import BrokerRegistration, Endpoint
from .deleting_settings import DELETING_SETTINGS, safest
from .partition import FIRST_LEADER_EPOCH, LeaderRecoveryState, PartitionImage
from .records import (
    BUCKET_MARKER,
    CLUSTER_RESOURCE_NAME,
    CONFIG_RESOURCE_BROKER,
    CONFIG_RESOURCE_FILE,
    CONFIG_RESOURCE_GROUP,
    CONFIG_RESOURCE_TOPIC,
    access_control_record,
    client_quota_record,
    cluster_record,
    config_record,
    controller_change_record,
    producer_ids_record,
    scram_credential_record,
    topic_record,
)
from .recovery import KEEP_EVERYTHING, Recovery
from .remote_log import NO_REMOTE_LOG
from .security.access_rules import AccessRules
from .security.acls import AccessControlEntry
from .security.quotas import QuotaEntity, Quotas, entity_of
from .security.scram_credential import ScramCredential, ScramMechanism
from .topic_config import TopicConfig

__all__ = [
    "BrokerRegistration",
    "Endpoint",
    "LeaderRecoveryState",
    "MetadataImage",
    "PartitionImage",
    "TopicImage",
]

DELETED_TOPICS_MAX: Final = 10_000
"""How many deletions are remembered, so that a broker that was down can tell a deleted topic from an unknown one."""
_ID_BYTES: Final = 16

type ConfigResourceKey = tuple[int, str]
"""Resource type (Kafka's number) and name."""
type ScramKey = tuple[str, ScramMechanism]
"""A user has one credential for each mechanism."""


@dataclass(frozen=True, slots=True)
class TopicImage:
    """A topic; `partitions[n]` is partition n."""

    name: str
    topic_id: TopicId
    partitions: tuple[PartitionImage, ...]

    @property
    def is_under_replicated(self) -> bool:
        """True if a replica of any partition is not in sync."""
        return any(len(partition.isr) < len(partition.replicas) for partition in self.partitions)


@dataclass(frozen=True, slots=True)
class MetadataImage:
    """The metadata after all records before `end_offset`."""

    end_offset: MetadataOffset
    cluster_id: str | None
    controller_id: NodeId | None
    controller_epoch: ControllerEpoch  # 0 before the first controller; Raft terms begin at 1
    brokers: Mapping[BrokerId, BrokerRegistration]
    topics: Mapping[str, TopicImage]
    topic_names: Mapping[TopicId, str]
    configs: Mapping[ConfigResourceKey, Mapping[str, str]]  # no empty inner mapping
    next_producer_id: ProducerId
    partition_count: int  # over all topics
    first_leader_epoch: LeaderEpoch = FIRST_LEADER_EPOCH  # of new partitions; above all leader epochs of deleted topics
    secret: bytes = field(default=b"", repr=False)  # 32 random bytes that only the nodes know, or none yet
    metadata_version: int = 0  # the finalized level of metadata.version; 0 before the first record
    access_rules: AccessRules = field(default_factory=AccessRules)
    scram_credentials: Mapping[ScramKey, ScramCredential] = field(default_factory=dict)
    quotas: Quotas = field(default_factory=dict)
    recovery: Recovery = field(default_factory=Recovery)
    deleted_topic_ids: bytes = field(default=b"", repr=False)  # the latest ones, joined, oldest first
    remote_logs: Mapping[TopicIdPartition, RemoteLogRecord] = field(default_factory=dict, repr=False)
    restore_point_number: int = 0  # the last one that a broker has claimed

    @classmethod
    def empty(cls) -> MetadataImage:
        """Returns the image before the first record."""
        return cls(
            end_offset=MetadataOffset(0),
            cluster_id=None,
            controller_id=None,
            controller_epoch=ControllerEpoch(0),
            brokers={},
            topics={},
            topic_names={},
            configs={},
            next_producer_id=ProducerId(0),
            partition_count=0,
        )

    def replay(self, records: Iterable[MetadataRecord], end_offset: MetadataOffset | int) -> MetadataImage:
        """Returns the image after `records`, which end at `end_offset`.

        Records that a controller committed never fail here.

        :raises InvariantError: they contradict the image, because of a bug or because they are from another log
        """
        replay = _Replay(self)
        for record in records:
            replay.replay(record)
        return replay.finish(MetadataOffset(end_offset))

    def to_records(self) -> Iterator[MetadataRecord]:
        """Yields records that make this image from an empty one."""
        if self.cluster_id is not None:
            yield cluster_record(self.cluster_id, self.first_leader_epoch, self.secret, self.metadata_version)
        if self.controller_epoch > 0:
            yield controller_change_record(self.controller_id, self.controller_epoch)
        for broker in self.brokers.values():
            yield broker.to_record()
        for topic in self.topics.values():
            yield topic_record(topic.name, topic.topic_id)
            for partition in topic.partitions:
                yield partition.to_record()
        for (resource_type, resource_name), entries in self.configs.items():
            for key, value in entries.items():
                yield config_record(resource_type, resource_name, key, value)
        if self.next_producer_id > 0:
            yield producer_ids_record(None, None, self.next_producer_id)
        for rule in self.access_rules.entries:
            yield access_control_record(rule)
        for credential in self.scram_credentials.values():
            yield scram_credential_record(credential)
        for entity, limits in self.quotas.items():
            for key, limit in limits.items():
                yield client_quota_record(entity, key, limit)
        for remote_log in self.remote_logs.values():
            yield MetadataRecord(remote_log=remote_log)
        if self.restore_point_number:
            yield MetadataRecord(round=RoundRecord(number=self.restore_point_number))
        if self.recovery.offset:  # after the settings, whose records would count as somebody setting them again
            yield self.recovery.to_record()
        if self.deleted_topic_ids:
            yield MetadataRecord(deleted_topics=DeletedTopicsRecord(topic_ids=self.deleted_topic_ids))

    def was_deleted(self, topic_id: TopicId) -> bool:
        """Returns True if somebody is known to have deleted this topic.

        A missing topic alone proves nothing (rule 24).
        """
        return topic_id not in self.topic_names and self.deleted_topic_ids.find(topic_id.bytes) % _ID_BYTES == 0

    def topic_by_id(self, topic_id: TopicId) -> TopicImage | None:
        """Returns the topic with this id, if there is one."""
        name = self.topic_names.get(topic_id)
        return None if name is None else self.topics[name]

    def partition(self, topic_id: TopicId, partition: int) -> PartitionImage | None:
        """Returns a partition, if it exists."""
        topic = self.topic_by_id(topic_id)
        if topic is None or not 0 <= partition < len(topic.partitions):
            return None
        return topic.partitions[partition]

    def remote_log(self, partition: TopicIdPartition) -> RemoteLogRecord:
        """Returns what the bucket has of a partition."""
        return self.remote_logs.get(partition, NO_REMOTE_LOG)

    def partitions(self) -> Iterator[tuple[TopicImage, PartitionImage]]:
        """Yields every partition with its topic, in the order of the topics."""
        for topic in self.topics.values():
            for partition in topic.partitions:
                yield topic, partition

    def is_active(self, broker_id: BrokerId) -> bool:
        """Returns True if the broker is registered, unfenced and not shutting down."""
        broker = self.brokers.get(broker_id)
        return broker is not None and broker.active

    def node_of(self, broker_id: BrokerId) -> BrokerId:
        """Returns the broker whose worker this one is, or else itself."""
        broker = self.brokers.get(broker_id)
        return broker_id if broker is None else broker.node_id

    @property
    def workers(self) -> dict[BrokerId, BrokerId]:
        """For each registered worker, the broker that has started it."""
        return {broker.broker_id: broker.worker_of for broker in self.brokers.values() if broker.worker_of is not None}

    @property
    def node_count(self) -> int:
        """The number of registered brokers, each counted once with all its workers. No partition has more replicas."""
        return len({broker.node_id for broker in self.brokers.values()})

    def cluster_config(self) -> Mapping[str, str]:
        """Returns the cluster-wide dynamic defaults, under broker-level names."""
        return self.configs.get((CONFIG_RESOURCE_BROKER, CLUSTER_RESOURCE_NAME), {})

    def file_settings(self, name: str = CLUSTER_RESOURCE_NAME) -> Mapping[str, str]:
        """Returns the settings of the whole cluster that nodes have in their files: those in force, or those of one
        node.
        """
        return self.configs.get((CONFIG_RESOURCE_FILE, name), {})

    @property
    def bucket_marker(self) -> str:
        """The key of the object by which brokers recognize the cluster's bucket, or ""."""
        return self.configs.get(BUCKET_MARKER[:2], {}).get(BUCKET_MARKER[2], "")

    def cluster_defaults(self) -> Mapping[str, str]:
        """Returns the cluster-wide dynamic defaults, and those from files where there is none."""
        return {**self.file_settings(), **self.cluster_config()}

    def deleting_values(self, name: str) -> dict[BrokerId, str]:
        """Returns each broker's own value of one of `DELETING_SETTINGS`, as far as it is known.

        That is its dynamic value, or else the cluster's, or else that of its file. A worker is listed only if it has a
        dynamic value that was set for it alone.
        """
        values = {}
        for broker_id, broker in self.brokers.items():
            own = self.configs.get((CONFIG_RESOURCE_BROKER, str(broker_id)), {})
            sources = (own, self.cluster_config(), self.file_settings(str(broker_id)), self.file_settings())
            for source in sources if broker.worker_of is None else (own,):
                if name in source and (value := safest(name, [source[name]], self.metadata_version)) is not None:
                    values[broker_id] = value
                    break
        return values

    def deleting_settings(self) -> dict[str, str]:
        """Returns the values of `DELETING_SETTINGS` on which all brokers act: the safest of their own values."""
        in_force = {name: text for name, text in self.cluster_defaults().items() if name in DELETING_SETTINGS}
        overridden = {
            name
            for broker_id in self.brokers
            for name in self.configs.get((CONFIG_RESOURCE_BROKER, str(broker_id)), ())
            if name in DELETING_SETTINGS
        }
        for name in sorted(overridden):
            if (value := safest(name, self.deleting_values(name).values(), self.metadata_version)) is not None:
                in_force[name] = value
        return in_force

    def duration_in_force(self, name: str, own_ms: int, unit_ms: int = 1) -> int:
        """Returns one of the `DELETING_SETTINGS` that only files have, in milliseconds. It is at least `own_ms`."""
        return max(own_ms, int(self.file_settings().get(name, 0)) * unit_ms)

    def topic_overrides(self, name: str) -> Mapping[str, str]:
        """Returns the keys set on the topic itself."""
        return self.configs.get((CONFIG_RESOURCE_TOPIC, name), {})

    def restores(self, topic: str) -> tuple[Restore, ...]:
        """Returns the restores and forced promotions of a topic, the oldest first."""
        return restores_of(self.topic_overrides(topic).get(RESTORES, ""))

    def topic_config(
        self, name: str, static_defaults: Mapping[str, str] | None = None, broker_id: BrokerId | None = None
    ) -> TopicConfig:
        """Returns the settings of a topic. `static_defaults` are from the broker's own file, under broker-level names.

        With `broker_id`, the dynamic settings of that broker take precedence over the cluster-wide ones. Those that
        delete records are then the safest of all brokers' values.
        """
        defaults = self.cluster_config()
        if broker_id is not None:
            defaults = {**self.broker_config(broker_id), **self.deleting_settings()}
        return TopicConfig.resolve(
            self.topic_overrides(name), {**(static_defaults or {}), **self.file_settings(), **defaults}
        )

    def deciding_config(self, name: str) -> TopicConfig:
        """Returns the settings of a topic for the controllers' decisions, with the defaults of this level."""
        return TopicConfig.resolve(self.topic_overrides(name), self.cluster_defaults(), self.metadata_version)

    def under_min_isr(self, topic: TopicImage) -> list[int]:
        """Returns the partitions of a topic that have a leader, but too few replicas in sync for acks=all."""
        if not topic.is_under_replicated:  # the usual case, in which the settings need not be resolved
            return []
        config = self.topic_config(topic.name)
        return [
            partition.partition
            for partition in topic.partitions
            if partition.leader is not None
            and len(partition.isr) < config.effective_min_insync_replicas(partition.replication_factor)
        ]

    def broker_config(self, broker_id: BrokerId) -> Mapping[str, str]:
        """Returns the dynamic settings of one broker: its own, and the cluster-wide ones that it does not override."""
        return {**self.cluster_config(), **self.broker_overrides(broker_id)}

    def broker_overrides(self, broker_id: BrokerId) -> Mapping[str, str]:
        """Returns the keys set on one broker. A worker also has those of the broker that has started it."""
        of_node = self.configs.get((CONFIG_RESOURCE_BROKER, str(self.node_of(broker_id))), {})
        return {**of_node, **self.configs.get((CONFIG_RESOURCE_BROKER, str(broker_id)), {})}

    def group_overrides(self, group_id: str) -> Mapping[str, str]:
        """Returns the keys set on the group itself."""
        return self.configs.get((CONFIG_RESOURCE_GROUP, group_id), {})

    def configured(self, resource_type: int) -> list[str]:
        """Returns the names of the resources of this type that have a key set."""
        return [name for kind, name in self.configs if kind == resource_type]


@dataclass(slots=True)
class _Replay:
    """Builds the next image. Each mapping is copied only when it is first changed."""

    image: MetadataImage
    brokers: dict[BrokerId, BrokerRegistration] | None = None
    topics: dict[str, TopicImage] | None = None
    topic_names: dict[TopicId, str] | None = None
    configs: dict[ConfigResourceKey, Mapping[str, str]] | None = None
    partitions: dict[TopicId, list[PartitionImage]] = field(default_factory=dict)  # of changed topics
    partition_count: int = field(init=False)
    cluster_id: str | None = field(init=False)
    controller_id: NodeId | None = field(init=False)
    controller_epoch: ControllerEpoch = field(init=False)
    next_producer_id: ProducerId = field(init=False)
    first_leader_epoch: LeaderEpoch = field(init=False)
    secret: bytes = field(init=False)
    metadata_version: int = field(init=False)
    recovery: Recovery = field(init=False)
    restore_point_number: int = field(init=False)
    access_rules: dict[AccessControlEntry, None] | None = None
    scram_credentials: dict[ScramKey, ScramCredential] | None = None
    quotas: dict[QuotaEntity, Mapping[str, float]] | None = None
    deleted_topic_ids: bytearray = field(default_factory=bytearray)  # in addition to those of `image`
    remote_logs: dict[TopicIdPartition, RemoteLogRecord] | None = None

    def __post_init__(self) -> None:
        self.partition_count = self.image.partition_count
        self.cluster_id = self.image.cluster_id
        self.controller_id = self.image.controller_id
        self.controller_epoch = self.image.controller_epoch
        self.next_producer_id = self.image.next_producer_id
        self.first_leader_epoch = self.image.first_leader_epoch
        self.secret = self.image.secret
        self.metadata_version = self.image.metadata_version
        self.recovery = self.image.recovery
        self.restore_point_number = self.image.restore_point_number

    def finish(self, end_offset: MetadataOffset) -> MetadataImage:
        """Returns the next image."""
        image = self.image
        topics: Mapping[str, TopicImage] = image.topics if self.topics is None else self.topics
        if self.partitions:
            names = image.topic_names if self.topic_names is None else self.topic_names
            changed = dict(topics) if self.topics is None else self.topics
            for topic_id, partitions in self.partitions.items():
                name = names[topic_id]
                changed[name] = replace(changed[name], partitions=tuple(partitions))
            topics = changed
        deleted = image.deleted_topic_ids
        if self.deleted_topic_ids:
            deleted = (deleted + self.deleted_topic_ids)[-_ID_BYTES * DELETED_TOPICS_MAX :]
        return MetadataImage(
            end_offset=end_offset,
            cluster_id=self.cluster_id,
            controller_id=self.controller_id,
            controller_epoch=self.controller_epoch,
            brokers=image.brokers if self.brokers is None else self.brokers,
            topics=topics,
            topic_names=image.topic_names if self.topic_names is None else self.topic_names,
            configs=image.configs if self.configs is None else self.configs,
            next_producer_id=self.next_producer_id,
            partition_count=self.partition_count,
            first_leader_epoch=self.first_leader_epoch,
            secret=self.secret,
            metadata_version=self.metadata_version,
            access_rules=image.access_rules if self.access_rules is None else AccessRules(self.access_rules),
            scram_credentials=image.scram_credentials if self.scram_credentials is None else self.scram_credentials,
            quotas=image.quotas if self.quotas is None else self.quotas,
            recovery=self.recovery,
            deleted_topic_ids=deleted,
            remote_logs=image.remote_logs if self.remote_logs is None else self.remote_logs,
            restore_point_number=self.restore_point_number,
        )

    def replay(self, record: MetadataRecord) -> None:
        """Applies one record."""
        kind = record.WhichOneof("record")
        if kind == "partition":
            self._partition(record.partition)
        elif kind == "topic":
            self._topic(record.topic.name, topic_id_of(record.topic.topic_id))
        elif kind == "remove_topic":
            self._remove_topic(TopicId(bytes=record.remove_topic.topic_id))
        elif kind == "config":
            self._config(record.config)
        elif kind == "producer_ids":
            self.next_producer_id = ProducerId(record.producer_ids.next_producer_id)
        elif kind == "cluster":
            self.cluster_id = record.cluster.cluster_id
            self.first_leader_epoch = LeaderEpoch(record.cluster.first_leader_epoch)
            self.secret = record.cluster.secret
            self.metadata_version = record.cluster.metadata_version
        elif kind == "controller_change":
            number = record.controller_change.controller_id
            self.controller_id = None if number == NONE_ID else NodeId(number)
            self.controller_epoch = ControllerEpoch(record.controller_change.controller_epoch)
        elif kind == "access_control_entry":
            self._access_rule(record.access_control_entry)
        elif kind == "scram_credential":
            self._scram_credential(record.scram_credential)
        elif kind == "client_quota":
            self._quota(record.client_quota.quota)
        elif kind == "remote_log":
            own = RemoteLogRecord()
            own.CopyFrom(record.remote_log)  # a part of a message would keep all of it in memory
            self._own_remote_logs()[TopicIdPartition(topic_id_of(own.topic_id), own.partition)] = own
        elif kind == "round":
            self.restore_point_number = record.round.number
        elif kind == "recovery":
            self.recovery = Recovery.from_record(record.recovery)
        elif kind == "deleted_topics":
            self.deleted_topic_ids += record.deleted_topics.topic_ids
        else:
            self._broker(record, kind)

    def _access_rule(self, record: AccessControlEntryRecord) -> None:
        if self.access_rules is None:
            self.access_rules = dict.fromkeys(self.image.access_rules.entries)
        rule = AccessControlEntry.from_message(record.entry)
        if record.removed:
            invariant(rule in self.access_rules, f"unknown rule removed: {rule}")
            self.access_rules.pop(rule, None)
        else:
            self.access_rules[rule] = None

    def _scram_credential(self, record: ScramCredentialRecord) -> None:
        if self.scram_credentials is None:
            self.scram_credentials = dict(self.image.scram_credentials)
        credential = ScramCredential.from_message(record.credential)
        key = (credential.user, credential.mechanism)
        if record.removed:
            invariant(key in self.scram_credentials, f"unknown credential removed: {credential}")
            self.scram_credentials.pop(key, None)
        else:
            self.scram_credentials[key] = credential

    def _quota(self, record: ClientQuota) -> None:
        if self.quotas is None:
            self.quotas = dict(self.image.quotas)
        entity = entity_of(record.entity)
        limits = dict(self.quotas.get(entity, {}))
        if record.HasField("value"):
            limits[record.key] = record.value
        else:
            limits.pop(record.key, None)
        if limits:
            self.quotas[entity] = limits
        else:
            self.quotas.pop(entity, None)

    def _broker(self, record: MetadataRecord, kind: str | None) -> None:
        if self.brokers is None:
            self.brokers = dict(self.image.brokers)
        if kind == "register_broker":
            registration = BrokerRegistration.from_record(record.register_broker)
            self.brokers[registration.broker_id] = registration
        elif kind == "broker_registration_change":
            change = record.broker_registration_change
            broker = self.brokers.get(BrokerId(change.broker_id))
            if broker is None or broker.broker_epoch != change.broker_epoch:
                invariant(False, f"change of a registration that is not there: broker {change.broker_id}")
                return
            self.brokers[broker.broker_id] = broker.with_state(
                fenced=change.fenced, in_controlled_shutdown=change.in_controlled_shutdown
            )
        elif kind == "unregister_broker":
            gone = self.brokers.pop(BrokerId(record.unregister_broker.broker_id), None)
            invariant(gone is not None, f"unknown broker {record.unregister_broker.broker_id} unregistered")
        else:
            invariant(False, "metadata record of a kind that this version does not know")

    def _topic(self, name: str, topic_id: TopicId) -> None:
        self._own_topics()
        assert self.topics is not None and self.topic_names is not None
        invariant(name not in self.topics, f"topic {name} created twice")
        invariant(topic_id not in self.topic_names, f"topic id {topic_id} used twice")
        self.topics[name] = TopicImage(name, topic_id, ())
        self.topic_names[topic_id] = name

    def _remove_topic(self, topic_id: TopicId) -> None:
        self._own_topics()
        assert self.topics is not None and self.topic_names is not None
        invariant(topic_id in self.topic_names, f"unknown topic id {topic_id} removed")
        name = self.topic_names.pop(topic_id)
        self.deleted_topic_ids += topic_id.bytes
        touched = self.partitions.pop(topic_id, None)
        topic = self.topics.pop(name)
        self.recovery = self.recovery.without(name)
        count = len(topic.partitions if touched is None else touched)
        self.partition_count -= count
        for number in range(count) if self.image.remote_logs or self.remote_logs else ():
            self._own_remote_logs().pop(TopicIdPartition(topic_id, number), None)
        if (CONFIG_RESOURCE_TOPIC, name) in (self.image.configs if self.configs is None else self.configs):
            self._own_configs().pop((CONFIG_RESOURCE_TOPIC, name))

    def _partition(self, record: PartitionRecord) -> None:
        partition = PartitionImage.from_record(record)
        partitions = self.partitions.get(partition.topic_id)
        if partitions is None:
            names = self.image.topic_names if self.topic_names is None else self.topic_names
            topics = self.image.topics if self.topics is None else self.topics
            invariant(partition.topic_id in names, f"partition of an unknown topic: {partition}")
            partitions = list(topics[names[partition.topic_id]].partitions)
            self.partitions[partition.topic_id] = partitions
        if partition.partition < len(partitions):
            partitions[partition.partition] = partition
        elif partition.partition == len(partitions):
            partitions.append(partition)
            self.partition_count += 1
        else:
            raise InvariantError(f"partition numbers have a gap: {partition}")

    def _config(self, record: ConfigRecord) -> None:
        configs = self._own_configs()
        resource = (int(record.resource_type), record.resource_name)
        if record.resource_type == CONFIG_RESOURCE_TOPIC and record.key in KEEP_EVERYTHING:
            self.recovery = self.recovery.without(record.resource_name)
        entries = dict(configs.get(resource, {}))
        if record.HasField("value"):
            entries[record.key] = record.value
        else:
            entries.pop(record.key, None)
        if entries:
            configs[resource] = entries
        else:
            configs.pop(resource, None)

    def _own_topics(self) -> None:
        if self.topics is None:
            self.topics = dict(self.image.topics)
        if self.topic_names is None:
            self.topic_names = dict(self.image.topic_names)

    def _own_remote_logs(self) -> dict[TopicIdPartition, RemoteLogRecord]:
        if self.remote_logs is None:
            self.remote_logs = dict(self.image.remote_logs)
        return self.remote_logs

    def _own_configs(self) -> dict[ConfigResourceKey, Mapping[str, str]]:
        if self.configs is None:
            self.configs = dict(self.image.configs)
        return self.configs
