"""Makes metadata records from plain values. Only this module knows how a record encodes "none". Pure.

Brokers and partitions make their own records (`to_record`); the smaller ones are here.
"""

from collections.abc import Iterable
from typing import Final

from ..proto import metadata_pb2, security_pb2
from ..proto.identifiers import NONE_ID, BrokerEpoch, BrokerId, ControllerEpoch, NodeId, ProducerId, TopicId
from ..proto.metadata_pb2 import MetadataRecord
from .security.acls import AccessControlEntry
from .security.quotas import QuotaEntity, entity_parts
from .security.scram_credential import ScramCredential

CONFIG_RESOURCE_TOPIC: Final = 2
CONFIG_RESOURCE_BROKER: Final = 4
CONFIG_RESOURCE_BROKER_LOGGER: Final = 8
CONFIG_RESOURCE_CLIENT_METRICS: Final = 16
CONFIG_RESOURCE_GROUP: Final = 32
CONFIG_RESOURCE_FILE: Final = 1000
CONTROLLER_FILE_NAME: Final = "controller"
"""The name of the resource with the settings in the active controller's file. Those of brokers have their ids."""
PROTECTIONS_NAME: Final = "protections"
"""The name of the resource, among those of files, with the protections that every broker is expected to have."""
CLUSTER_RESOURCE_NAME: Final = ""
"""The broker resource that stands for every broker: cluster-wide defaults."""
BUCKET_MARKER: Final = (1001, "", "marker")
"""The resource type, resource name and key of the entry that names the bucket's marker. No client can reach it."""


def cluster_record(
    cluster_id: str, first_leader_epoch: int = 0, secret: bytes = b"", metadata_version: int = 0
) -> MetadataRecord:
    """Returns a record about the whole cluster.

    It sets the cluster's id and secret, a higher leader epoch for new partitions, or a higher level of
    metadata.version.
    """
    return MetadataRecord(
        cluster=metadata_pb2.ClusterRecord(
            cluster_id=cluster_id,
            first_leader_epoch=first_leader_epoch,
            secret=secret,
            metadata_version=metadata_version,
        )
    )


def metadata_version_in(records: Iterable[MetadataRecord]) -> int:
    """Returns the metadata.version of an image's records, or 0. It works even if they cannot be replayed."""
    return next((record.cluster.metadata_version for record in records if record.HasField("cluster")), 0)


def controller_change_record(controller_id: NodeId | None, controller_epoch: ControllerEpoch) -> MetadataRecord:
    """Returns the record that says that a controller became active."""
    return MetadataRecord(
        controller_change=metadata_pb2.ControllerChangeRecord(
            controller_id=NONE_ID if controller_id is None else controller_id, controller_epoch=controller_epoch
        )
    )


def broker_change_record(
    broker_id: BrokerId, broker_epoch: BrokerEpoch, *, fenced: bool, in_controlled_shutdown: bool
) -> MetadataRecord:
    """Returns the record that changes a broker's flags."""
    return MetadataRecord(
        broker_registration_change=metadata_pb2.BrokerRegistrationChangeRecord(
            broker_id=broker_id,
            broker_epoch=broker_epoch,
            fenced=fenced,
            in_controlled_shutdown=in_controlled_shutdown,
        )
    )


def unregister_broker_record(broker_id: BrokerId, broker_epoch: BrokerEpoch) -> MetadataRecord:
    """Returns the record that unregisters a broker."""
    return MetadataRecord(
        unregister_broker=metadata_pb2.UnregisterBrokerRecord(broker_id=broker_id, broker_epoch=broker_epoch)
    )


def topic_record(name: str, topic_id: TopicId) -> MetadataRecord:
    """Returns the record that creates a topic. The records of its partitions follow it."""
    return MetadataRecord(topic=metadata_pb2.TopicRecord(name=name, topic_id=topic_id.bytes))


def remove_topic_record(topic_id: TopicId) -> MetadataRecord:
    """Returns the record that removes a topic, with its partitions and its configuration."""
    return MetadataRecord(remove_topic=metadata_pb2.RemoveTopicRecord(topic_id=topic_id.bytes))


def config_record(resource_type: int, resource_name: str, key: str, value: str | None) -> MetadataRecord:
    """Returns the record that gives a key a new value, or with None its default again."""
    return MetadataRecord(
        config=metadata_pb2.ConfigRecord(
            resource_type=metadata_pb2.ConfigResourceType.ValueType(resource_type),
            resource_name=resource_name,
            key=key,
            value=value,
        )
    )


def producer_ids_record(
    broker_id: BrokerId | None, broker_epoch: BrokerEpoch | None, next_producer_id: ProducerId
) -> MetadataRecord:
    """Returns the record that marks the producer ids below `next_producer_id` as given away."""
    return MetadataRecord(
        producer_ids=metadata_pb2.ProducerIdsRecord(
            broker_id=NONE_ID if broker_id is None else broker_id,
            broker_epoch=NONE_ID if broker_epoch is None else broker_epoch,
            next_producer_id=next_producer_id,
        )
    )


def access_control_record(entry: AccessControlEntry, *, removed: bool = False) -> MetadataRecord:
    """Returns the record that adds or removes an access control entry."""
    return MetadataRecord(
        access_control_entry=metadata_pb2.AccessControlEntryRecord(entry=entry.to_message(), removed=removed)
    )


def scram_credential_record(credential: ScramCredential) -> MetadataRecord:
    """Returns the record that sets or replaces a user's credential for one mechanism."""
    return MetadataRecord(scram_credential=metadata_pb2.ScramCredentialRecord(credential=credential.to_message()))


def scram_credential_removed_record(credential: ScramCredential) -> MetadataRecord:
    """Returns the record that removes a user's credential for one mechanism."""
    message = security_pb2.ScramCredential(user=credential.user, mechanism=credential.mechanism)
    return MetadataRecord(scram_credential=metadata_pb2.ScramCredentialRecord(credential=message, removed=True))


def client_quota_record(entity: QuotaEntity, key: str, limit: float | None) -> MetadataRecord:
    """Returns the record that sets a limit for clients, or with None removes it."""
    quota = security_pb2.ClientQuota(entity=entity_parts(entity), key=key, value=limit)
    return MetadataRecord(client_quota=metadata_pb2.ClientQuotaRecord(quota=quota))
