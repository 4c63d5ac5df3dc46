"""Which class or function is on which page of the reference. The pages of the commands need no such list.

A name is relative to the package of its overview page. `Program -crash` leaves out the member `crash`, and
`-__init__` the arguments of a class that users do not create. Each page needs an example in one of its docstrings.
"""

import functools
from typing import Final, NamedTuple


class ApiPage(NamedTuple):
    """A generated page of the reference."""

    path: str  # in docs/reference/, without .md
    title: str
    summary: str  # for the overview page
    names: str = ""  # separated by commas
    module: str = ""  # the page begins with the example in the docstring of this module
    parts: tuple[str, ...] = ()  # of `write_reference.PARTS`


PACKAGES: Final = {"sdk": "klamm.client", "tables": "klamm.tables", "test-kit": "klamm.testing"}
_MESSAGES: Final = "-from_message -to_message"
_ASSIGNOR: Final = "-assign -on_assignment -user_data"


def _admin(path: str, title: str, summary: str, methods: str, values: str) -> ApiPage:
    names = [*(f"Admin.{method}" for method in methods.split()), values]
    return ApiPage(f"sdk/admin-{path}", f"Admin: {title}", summary, ", ".join(names))


# An overview page lists a section with the marker `<!-- generated: NAME -->`.
SECTIONS: Final = {
    "producers": [
        ApiPage(
            "sdk/producer", "Producer", "Sends records.", "Producer, ProducerArguments, TransactionBlock -__init__"
        ),
        ApiPage("sdk/async-producer", "AsyncProducer", "The producer for asyncio.", "AsyncProducer"),
        ApiPage(
            "sdk/delivery-future",
            "DeliveryFuture",
            "The result of a send.",
            "DeliveryFuture -__init__, AsyncDeliveryFuture -__init__, RecordMetadata",
        ),
    ],
    "consumers": [
        ApiPage(
            "sdk/consumer",
            "Consumer",
            "Reads records.",
            "Consumer -run -run_batches -transactional_reads, ConsumerArguments",
        ),
        ApiPage(
            "sdk/consumer-run",
            "Consumer: services",
            "Methods of a consumer that call a handler for each record or batch.",
            "Consumer.run, Consumer.run_batches",
        ),
        ApiPage(
            "sdk/async-consumer", "AsyncConsumer", "The consumer for asyncio.", "AsyncConsumer -transactional_reads"
        ),
        ApiPage("sdk/table-view", "TableView", "Holds the newest value of each key.", "TableView, AsyncTableView"),
        ApiPage("sdk/read", "read", "Returns a range of a topic, and then ends.", "read, async_read"),
        ApiPage(
            "sdk/consumer-record",
            "ConsumerRecord",
            "Records, partitions and offsets.",
            "ConsumerRecord, TopicPartition, OffsetAndMetadata, OffsetAndTimestamp, ConsumerGroupMetadata",
        ),
        ApiPage(
            "sdk/rebalance-listener",
            "ConsumerRebalanceListener",
            "Is told when a consumer gets or loses partitions.",
            "ConsumerRebalanceListener",
        ),
        ApiPage(
            "sdk/assignor",
            "Assignor",
            "Divides partitions among the members of a group.",
            f"""Assignor, AssignableMember, RangePartitionAssignor {_ASSIGNOR}, RoundRobinPartitionAssignor {_ASSIGNOR},
            StickyPartitionAssignor {_ASSIGNOR}, CooperativeStickyAssignor {_ASSIGNOR}""",
        ),
    ],
    "share consumers": [
        ApiPage(
            "sdk/share-consumer", "ShareConsumer", "Takes jobs from a queue.", "ShareConsumer, ShareConsumerArguments"
        ),
        ApiPage(
            "sdk/async-share-consumer", "AsyncShareConsumer", "The share consumer for asyncio.", "AsyncShareConsumer"
        ),
        ApiPage("sdk/job", "Job", "A job and its outcome.", "Job -__init__, Receipt -__init__, LostJob"),
    ],
    "typed events": [
        ApiPage(
            "sdk/registry",
            "Registry",
            "A schema registry for typed events.",
            "klamm.schemas.Registry -reader -rule_check -text_writer -writer",
        ),
    ],
    "admin": [
        ApiPage("sdk/admin", "Admin", "Connects to a cluster, to manage it.", "Admin, CommonArguments"),
        ApiPage("sdk/async-admin", "AsyncAdmin", "The admin client for asyncio.", "AsyncAdmin"),
        _admin(
            "topics",
            "topics",
            "Create, describe and delete topics.",
            "create_topics list_topics describe_topics create_partitions delete_topics",
            "NewTopic, NewPartitions, CreatedTopic, TopicInfo, PartitionInfo, Restore",
        ),
        _admin(
            "records",
            "records",
            "Find offsets, and delete or copy records.",
            "list_offsets delete_records describe_tiers append_copy",
            "PartitionTiers",
        ),
        _admin(
            "settings",
            "settings",
            "Read and change the settings of topics, brokers and groups.",
            "alter_configs describe_configs list_config_resources",
            "ConfigResource, ConfigResourceType, ConfigEntry",
        ),
        _admin(
            "groups",
            "consumer groups",
            "Manage groups and their committed offsets.",
            """list_consumer_group_offsets list_consumer_groups describe_consumer_groups alter_consumer_group_offsets
            delete_consumer_group_offsets remove_members_from_consumer_group delete_consumer_groups
            delete_empty_consumer_groups list_offsets_of_groups""",
            "GroupListing, GroupDescription, MemberDescription",
        ),
        _admin(
            "queues",
            "queues",
            "Set up share groups and delays, and follow their progress.",
            """ensure_queue ensure_delays count_scheduled count_dead_letters list_share_groups
            describe_share_groups list_share_group_offsets list_share_group_snapshots alter_share_group_offsets
            delete_share_group_offsets delete_share_groups""",
            "ShareOffsets, ShareSnapshot, ShareRange, ShareRecordState",
        ),
        _admin(
            "transactions",
            "transactions",
            "Find and abort open transactions.",
            """list_transactions describe_transactions list_open_transactions describe_producers fence_producers
            abort_transaction""",
            "TransactionListing, TransactionDescription, OpenTransaction, ProducerState, AbortTransactionSpec",
        ),
        _admin(
            "cluster",
            "brokers and controllers",
            "Describe the cluster, and add or remove nodes.",
            """describe_cluster describe_traffic set_broker_maintenance unregister_broker add_controller
            remove_controller update_features""",
            """ClusterInfo, BrokerInfo, BrokerAddress, BucketInfo, QuorumInfo, QuorumNodeInfo, Problem, ProblemList,
            HiddenTopics, BrokerTraffic, TopicTraffic, UpgradeType""",
        ),
        _admin(
            "partitions",
            "replicas and leaders",
            "Move partitions between brokers and disks.",
            """alter_partition_reassignments list_partition_reassignments elect_leaders describe_log_dirs
            alter_replica_log_dirs""",
            "Reassignment, LogDirInfo",
        ),
        _admin(
            "damage",
            "damaged records",
            "Handle records that are damaged or were set aside.",
            "list_set_aside read_set_aside drop_set_aside give_up_damaged",
            "SetAsideInfo, SetAsideChunk",
        ),
        _admin(
            "acls",
            "ACLs",
            "Say who may do what, in a cluster that has an authorizer.",
            "create_acls describe_acls delete_acls",
            f"""AccessControlEntry {_MESSAGES}, AccessControlFilter {_MESSAGES}, ResourceType, PatternType, Operation,
            Permission""",
        ),
        _admin(
            "users",
            "users",
            "Manage users and their passwords.",
            """set_password delete_password replace_secret describe_user_scram_credentials export_scram_credentials
            import_scram_credentials""",
            "UserScramCredential, StoredCredential",
        ),
        _admin(
            "clients",
            "clients and quotas",
            "Limit clients, and see their connections and mistakes.",
            "alter_client_quotas describe_client_quotas list_connections list_client_warnings",
            "ClientQuota, ConnectionList, ConnectionInfo, ClientWarningList, ClientWarningInfo",
        ),
    ],
    "tracing and errors": [
        ApiPage(
            "sdk/tracing",
            "Tracing",
            "Clients that write OpenTelemetry spans. They need the extra `otel`, and work like the plain ones.",
            """tracing.Producer, tracing.AsyncProducer, tracing.Consumer, tracing.AsyncConsumer, tracing.ShareConsumer,
            tracing.AsyncShareConsumer""",
            module="klamm.client.tracing",
        ),
        ApiPage(
            "sdk/errors",
            "Errors of the SDK",
            "Each is a `KafkaError` in `klamm.client.errors`. The common ones are also in `klamm.client`.",
            module="klamm.client.errors",
            parts=("errors",),
        ),
    ],
    "tables": [
        ApiPage("tables/scan", "scan", "Reads a topic as a table.", "scan, Scan -__init__"),
        ApiPage("tables/write", "write", "Writes the rows of a DataFrame to a topic.", "write"),
        ApiPage(
            "tables/sink",
            "sink",
            "Copies a topic into an Iceberg table. It needs the extra `iceberg`.",
            "iceberg.sink.sink, iceberg.metrics.Progress -metrics -not_ready -served_at",
        ),
    ],
    "table connections": [
        ApiPage(
            "tables/connection",
            "ConnectionArguments",
            "Addresses, TLS and logins.",
            "connection.ConnectionArguments, RegistrySettings",
        ),
    ],
    "table errors": [
        ApiPage(
            "tables/errors",
            "Errors of tables",
            "Bad records, bad schemas, and failures of the registry or a sink.",
            "InvalidRecordError, InvalidSchemaError, RegistryError, SinkError",
        ),
    ],
    "pytest": [
        ApiPage(
            "test-kit/pytest",
            "The pytest plugin",
            "Fixtures, marks and options.",
            module="klamm.testing.pytest_plugin",
            parts=("fixtures", "marks", "pytest options"),
        ),
    ],
    "kit": [
        ApiPage("test-kit/kit", "Kit", "The object behind the fixture `klamm`.", "Kit -core"),
        ApiPage("test-kit/topic", "Topic", "Seeds and reads a topic.", "Topic -__init__"),
        ApiPage("test-kit/record", "Record", "A record that a test has written or read.", "Record -__init__"),
        ApiPage("test-kit/group", "Group", "Waits for a consumer group, or disturbs it.", "Group -__init__"),
        ApiPage("test-kit/queue", "Queue", "Sends jobs, and waits for them.", "Queue -__init__, DeadLetter -__init__"),
        ApiPage(
            "test-kit/program",
            "Program",
            "Runs, kills and restarts your program.",
            "Program -__init__ -check -close -crash -ports -with_output",
        ),
        ApiPage("test-kit/time", "MovedTime", "Moves the time of the cluster.", "MovedTime -__init__"),
        ApiPage("test-kit/warnings", "ClientWarning", "A mistake of a client.", "ClientWarning, WarningKind"),
        ApiPage(
            "test-kit/waiting",
            "wait_until and eventually",
            "Wait for a condition, or for assertions to pass.",
            "wait_until, eventually, async_wait_until, async_eventually",
        ),
        ApiPage(
            "test-kit/async-kit",
            "AsyncKit",
            "The kit for async tests.",
            """AsyncKit -__init__, AsyncTopic -__init__, AsyncGroup -__init__, AsyncQueue -__init__,
            AsyncProgram -__init__, AsyncMovedTime -__init__, AsyncFault -__init__""",
        ),
    ],
    "faults": [
        ApiPage(
            "test-kit/fault-target",
            "FaultTarget",
            "All that can happen to a request.",
            "fault_target.FaultTarget -__init__ -is_used, klamm.faults.fault_rule.RequestFilter",
        ),
        ApiPage("test-kit/fault", "Fault", "Waits for a fault, and releases or removes it.", "Fault -__init__"),
        ApiPage(
            "test-kit/fault-rule",
            "FaultRule",
            "A fault as a value.",
            f"""FaultRule {_MESSAGES} -fails -fails_whole_response, Selector -matches -selects,
            Action -hits_response -holds -interrupts -only_slows""",
        ),
        ApiPage("test-kit/bucket", "Bucket", "Faults of object storage.", "Bucket -__init__"),
        ApiPage(
            "test-kit/seen-request",
            "SeenRequest",
            "A request that the cluster has seen.",
            f"SeenRequest -__init__ {_MESSAGES}, SeenPartition -__init__",
        ),
    ],
    "clusters and errors": [
        ApiPage(
            "test-kit/local-cluster",
            "LocalCluster",
            "A cluster of local processes, or in a container.",
            """LocalCluster -before_disruption -control -layout -observer -kill -pause -resume -cut_off -reconnect,
            container.KlammContainer""",
        ),
        ApiPage(
            "test-kit/local-cluster-faults",
            "LocalCluster: faults",
            "Methods of a local cluster that kill, pause or cut off a node.",
            "LocalCluster.kill, LocalCluster.pause, LocalCluster.resume, LocalCluster.cut_off, LocalCluster.reconnect",
        ),
        ApiPage(
            "test-kit/errors",
            "Errors of the test kit",
            "What the kit raises when a wait, a program or the cluster fails.",
            """WaitTimeoutError, DeliveryError, ProgramError, klamm.deploy.machine.errors.DeployError,
            klamm.deploy.machine.errors.ClusterStateError""",
        ),
    ],
}
API_PAGES: Final = [page for section in SECTIONS.values() for page in section]


def names_on(page: ApiPage) -> dict[str, list[str]]:
    """Returns the path of each class, function or method on a page, with the members to leave out."""
    package = PACKAGES[page.path.partition("/")[0]]
    entries = (entry.replace("-", "").split() for entry in page.names.split(",") if entry)
    return {name if name.startswith("klamm.") else f"{package}.{name}": left_out for name, *left_out in entries}


@functools.cache
def documented() -> dict[str, list[str]]:
    """Returns `names_on` for all pages."""
    return {path: left_out for page in API_PAGES for path, left_out in names_on(page).items()}
