"""The table of APIs: key, name, supported versions and handler. The ApiVersions response is made from it. Pure.

Each API has a handler: the function `handle(request, context)` in the module named after the API. It takes the
request's class from `typed/`, and returns the response or an awaitable of it. It is imported at the first request.

Supported are all versions that Apache Kafka 4.4 serves, and all that Kafka 4.0 has removed (KIP-896), except those of
Produce and Fetch: they carry records in the formats 0 and 1. Where a later version is missing, its row says why.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class Api:
    """One row of the table. `name` is kio's name for the message, and the name of the handler's module."""

    key: int
    name: str
    min_version: int
    max_version: int
    pipelined: bool = False  # may begin before earlier requests of the same API on its connection are answered
    by_hand: bool = False  # the handler decodes and encodes: `handle(frame, position, context)`, see dispatch.py
    has_records: bool = False  # its connection never waits in a run queue, see node/process/scheduler.py
    bulky: bool = False  # carries user data, which may be large
    advertised_min_version: int | None = None  # what the ApiVersions response says instead of `min_version`


_ROWS: Final = (
    # If a broker does not advertise version 0, older librdkafka (such as 2.0.2) assumes that it knows no gzip, snappy
    # or lz4, and sends everything uncompressed. So version 0 is advertised but not served, as in Apache Kafka 4
    # (KAFKA-18659).
    # client case: produce-version-0
    Api(0, "produce", 3, 13, pipelined=True, by_hand=True, has_records=True, bulky=True, advertised_min_version=0),
    Api(1, "fetch", 4, 18, by_hand=True, has_records=True),
    Api(2, "list_offsets", 0, 11),
    Api(3, "metadata", 0, 13),
    Api(8, "offset_commit", 0, 10),
    Api(9, "offset_fetch", 0, 10),
    Api(10, "find_coordinator", 0, 6),
    Api(11, "join_group", 0, 9),
    Api(12, "heartbeat", 0, 4),
    Api(13, "leave_group", 0, 5),
    Api(14, "sync_group", 0, 5, bulky=True),
    Api(15, "describe_groups", 0, 6),
    Api(16, "list_groups", 0, 5),
    Api(17, "sasl_handshake", 0, 1),
    Api(18, "api_versions", 0, 5),
    Api(19, "create_topics", 0, 7),
    Api(20, "delete_topics", 0, 6),
    Api(21, "delete_records", 0, 2),
    Api(22, "init_producer_id", 0, 5),  # 6 is for two-phase commit (KIP-939)
    Api(23, "offset_for_leader_epoch", 0, 4),
    Api(24, "add_partitions_to_txn", 0, 5),
    Api(25, "add_offsets_to_txn", 0, 4),
    Api(26, "end_txn", 0, 5),
    Api(27, "write_txn_markers", 0, 2),
    Api(28, "txn_offset_commit", 0, 6),
    Api(29, "describe_acls", 0, 3),
    Api(30, "create_acls", 0, 3),
    Api(31, "delete_acls", 0, 3),
    Api(32, "describe_configs", 0, 4),
    Api(33, "alter_configs", 0, 2),
    Api(34, "alter_replica_log_dirs", 0, 2),
    Api(35, "describe_log_dirs", 0, 5),
    Api(36, "sasl_authenticate", 0, 2),
    Api(37, "create_partitions", 0, 3),
    Api(38, "create_delegation_token", 0, 3),
    Api(39, "renew_delegation_token", 0, 2),
    Api(40, "expire_delegation_token", 0, 2),
    Api(41, "describe_delegation_token", 0, 3),
    Api(42, "delete_groups", 0, 3),
    Api(43, "elect_leaders", 0, 2),
    Api(44, "incremental_alter_configs", 0, 1),
    Api(45, "alter_partition_reassignments", 0, 1),
    Api(46, "list_partition_reassignments", 0, 0),
    Api(47, "offset_delete", 0, 0),
    Api(48, "describe_client_quotas", 0, 1),
    Api(49, "alter_client_quotas", 0, 1),
    Api(50, "describe_user_scram_credentials", 0, 0),
    Api(51, "alter_user_scram_credentials", 0, 0),
    Api(55, "describe_quorum", 0, 2),
    Api(57, "update_features", 0, 2),
    Api(60, "describe_cluster", 0, 2),
    Api(61, "describe_producers", 0, 0),
    Api(64, "unregister_broker", 0, 0),
    Api(65, "describe_transactions", 0, 0),
    Api(66, "list_transactions", 0, 2),
    Api(68, "consumer_group_heartbeat", 0, 1),
    Api(69, "consumer_group_describe", 0, 1),
    Api(71, "get_telemetry_subscriptions", 0, 0),
    Api(72, "push_telemetry", 0, 0),
    Api(74, "list_config_resources", 0, 1),
    Api(75, "describe_topic_partitions", 0, 0),
    Api(76, "share_group_heartbeat", 1, 1),
    Api(77, "share_group_describe", 1, 1),
    Api(78, "share_fetch", 1, 2, has_records=True),
    Api(79, "share_acknowledge", 1, 2, has_records=True),
    Api(80, "add_raft_voter", 0, 1),
    Api(81, "remove_raft_voter", 0, 0),
    Api(88, "streams_group_heartbeat", 0, 1),
    Api(89, "streams_group_describe", 0, 1),
    Api(90, "describe_share_group_offsets", 0, 1),
    Api(91, "alter_share_group_offsets", 0, 0),
    Api(92, "delete_share_group_offsets", 0, 0),
    Api(94, "unregister_controller", 0, 0),
)

APIS: Final[Mapping[int, Api]] = {row.key: row for row in _ROWS}
