"""Every gRPC method that a broker has for clients, with a valid request and the permissions that it needs."""

from typing import Any, Final

from contract.access_by_request.row import (
    ALTER_CLUSTER,
    ALTER_CLUSTER_CONFIGS,
    ALTER_TOPIC,
    ALTER_TOPIC_CONFIGS,
    CREATE_TOPIC,
    DELETE_GROUP,
    DELETE_TOPIC,
    DESCRIBE_CLUSTER,
    DESCRIBE_CLUSTER_CONFIGS,
    DESCRIBE_GROUP,
    DESCRIBE_ID,
    DESCRIBE_TOPIC,
    DESCRIBE_TOPIC_CONFIGS,
    IDEMPOTENT_WRITE,
    READ_GROUP,
    READ_TOPIC,
    WRITE_ID,
    WRITE_TOPIC,
    Resources,
    Row,
)
from harness.record_batches import YESTERDAY_MS, record_batch
from klamm.cluster.security.acls import Operation, PatternType, Permission, ResourceType
from klamm.proto import broker_pb2 as messages
from klamm.proto import command_pb2 as commands
from klamm.proto import share_offsets_pb2 as shares
from klamm.proto.cuts_pb2 import TakeCutRequest
from klamm.proto.digest_pb2 import DigestReplicaRequest
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_TOPIC
from klamm.proto.security_pb2 import (
    AccessControlEntry,
    AccessControlFilter,
    ClientQuota,
    QuotaEntityPart,
    ScramCredential,
)

_TIMEOUT_MS: Final = 10_000
_UNKNOWN_BROKER: Final = 99
_SCRAM_SHA_512: Final = 2


def _partition(r: Resources) -> commands.TopicPartitionReference:
    return commands.TopicPartitionReference(topic=r.name, partition=0)


def _produce(r: Resources) -> messages.ProduceRequest:
    partition = messages.PartitionProduceRequest(
        topic=r.name, current_leader_epoch=-1, records=bytes(record_batch(timestamps=YESTERDAY_MS))
    )
    return messages.ProduceRequest(request_id=1, acks=-1, timeout_ms=_TIMEOUT_MS, partitions=[partition])


def _append_copy(r: Resources) -> messages.AppendCopyRequest:
    return messages.AppendCopyRequest(topic=r.name, topic_id=bytes(16), expected_end=-1)


def _fetch(r: Resources) -> messages.FetchRequest:
    partition = messages.PartitionFetchRequest(
        topic=r.name, current_leader_epoch=-1, last_fetched_epoch=-1, partition_max_bytes=1000
    )
    return messages.FetchRequest(max_bytes=1000, partitions=[partition])


def _list_offsets(r: Resources) -> messages.ListOffsetsRequest:
    partition = messages.PartitionListOffsetsRequest(topic=r.name, current_leader_epoch=-1, timestamp=-1)
    return messages.ListOffsetsRequest(partitions=[partition])


def _init_producer_id(r: Resources, transactional_id: str = "") -> messages.InitProducerIdRequest:
    return messages.InitProducerIdRequest(
        producer_id=-1, producer_epoch=-1, transactional_id=transactional_id, transaction_timeout_ms=_TIMEOUT_MS
    )


def _producer(r: Resources) -> dict[str, Any]:
    return {"transactional_id": r.name, "producer_id": r.producer_id, "producer_epoch": r.producer_epoch}


def _offsets(r: Resources) -> messages.OffsetCommitRequest:
    offset = messages.OffsetToCommit(topic=r.name, leader_epoch=-1)
    return messages.OffsetCommitRequest(group_id=r.name, generation_id=-1, offsets=[offset])


def _member(r: Resources) -> dict[str, Any]:
    return {"group_id": r.name, "generation_id": 1, "member_id": "unknown"}


def _entry(r: Resources) -> AccessControlEntry:
    return AccessControlEntry(
        resource_type=ResourceType.TOPIC,
        pattern_type=PatternType.LITERAL,
        resource_name=r.name,
        principal="User:somebody",
        host="*",
        operation=Operation.READ,
        permission=Permission.ALLOW,
    )


def _filter(r: Resources) -> AccessControlFilter:
    any_of = {"operation": 1, "permission": 1}
    return AccessControlFilter(resource_type=ResourceType.TOPIC, pattern_type=3, resource_name=r.name, **any_of)


