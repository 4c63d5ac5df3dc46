"""Every API of Kafka's protocol that Klamm supports, with a valid request and the permissions that it needs.

The fields are those of kio's messages. Fields that are left out have their default, or are empty.
"""

from collections.abc import Mapping
from datetime import timedelta
from typing import Any, Final
from uuid import uuid4

from contract.access_by_request.row import (
    ALTER_CLUSTER,
    ALTER_CLUSTER_CONFIGS,
    ALTER_GROUP_CONFIGS,
    ALTER_TOPIC,
    ALTER_TOPIC_CONFIGS,
    CLUSTER_ACTION,
    CREATE_TOPIC,
    DELETE_GROUP,
    DELETE_TOPIC,
    DESCRIBE_CLUSTER,
    DESCRIBE_CLUSTER_CONFIGS,
    DESCRIBE_GROUP,
    DESCRIBE_GROUP_CONFIGS,
    DESCRIBE_ID,
    DESCRIBE_TOPIC,
    DESCRIBE_TOPIC_CONFIGS,
    IDEMPOTENT_WRITE,
    READ_GROUP,
    READ_TOPIC,
    UNUSED_ID,
    WRITE_ID,
    WRITE_TOPIC,
    Resources,
    Row,
)
from harness.record_batches import YESTERDAY_MS, record_batch

MECHANISM: Final = "SCRAM-SHA-256"
MEMBER_ID: Final = "AAAAAAAAAAAAAAAAAAAAAQ"
"""Members of groups with the protocol of KIP-848 choose their id."""

_TIMEOUT: Final = timedelta(seconds=10)
TRANSACTION_TIMEOUT: Final = timedelta(minutes=10)
"""Kafka must not abort one that stays open while another test looks at its files."""
_ANY, _LITERAL, _ALLOW, _READ = 1, 3, 3, 3  # Kafka's numbers for ACLs
_TOPIC, _BROKER, _GROUP = 2, 4, 32  # and for resources with settings
_NEW_CONFIGS: Final = {
    _TOPIC: {"name": "retention.ms", "value": "50000"},
    _BROKER: {"name": "min.insync.replicas", "value": "1"},  # which Apache Kafka does not let go back to its default
    _GROUP: {"name": "consumer.session.timeout.ms", "value": "50000"},
}
_SET: Final = 0
_LATEST: Final = -1
_UNKNOWN_BROKER: Final = 99


def _topics(resources: Resources, partitions: str, **of_partition: Any) -> Mapping[str, Any]:
    """Partition 0 of the topic, in the form that most requests have."""
    return {"topics": [{"name": resources.name, partitions: [of_partition or 0]}]}


def _produce(resources: Resources, **batch: Any) -> Mapping[str, Any]:
    partition = {"index": 0, "records": bytes(record_batch(timestamps=YESTERDAY_MS, **batch))}
    return {"acks": -1, "timeout": _TIMEOUT, "topic_data": [_by_id(resources, partition_data=[partition])]}


def _by_id(resources: Resources, **fields: Any) -> Mapping[str, Any]:
    return {"topic_id": resources.topic_id, **fields}


def _producer(resources: Resources) -> Mapping[str, Any]:
    return {
        "transactional_id": resources.name,
        "producer_id": resources.producer_id,
        "producer_epoch": resources.producer_epoch,
    }


def _fetch(resources: Resources, **fields: Any) -> Mapping[str, Any]:
    partition = {"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1000}
    return {"topics": [_by_id(resources, partitions=[partition])], **fields}


def _member(resources: Resources) -> Mapping[str, Any]:
    return {"group_id": resources.name, "generation_id": 1, "member_id": "unknown"}


def _marker(resources: Resources) -> Mapping[str, Any]:
    topics = [{"name": resources.name, "partition_indexes": [0]}]
    return {"markers": [{"producer_id": resources.producer_id, "producer_epoch": 0, "topics": topics}]}


def _configs(resource_type: int, name: str, **operation: Any) -> Mapping[str, Any]:
    configs = [{**_NEW_CONFIGS[resource_type], **operation}]
    resource = {"resource_type": resource_type, "resource_name": name, "configs": configs}
    return {"resources": [resource], "validate_only": True}


def _described(resource_type: int, name: str) -> Mapping[str, Any]:
    return {"resources": [{"resource_type": resource_type, "resource_name": name, "configuration_keys": None}]}


def _acl(resources: Resources) -> Mapping[str, Any]:
    resource = {"resource_type": _TOPIC, "resource_name": resources.name, "resource_pattern_type": _LITERAL}
    return {**resource, "principal": "User:somebody", "host": "*", "operation": _READ, "permission_type": _ALLOW}


def _acl_filter(resources: Resources) -> Mapping[str, Any]:
    resource = {"resource_type_filter": _TOPIC, "resource_name_filter": resources.name, "pattern_type_filter": _LITERAL}
    return {**resource, "operation": _ANY, "permission_type": _ANY}


def _voter() -> Mapping[str, Any]:
    """Of another cluster, so that nothing changes."""
    return {"cluster_id": "another", "voter_id": _UNKNOWN_BROKER}


def _credential(resources: Resources) -> Mapping[str, Any]:
    user = {"name": f"{resources.name}-new", "mechanism": 2, "iterations": 4096}
    return {"upsertions": [{**user, "salt": b"salt", "salted_password": bytes(64)}]}


def _quota(resources: Resources) -> Mapping[str, Any]:
    entity = [{"entity_type": "user", "entity_name": resources.name}]
    return {
        "entries": [{"entity": entity, "ops": [{"key": "producer_byte_rate", "value": 1e9}]}],
        "validate_only": True,
    }


def _heartbeat(resources: Resources) -> Mapping[str, Any]:
    group = {"group_id": resources.name, "member_id": MEMBER_ID, "member_epoch": 0, "rebalance_timeout": _TIMEOUT}
    return {**group, "subscribed_topic_names": [resources.name], "topic_partitions": []}


def share_reset(resources: Resources) -> Mapping[str, Any]:
    """The fields of an AlterShareGroupOffsets."""
    partitions = [{"partition_index": 0, "start_offset": 0}]
    return {"group_id": resources.name, "topics": [{"topic_name": resources.name, "partitions": partitions}]}


def share_join(resources: Resources) -> Mapping[str, Any]:
    """The fields of a ShareGroupHeartbeat."""
    member = {"group_id": resources.name, "member_id": MEMBER_ID, "member_epoch": 0}
    return {**member, "subscribed_topic_names": [resources.name]}


def _share_session(resources: Resources, **fields: Any) -> Mapping[str, Any]:
    topics = [_by_id(resources, partitions=[{"partition_index": 0}])]
    return {"group_id": resources.name, "member_id": MEMBER_ID, "topics": topics, **fields}


def _share_fetch(resources: Resources) -> Mapping[str, Any]:
    return _share_session(resources, share_session_epoch=0, max_records=1, batch_size=1)


def streams_join(name: str) -> Mapping[str, Any]:
    """A member joins the streams group with this name, and reads the topic with this name."""
    lists = ("state_changelog_topics", "repartition_source_topics", "copartition_groups")
    part = {"subtopology_id": "0", "source_topics": [name], **dict.fromkeys(lists, ())}
    return {
        "group_id": name,
        "member_id": MEMBER_ID,
        "member_epoch": 0,
        "rebalance_timeout": _TIMEOUT,
        **dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks"), ()),
        "topology": {"epoch": 0, "subtopologies": [part]},
    }


def _offset(**topic: Any) -> Mapping[str, Any]:
    return {"topics": [{**topic, "partitions": [{"partition_index": 0, "committed_offset": 0}]}]}


KAFKA_REQUESTS: Final = (
    Row(api="produce", permissions=(WRITE_TOPIC,), request=_produce),
    Row(
        api="produce",
        case="in a transaction",
        permissions=(WRITE_ID, WRITE_TOPIC),
        request=lambda r: {
            **_produce(
                r, producer_id=r.producer_id, producer_epoch=r.producer_epoch, base_sequence=0, transactional=True
            ),
            "transactional_id": r.name,
        },
    ),
    Row(api="fetch", permissions=(READ_TOPIC,), request=_fetch),
    Row(
        api="fetch",
        case="as a replica",
        permissions=(CLUSTER_ACTION,),
        request=lambda r: _fetch(r, replica_state={"replica_id": _UNKNOWN_BROKER}),
    ),
    Row(
        api="list_offsets",
        permissions=(DESCRIBE_TOPIC,),
        request=lambda r: {"replica_id": -1, **_topics(r, "partitions", partition_index=0, timestamp=_LATEST)},
    ),
    Row(api="metadata", permissions=(DESCRIBE_TOPIC,), request=lambda r: {"topics": [{"name": r.name}]}),
    Row(api="metadata", case="by id", permissions=(DESCRIBE_TOPIC,), request=lambda r: {"topics": [_by_id(r)]}),
    Row(
        api="metadata", case="all topics", permissions=(DESCRIBE_TOPIC,), request=lambda _: {"topics": None}, lists=True
    ),
    Row(
        api="metadata",
        case="creates the topic",
        permissions=(DESCRIBE_TOPIC, CREATE_TOPIC),
        request=lambda r: {"topics": [{"name": r.name}], "allow_auto_topic_creation": True},
        has_topic=False,
    ),
    Row(
        api="offset_commit",
        permissions=(READ_GROUP, READ_TOPIC),
        request=lambda r: {"group_id": r.name, "generation_id_or_member_epoch": -1, **_offset(topic_id=r.topic_id)},
    ),
    Row(
        api="offset_fetch",
        permissions=(DESCRIBE_GROUP, DESCRIBE_TOPIC),
        request=lambda r: {"groups": [{"group_id": r.name, "topics": [_by_id(r, partition_indexes=[0])]}]},
    ),
    Row(
        api="find_coordinator",
        case="of a group",
        permissions=(DESCRIBE_GROUP,),
        request=lambda r: {"key_type": 0, "coordinator_keys": [r.name]},
    ),
    Row(
        api="find_coordinator",
        case="of a transactional id",
        permissions=(DESCRIBE_ID,),
        request=lambda r: {"key_type": 1, "coordinator_keys": [r.name]},
    ),
    Row(
        api="join_group",
        permissions=(READ_GROUP,),
        request=lambda r: {
            "group_id": r.name,
            "session_timeout": _TIMEOUT,
            "rebalance_timeout": _TIMEOUT,
            "protocol_type": "consumer",
            "protocols": [{"name": "range"}],
        },
    ),
    Row(api="heartbeat", permissions=(READ_GROUP,), request=_member),
    Row(
        api="leave_group",
        permissions=(READ_GROUP,),
        request=lambda r: {"group_id": r.name, "members": [{"member_id": "unknown"}]},
    ),
    Row(
        api="sync_group",
        permissions=(READ_GROUP,),
        request=lambda r: {**_member(r), "protocol_type": "consumer", "protocol_name": "range"},
    ),
    Row(api="describe_groups", permissions=(DESCRIBE_GROUP,), request=lambda r: {"groups": [r.name]}),
    Row(api="list_groups", permissions=(DESCRIBE_GROUP,), request=lambda _: {}, lists=True),
    Row(api="list_groups", case="all groups", permissions=(DESCRIBE_CLUSTER,), request=lambda _: {}, lists=True),
    Row(api="sasl_handshake", request=lambda _: {"mechanism": MECHANISM}),
    Row(api="api_versions", request=lambda _: {"client_software_name": "test", "client_software_version": "1"}),
    Row(
        api="create_topics",
        permissions=(CREATE_TOPIC, DESCRIBE_TOPIC_CONFIGS),
        request=lambda r: {
            "topics": [{"name": r.name, "num_partitions": 1, "replication_factor": 1}],
            "timeout": _TIMEOUT,
            "validate_only": True,
        },
        has_topic=False,
    ),
    Row(
        api="delete_topics",
        permissions=(DELETE_TOPIC,),
        request=lambda r: {"topics": [{"name": r.name}], "timeout": _TIMEOUT},
    ),
    Row(
        api="delete_topics",
        case="by id",
        permissions=(DELETE_TOPIC,),
        request=lambda r: {"topics": [_by_id(r)], "timeout": _TIMEOUT},
    ),
    Row(
        api="delete_records",
        permissions=(DELETE_TOPIC,),
        request=lambda r: {**_topics(r, "partitions", partition_index=0, offset=0), "timeout": _TIMEOUT},
    ),
    Row(
        api="init_producer_id",
        permissions=(IDEMPOTENT_WRITE,),
        request=lambda _: {"transaction_timeout": TRANSACTION_TIMEOUT},
    ),
    Row(
        api="init_producer_id",
        case="to write to a topic",
        permissions=(WRITE_TOPIC,),
        request=lambda _: {"transaction_timeout": TRANSACTION_TIMEOUT},
    ),
    Row(
        api="init_producer_id",
        case="for transactions",
        permissions=(WRITE_ID,),
        request=lambda r: {"transactional_id": r.name, "transaction_timeout": TRANSACTION_TIMEOUT},
    ),
    Row(
        api="offset_for_leader_epoch",
        permissions=(DESCRIBE_TOPIC,),
        request=lambda r: {"replica_id": -1, "topics": [{"topic": r.name, "partitions": [{"partition": 0}]}]},
    ),
    Row(
        api="add_partitions_to_txn",
        permissions=(WRITE_ID, WRITE_TOPIC),
        version=3,  # later ones are for brokers
        request=lambda r: {
            **{f"v3_and_below_{name}": value for name, value in _producer(r).items()},
            "v3_and_below_topics": [{"name": r.name, "partitions": [0]}],
        },
    ),
    Row(
        api="add_partitions_to_txn",
        case="by a broker",
        permissions=(CLUSTER_ACTION,),
        request=lambda r: {"transactions": [{**_producer(r), "topics": [{"name": r.name, "partitions": [0]}]}]},
    ),
    Row(
        api="add_offsets_to_txn",
        permissions=(WRITE_ID, READ_GROUP),
        request=lambda r: {**_producer(r), "group_id": r.name},
    ),
    Row(api="end_txn", permissions=(WRITE_ID,), request=_producer),
    Row(api="write_txn_markers", permissions=(ALTER_CLUSTER,), request=_marker),
    Row(api="write_txn_markers", case="by a broker", permissions=(CLUSTER_ACTION,), request=_marker),
    Row(
        api="txn_offset_commit",
        permissions=(WRITE_ID, READ_GROUP, READ_TOPIC),
        request=lambda r: {**_producer(r), "group_id": r.name, **_offset(topic_id=r.topic_id)},
    ),
    Row(api="describe_acls", permissions=(DESCRIBE_CLUSTER,), request=_acl_filter),
    Row(api="create_acls", permissions=(ALTER_CLUSTER,), request=lambda r: {"creations": [_acl(r)]}),
    Row(api="delete_acls", permissions=(ALTER_CLUSTER,), request=lambda r: {"filters": [_acl_filter(r)]}),
    Row(
        api="describe_configs",
        case="of a topic",
        permissions=(DESCRIBE_TOPIC_CONFIGS,),
        request=lambda r: _described(_TOPIC, r.name),
    ),
    Row(
        api="describe_configs",
        case="of a broker",
        permissions=(DESCRIBE_CLUSTER_CONFIGS,),
        request=lambda _: _described(_BROKER, "1"),
    ),
    Row(
        api="describe_configs",
        case="of a group",
        permissions=(DESCRIBE_GROUP_CONFIGS,),
        request=lambda r: _described(_GROUP, r.name),
    ),
    Row(
        api="alter_configs",
        case="of a topic",
        permissions=(ALTER_TOPIC_CONFIGS,),
        request=lambda r: _configs(_TOPIC, r.name),
    ),
    Row(
        api="alter_configs",
        case="of all brokers",
        permissions=(ALTER_CLUSTER_CONFIGS,),
        request=lambda _: _configs(_BROKER, ""),
    ),
    Row(
        api="alter_configs",
        case="of a group",
        permissions=(ALTER_GROUP_CONFIGS,),
        request=lambda r: _configs(_GROUP, r.name),
    ),
    Row(
        api="alter_replica_log_dirs",
        permissions=(ALTER_CLUSTER,),
        request=lambda r: {"dirs": [{"path": "/none", "topics": [{"name": r.name, "partitions": [0]}]}]},
    ),
    Row(api="describe_log_dirs", permissions=(DESCRIBE_CLUSTER,), request=lambda _: {"topics": None}),
    Row(api="sasl_authenticate", request=lambda _: {"auth_bytes": b"n,,n=somebody,r=nonce"}),
    Row(
        api="create_partitions",
        permissions=(ALTER_TOPIC,),
        request=lambda r: {"topics": [{"name": r.name, "count": 2}], "timeout": _TIMEOUT, "validate_only": True},
    ),
    Row(api="create_delegation_token", request=lambda _: {}),
    Row(api="renew_delegation_token", request=lambda _: {}),
    Row(api="expire_delegation_token", request=lambda _: {}),
    Row(api="describe_delegation_token", request=lambda _: {}),
    Row(api="delete_groups", permissions=(DELETE_GROUP,), request=lambda r: {"groups_names": [r.name]}),
    Row(
        api="elect_leaders",
        permissions=(ALTER_CLUSTER,),
        request=lambda r: {"topic_partitions": [{"topic": r.name, "partitions": [0]}], "timeout": _TIMEOUT},
    ),
    Row(
        api="incremental_alter_configs",
        case="of a topic",
        permissions=(ALTER_TOPIC_CONFIGS,),
        request=lambda r: _configs(_TOPIC, r.name, config_operation=_SET),
    ),
    Row(
        api="incremental_alter_configs",
        case="of all brokers",
        permissions=(ALTER_CLUSTER_CONFIGS,),
        request=lambda _: _configs(_BROKER, "", config_operation=_SET),
    ),
    Row(
        api="incremental_alter_configs",
        case="of a group",
        permissions=(ALTER_GROUP_CONFIGS,),
        request=lambda r: _configs(_GROUP, r.name, config_operation=_SET),
    ),
    Row(
        api="alter_partition_reassignments",
        permissions=(ALTER_CLUSTER,),
        request=lambda r: {**_topics(r, "partitions", partition_index=0, replicas=None), "timeout": _TIMEOUT},
    ),
    Row(
        api="list_partition_reassignments",
        permissions=(DESCRIBE_CLUSTER,),
        request=lambda _: {"topics": None, "timeout": _TIMEOUT},
    ),
    Row(
        api="offset_delete",
        permissions=(DELETE_GROUP, READ_TOPIC),
        request=lambda r: {"group_id": r.name, **_topics(r, "partitions", partition_index=0)},
    ),
    Row(api="describe_client_quotas", permissions=(DESCRIBE_CLUSTER_CONFIGS,), request=lambda _: {}),
    Row(api="alter_client_quotas", permissions=(ALTER_CLUSTER_CONFIGS,), request=_quota),
    Row(api="describe_user_scram_credentials", permissions=(DESCRIBE_CLUSTER,), request=lambda _: {"users": []}),
    Row(api="alter_user_scram_credentials", permissions=(ALTER_CLUSTER,), request=_credential),
    Row(
        api="describe_quorum",
        permissions=(DESCRIBE_CLUSTER,),
        request=lambda _: {"topics": [{"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}]},
    ),
    Row(
        api="update_features",
        permissions=(ALTER_CLUSTER,),
        request=lambda _: {"feature_updates": [{"feature": "metadata.version", "max_version_level": 1}]},
    ),
    Row(api="add_raft_voter", permissions=(ALTER_CLUSTER,), request=lambda _: {**_voter(), "timeout": _TIMEOUT}),
    Row(api="remove_raft_voter", permissions=(ALTER_CLUSTER,), request=lambda _: _voter()),
    Row(api="describe_cluster", request=lambda _: {}),
    Row(api="describe_producers", permissions=(READ_TOPIC,), request=lambda r: _topics(r, "partition_indexes")),
    Row(api="unregister_broker", permissions=(ALTER_CLUSTER,), request=lambda _: {"broker_id": _UNKNOWN_BROKER}),
    Row(api="describe_transactions", permissions=(DESCRIBE_ID,), request=lambda r: {"transactional_ids": [r.name]}),
    Row(api="list_transactions", permissions=(DESCRIBE_ID,), request=lambda _: {}, lists=True),
    Row(api="consumer_group_heartbeat", permissions=(READ_GROUP, DESCRIBE_TOPIC), request=_heartbeat),
    Row(
        api="consumer_group_describe",
        permissions=(DESCRIBE_GROUP, DESCRIBE_TOPIC),
        request=lambda r: {"group_ids": [r.name]},
    ),
    Row(
        api="share_group_heartbeat",
        permissions=(READ_GROUP, DESCRIBE_TOPIC),
        request=share_join,
        is_of_share_group=True,
    ),
    Row(
        api="share_group_describe",
        permissions=(DESCRIBE_GROUP, DESCRIBE_TOPIC),
        request=lambda r: {"group_ids": [r.name]},
        is_of_share_group=True,
    ),
    Row(api="share_fetch", permissions=(READ_GROUP, READ_TOPIC), request=_share_fetch, is_of_share_group=True),
    Row(
        api="share_acknowledge",
        case="without a session",
        permissions=(READ_GROUP,),
        request=lambda r: _share_session(r, share_session_epoch=1),
        is_of_share_group=True,
    ),
    # The two are sent at the same time, and Apache Kafka throttles requests that follow each other under one id.
    Row(api="get_telemetry_subscriptions", request=lambda _: {"client_instance_id": uuid4()}),
    Row(api="push_telemetry", request=lambda _: {"client_instance_id": UNUSED_ID}),
    Row(api="list_config_resources", permissions=(DESCRIBE_CLUSTER_CONFIGS,), request=lambda _: {}),
    Row(
        api="describe_topic_partitions", permissions=(DESCRIBE_TOPIC,), request=lambda r: {"topics": [{"name": r.name}]}
    ),
    Row(
        api="describe_topic_partitions",
        case="all topics",
        permissions=(DESCRIBE_TOPIC,),
        request=lambda _: {"response_partition_limit": 2000},
        lists=True,
    ),
    Row(
        api="streams_group_heartbeat", permissions=(READ_GROUP, DESCRIBE_TOPIC), request=lambda r: streams_join(r.name)
    ),
    Row(
        api="streams_group_describe",
        permissions=(DESCRIBE_GROUP, DESCRIBE_TOPIC),
        request=lambda r: {"group_ids": [r.name]},
    ),
    Row(
        api="describe_share_group_offsets",
        permissions=(DESCRIBE_GROUP, DESCRIBE_TOPIC),
        request=lambda r: {"groups": [{"group_id": r.name, "topics": [{"topic_name": r.name, "partitions": [0]}]}]},
        is_of_empty_share_group=True,
    ),
    Row(
        api="alter_share_group_offsets",
        permissions=(READ_GROUP, READ_TOPIC),
        request=share_reset,
        is_of_empty_share_group=True,
    ),
    Row(
        api="delete_share_group_offsets",
        permissions=(DELETE_GROUP, READ_TOPIC),
        request=lambda r: {"group_id": r.name, "topics": [{"topic_name": r.name}]},
        is_of_empty_share_group=True,
    ),
    Row(
        api="unregister_controller", permissions=(ALTER_CLUSTER,), request=lambda _: {"controller_id": _UNKNOWN_BROKER}
    ),
)
"""In the order of the API keys."""