def _new_user(r: Resources) -> messages.UserScramCredentialUpsertion:
    credential = messages.UserScramCredential(user=f"{r.name}-new", mechanism=_SCRAM_SHA_512, iterations=4096)
    return messages.UserScramCredentialUpsertion(credential=credential, salt=b"salt", salted_password=bytes(64))


def _stored_user(r: Resources) -> commands.AlterScramCredentialsCommand:
    keys = {"salt": b"salt", "stored_key": bytes(64), "server_key": bytes(64)}
    credential = ScramCredential(user=f"{r.name}-new", mechanism=_SCRAM_SHA_512, iterations=4096, **keys)
    return commands.AlterScramCredentialsCommand(upsertions=[credential])


def _quota(r: Resources) -> ClientQuota:
    return ClientQuota(entity=[QuotaEntityPart(type="user", name=r.name)], key="producer_byte_rate", value=1e9)


def _new_configs(r: Resources) -> commands.AlterConfigsResource:
    return commands.AlterConfigsResource(
        resource_type=CONFIG_RESOURCE_TOPIC,
        resource_name=r.name,
        configs=[commands.AlterableConfig(name="retention.ms", value="50000")],
    )


def _change(name: str, **command: Any) -> Any:
    """A request that passes a command on to the controllers."""
    made = getattr(commands, f"{name}Command")(**command)
    return getattr(messages, f"{name}Request")(command=made, timeout_ms=_TIMEOUT_MS)


GRPC_CALLS: Final = (
    Row(api="Produce", permissions=(WRITE_TOPIC,), request=_produce),
    Row(api="ProduceStream", permissions=(WRITE_TOPIC,), request=_produce),
    Row(api="Fetch", permissions=(READ_TOPIC,), request=_fetch),
    Row(api="FetchStream", permissions=(READ_TOPIC,), request=_fetch),
    Row(api="DigestReplica", permissions=(READ_TOPIC,), request=lambda r: DigestReplicaRequest(topic=r.name)),
    Row(api="ListOffsets", permissions=(DESCRIBE_TOPIC,), request=_list_offsets),
    Row(api="GetMetadata", permissions=(DESCRIBE_TOPIC,), request=lambda r: messages.MetadataRequest(topics=[r.name])),
    Row(
        api="GetMetadata",
        case="all topics",
        permissions=(DESCRIBE_TOPIC,),
        request=lambda _: messages.MetadataRequest(all_topics=True),
        lists=True,
    ),
    Row(
        api="GetMetadata",
        case="creates the topic",
        permissions=(DESCRIBE_TOPIC, CREATE_TOPIC),
        request=lambda r: messages.MetadataRequest(topics=[r.name], allow_auto_topic_creation=True),
        has_topic=False,
    ),
    Row(api="InitProducerId", permissions=(IDEMPOTENT_WRITE,), request=_init_producer_id),
    Row(api="InitProducerId", case="to write to a topic", permissions=(WRITE_TOPIC,), request=_init_producer_id),
    Row(
        api="InitProducerId",
        case="for transactions",
        permissions=(WRITE_ID,),
        request=lambda r: _init_producer_id(r, r.name),
    ),
    Row(api="DescribeCluster", request=lambda _: messages.DescribeClusterRequest()),
    Row(
        api="EndTransaction",
        permissions=(WRITE_ID,),
        request=lambda r: messages.EndTransactionRequest(**_producer(r)),
    ),
    Row(
        api="HoldProducerSession",
        permissions=(WRITE_ID,),
        # Another producer's: the broker would not answer the right one before it is fenced.
        request=lambda r: messages.ProducerHeartbeat(transactional_id=r.name, producer_id=r.producer_id + 1),
    ),
    Row(
        api="CommitTransactionOffsets",
        permissions=(WRITE_ID, READ_GROUP, READ_TOPIC),
        request=lambda r: messages.CommitTransactionOffsetsRequest(**_producer(r), offsets=_offsets(r)),
    ),
    Row(
        api="ListTransactions",
        permissions=(DESCRIBE_ID,),
        request=lambda _: messages.ListTransactionsRequest(),
        lists=True,
    ),
    Row(
        api="DescribeTransactions",
        permissions=(DESCRIBE_ID,),
        request=lambda r: messages.DescribeTransactionsRequest(transactional_ids=[r.name]),
    ),
    Row(
        api="DescribeProducers",
        permissions=(READ_TOPIC,),
        request=lambda r: messages.DescribeProducersRequest(partitions=[_partition(r)]),
    ),
    Row(
        api="AbortTransaction",
        permissions=(ALTER_CLUSTER,),
        request=lambda r: messages.AbortTransactionRequest(partition=_partition(r), producer_id=1),
    ),
    Row(
        api="CreateTopics",
        permissions=(CREATE_TOPIC,),
        request=lambda r: _change(
            "CreateTopics",
            topics=[commands.CreatableTopic(name=r.name, num_partitions=1, replication_factor=1)],
            validate_only=True,
        ),
        has_topic=False,
    ),
    Row(
        api="DeleteTopics",
        permissions=(DELETE_TOPIC,),
        request=lambda r: _change("DeleteTopics", topics=[commands.TopicReference(name=r.name)]),
    ),
    Row(
        api="CreatePartitions",
        permissions=(ALTER_TOPIC,),
        request=lambda r: _change(
            "CreatePartitions", topics=[commands.CreatePartitionsTopic(name=r.name, count=2)], validate_only=True
        ),
    ),
    Row(
        api="DescribeConfigs",
        permissions=(DESCRIBE_TOPIC_CONFIGS,),
        request=lambda r: messages.DescribeConfigsRequest(
            resources=[messages.ConfigResource(resource_type=CONFIG_RESOURCE_TOPIC, resource_name=r.name)]
        ),
    ),
    Row(
        api="IncrementalAlterConfigs",
        permissions=(ALTER_TOPIC_CONFIGS,),
        request=lambda r: _change("IncrementalAlterConfigs", resources=[_new_configs(r)], validate_only=True),
    ),
    Row(
        api="ElectLeaders",
        permissions=(ALTER_CLUSTER,),
        request=lambda r: _change("ElectLeaders", partitions=[_partition(r)]),
    ),
    Row(
        api="AlterPartitionReassignments",
        permissions=(ALTER_CLUSTER,),
        request=lambda r: _change(
            "AlterPartitionReassignments", partitions=[commands.ReassignablePartition(topic=r.name, cancel=True)]
        ),
    ),
    Row(
        api="ListPartitionReassignments",
        permissions=(DESCRIBE_CLUSTER,),
        request=lambda _: messages.ListPartitionReassignmentsRequest(),
    ),
    Row(
        api="UnregisterBroker",
        permissions=(ALTER_CLUSTER,),
        request=lambda _: messages.UnregisterBrokerRequest(broker_id=_UNKNOWN_BROKER, timeout_ms=_TIMEOUT_MS),
    ),
    Row(
        api="SetBrokerMaintenance",
        permissions=(ALTER_CLUSTER,),
        request=lambda _: messages.SetBrokerMaintenanceRequest(
            command=commands.SetBrokerMaintenanceCommand(broker_id=_UNKNOWN_BROKER), timeout_ms=_TIMEOUT_MS
        ),
    ),
    Row(
        api="AddController",
        permissions=(ALTER_CLUSTER,),
        request=lambda _: messages.AddControllerRequest(
            command=commands.AddControllerCommand(controller_id=-1), timeout_ms=_TIMEOUT_MS
        ),
    ),
    Row(
        api="RemoveController",
        permissions=(ALTER_CLUSTER,),
        request=lambda _: messages.RemoveControllerRequest(
            command=commands.RemoveControllerCommand(controller_id=-1), timeout_ms=_TIMEOUT_MS
        ),
    ),
    Row(
        api="UpdateFeatures",
        permissions=(ALTER_CLUSTER,),
        request=lambda _: messages.UpdateFeaturesRequest(
            command=commands.UpdateFeaturesCommand(metadata_version=1), timeout_ms=_TIMEOUT_MS
        ),
    ),
    Row(
        api="DescribeLogDirs",
        permissions=(DESCRIBE_CLUSTER,),
        request=lambda _: messages.DescribeLogDirsRequest(),
    ),
    Row(
        api="AlterReplicaLogDirs", permissions=(ALTER_CLUSTER,), request=lambda _: messages.AlterReplicaLogDirsRequest()
    ),
    Row(api="ListSetAside", permissions=(DESCRIBE_CLUSTER,), request=lambda _: messages.ListSetAsideRequest()),
    Row(
        api="ReadSetAside",
        permissions=(DESCRIBE_CLUSTER, READ_TOPIC),
        request=lambda r: messages.ReadSetAsideRequest(reference=messages.SetAsideReference(topic=r.name)),
    ),
    Row(
        api="DropSetAside",
        permissions=(ALTER_CLUSTER, DELETE_TOPIC),
        request=lambda r: messages.DropSetAsideRequest(reference=messages.SetAsideReference(topic=r.name)),
    ),
    Row(
        api="ListClientWarnings",
        permissions=(DESCRIBE_CLUSTER,),
        request=lambda _: messages.ListClientWarningsRequest(),
    ),
    Row(
        api="DeleteRecords",
        permissions=(DELETE_TOPIC,),
        request=lambda r: messages.DeleteRecordsRequest(
            partitions=[messages.DeleteRecordsRequest.Partition(topic=r.name)], timeout_ms=_TIMEOUT_MS
        ),
    ),
    Row(api="AppendCopy", permissions=(ALTER_CLUSTER,), request=_append_copy),
    Row(api="AppendLargeCopy", permissions=(ALTER_CLUSTER,), request=_append_copy),
    Row(api="TakeCut", permissions=(DESCRIBE_CLUSTER,), request=lambda _: TakeCutRequest(timeout_ms=_TIMEOUT_MS)),
    Row(
        api="DescribeTraffic",
        permissions=(DESCRIBE_TOPIC,),
        request=lambda _: messages.DescribeTrafficRequest(),
        lists=True,
    ),
    Row(api="ListConnections", permissions=(DESCRIBE_CLUSTER,), request=lambda _: messages.ListConnectionsRequest()),
    Row(
        api="GiveUpDamaged", permissions=(DELETE_TOPIC,), request=lambda r: messages.GiveUpDamagedRequest(topic=r.name)
    ),
    Row(
        api="DescribeAcls",
        permissions=(DESCRIBE_CLUSTER,),
        request=lambda r: messages.DescribeAclsRequest(filter=_filter(r)),
    ),
    Row(
        api="DescribeRights",
        permissions=(DESCRIBE_CLUSTER,),
        request=lambda _: messages.DescribeRightsRequest(principal="User:somebody"),
    ),
    Row(api="CreateAcls", permissions=(ALTER_CLUSTER,), request=lambda r: _change("CreateAcls", entries=[_entry(r)])),
    Row(api="DeleteAcls", permissions=(ALTER_CLUSTER,), request=lambda r: _change("DeleteAcls", filters=[_filter(r)])),
    Row(
        api="DescribeUserScramCredentials",
        permissions=(DESCRIBE_CLUSTER,),
        request=lambda _: messages.DescribeUserScramCredentialsRequest(),
    ),
    Row(
        api="AlterUserScramCredentials",
        permissions=(ALTER_CLUSTER,),
        request=lambda r: messages.AlterUserScramCredentialsRequest(upsertions=[_new_user(r)], timeout_ms=_TIMEOUT_MS),
    ),
    Row(
        api="ExportScramCredentials",
        case="by anybody but a super user",
        request=lambda r: messages.ExportScramCredentialsRequest(users=[r.name]),
    ),
    Row(
        api="ImportScramCredentials",
        permissions=(ALTER_CLUSTER,),
        request=lambda r: messages.ImportScramCredentialsRequest(command=_stored_user(r), timeout_ms=_TIMEOUT_MS),
    ),
    Row(
        api="ReplaceSecret",
        permissions=(ALTER_CLUSTER,),
        request=lambda _: messages.ReplaceSecretRequest(timeout_ms=_TIMEOUT_MS),
    ),
    Row(
        api="ListConfigResources",
        permissions=(DESCRIBE_CLUSTER_CONFIGS,),
        request=lambda _: messages.ListConfigResourcesRequest(),
    ),
    Row(
        api="DescribeClientQuotas",
        permissions=(DESCRIBE_CLUSTER_CONFIGS,),
        request=lambda _: messages.DescribeClientQuotasRequest(),
    ),
    Row(
        api="AlterClientQuotas",
        permissions=(ALTER_CLUSTER_CONFIGS,),
        request=lambda r: _change("AlterClientQuotas", quotas=[_quota(r)], validate_only=True),
    ),
    Row(
        api="FindCoordinator",
        case="of a group",
        permissions=(DESCRIBE_GROUP,),
        request=lambda r: messages.FindCoordinatorRequest(group_ids=[r.name]),
    ),
    Row(
        api="FindCoordinator",
        case="of a transactional id",
        permissions=(DESCRIBE_ID,),
        request=lambda r: messages.FindCoordinatorRequest(group_ids=[r.name], coordinator_type=messages.TRANSACTION),
    ),
    Row(
        api="JoinGroup",
        permissions=(READ_GROUP,),
        request=lambda r: messages.JoinGroupRequest(
            group_id=r.name,
            protocol_type="consumer",
            protocols=[messages.GroupProtocol(name="range")],
            session_timeout_ms=_TIMEOUT_MS,
            rebalance_timeout_ms=_TIMEOUT_MS,
        ),
    ),
    Row(api="SyncGroup", permissions=(READ_GROUP,), request=lambda r: messages.SyncGroupRequest(**_member(r))),
    Row(api="Heartbeat", permissions=(READ_GROUP,), request=lambda r: messages.HeartbeatRequest(**_member(r))),
    Row(
        api="LeaveGroup",
        permissions=(READ_GROUP,),
        request=lambda r: messages.LeaveGroupRequest(
            group_id=r.name, members=[messages.LeavingMember(member_id="unknown")]
        ),
    ),
    Row(api="OffsetCommit", permissions=(READ_GROUP, READ_TOPIC), request=_offsets),
    Row(
        api="OffsetFetch",
        permissions=(DESCRIBE_GROUP, DESCRIBE_TOPIC),
        request=lambda r: messages.OffsetFetchRequest(group_id=r.name, partitions=[_partition(r)]),
    ),
    Row(
        api="OffsetDelete",
        permissions=(DELETE_GROUP, READ_TOPIC),
        request=lambda r: messages.OffsetDeleteRequest(group_id=r.name, partitions=[_partition(r)]),
    ),
    Row(api="ListGroups", permissions=(DESCRIBE_GROUP,), request=lambda _: messages.ListGroupsRequest(), lists=True),
    Row(
        api="DescribeGroups",
        permissions=(DESCRIBE_GROUP,),
        request=lambda r: messages.DescribeGroupsRequest(group_ids=[r.name]),
    ),
    Row(
        api="DeleteGroups",
        permissions=(DELETE_GROUP,),
        request=lambda r: messages.DeleteGroupsRequest(group_ids=[r.name]),
    ),
    Row(
        api="DescribeShareGroupOffsets",
        permissions=(DESCRIBE_GROUP, DESCRIBE_TOPIC),
        request=lambda r: shares.DescribeShareGroupOffsetsRequest(group_id=r.name, partitions=[_partition(r)]),
        is_of_empty_share_group=True,
    ),
    Row(
        api="AlterShareGroupOffsets",
        permissions=(READ_GROUP, READ_TOPIC),
        request=lambda r: shares.AlterShareGroupOffsetsRequest(
            group_id=r.name, partitions=[shares.SharePartitionReset(topic=r.name)]
        ),
        is_of_empty_share_group=True,
    ),
    Row(
        api="DeleteShareGroupOffsets",
        permissions=(DELETE_GROUP, READ_TOPIC),
        request=lambda r: shares.DeleteShareGroupOffsetsRequest(group_id=r.name, topics=[r.name]),
        is_of_empty_share_group=True,
    ),
    Row(
        api="Publish", permissions=(WRITE_TOPIC,), request=lambda r: {"topic": r.name, "records": [{"value": b"plain"}]}
    ),
    Row(api="Read", permissions=(READ_TOPIC,), request=lambda r: {"topic": r.name}),
    Row(
        api="TakeJobs",
        is_of_share_group=True,
        permissions=(READ_GROUP, READ_TOPIC),
        request=lambda r: {"subscription": {"group": r.name, "topics": [r.name]}},
    ),
)
"""In the order of broker.proto and records.proto. `over_grpc.py` adds `Login` and the standard methods."""
