"""Reads the cluster that is copied, over Kafka's protocol. Only `set_topic_setting` changes anything there.

The versions of the requests are those that Apache Kafka serves from 3.1 on. Fetches name topics by their ids (KIP-516),
so a topic that was created again is never mistaken for the old one.
"""

import ssl
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final, NamedTuple
from uuid import UUID

from kio.index import load_response_from_request
from kio.schema.api_versions.v0.request import ApiVersionsRequest
from kio.schema.consumer_group_describe.v0.request import ConsumerGroupDescribeRequest
from kio.schema.describe_acls.v2.request import DescribeAclsRequest
from kio.schema.describe_client_quotas.v1.request import DescribeClientQuotasRequest
from kio.schema.describe_configs.v4.request import DescribeConfigsRequest, DescribeConfigsResource
from kio.schema.describe_groups.v5.request import DescribeGroupsRequest
from kio.schema.describe_log_dirs.v2.request import DescribeLogDirsRequest
from kio.schema.describe_share_group_offsets.v0.request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from kio.schema.describe_user_scram_credentials.v0.request import DescribeUserScramCredentialsRequest
from kio.schema.fetch.v13.request import FetchPartition, FetchRequest, FetchTopic
from kio.schema.find_coordinator.v3.request import FindCoordinatorRequest
from kio.schema.incremental_alter_configs.v1 import request as alter_configs
from kio.schema.list_config_resources.v1.request import ListConfigResourcesRequest
from kio.schema.list_groups.v4.request import ListGroupsRequest
from kio.schema.list_offsets.v6 import request as list_offsets_v6
from kio.schema.list_offsets.v8 import request as list_offsets_v8
from kio.schema.list_transactions.v0.request import ListTransactionsRequest
from kio.schema.metadata.v12.request import MetadataRequest, MetadataRequestTopic
from kio.schema.offset_fetch.v7.request import OffsetFetchRequest

from ..client.admin.security import ClientQuota
from ..client.queue_settings import author_keys
from ..client.security import OAUTHBEARER
from ..client.structs import EARLIEST, LATEST, BrokerAddress, ConfigResourceType, OffsetAndMetadata
from ..kafka_client.client_settings import ClientSettings
from ..kafka_client.connection import Connection, check
from ..proto.access_control import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from ..proto.command_pb2 import ALTER_CONFIG_DELETE, ALTER_CONFIG_SET
from ..proto.consumer_protocol import CONSUMER_PROTOCOL_TYPE, ConsumerProtocolError, ConsumerProtocolSubscription
from ..proto.errors import (
    ErrorCode,
    GroupIdNotFoundError,
    KafkaConfigurationError,
    KafkaError,
    LeaderNotAvailableError,
    NetworkError,
    OffsetNotAvailableError,
    error_for,
)
from ..proto.identifiers import NONE_ID, TopicPartition
from ..proto.refusals import REFUSED_RESOURCE, refusal_text

PATIENCE_S: Final = 60.0
"""How long an error that may pass is retried before a command gives up."""
RETRY_S: Final = 0.3
WITHOUT_MEMBERS: Final = ("Empty", "Dead")
"""The states of a group that is not running."""
PARTITION_BYTES: Final = 2 << 20
_FETCH_BYTES: Final = 8 << 20
"""With one fetch at a time for each broker, this bounds the memory of a copy."""
_RESOURCES_PER_REQUEST: Final = 200
_TOPIC_CONFIG: Final = 1
_DEFAULT_CONFIG: Final = 5
_GROUP_CONFIG: Final = 8
_ANY: Final = 1
_EARLIEST_LOCAL: Final = -4
_ABOUT_SETTINGS: Final = (DescribeClientQuotasRequest, ListConfigResourcesRequest)
OFFSETS_TOPIC: Final = "__consumer_offsets"


class SourceTopic(NamedTuple):
    """A topic of the source.

    `settings` has the effective values, and `set_names` those that somebody has set, for the topic or a broker.
    `own_names` are those that were set for the topic.
    """

    topic_id: UUID
    partitions: int
    settings: Mapping[str, str]
    set_names: frozenset[str]
    error: str  # why it cannot be read, or ""
    own_names: frozenset[str] = frozenset()


class SourceGroup(NamedTuple):
    """A consumer group with its committed offsets, or a share group with its start offsets."""

    name: str
    is_share_group: bool
    has_members: bool
    offsets: Mapping[TopicPartition, OffsetAndMetadata]


class Bounds(NamedTuple):
    """The log start offset, the last stable offset and the high watermark of a partition."""

    start: int
    stable: int
    end: int


class Position(NamedTuple):
    """Where to fetch. `epoch` is the source's leader epoch of the batch before it (KIP-320)."""

    topic_id: UUID
    offset: int
    epoch: int = NONE_ID


class AbortedTransaction(NamedTuple):
    """A transaction whose records a reader of committed records must skip."""

    first_offset: int
    producer_id: int


class Fetched(NamedTuple):
    """The result of a fetch for one partition. The last batch in `records` may be truncated."""

    records: bytes
    bounds: Bounds
    aborted: Sequence[AbortedTransaction] = ()
    diverged_at: int = NONE_ID

    def require_records(self, partition: TopicPartition, offset: int) -> None:
        """Checks a read below the end of a log, which is empty while the broker still waits for its bucket.

        :raises OffsetNotAvailableError: it is empty, and must be repeated
        """
        if not self.records:
            raise OffsetNotAvailableError(f"offset {offset} of {partition} has not arrived from the bucket yet")


class _Leader(NamedTuple):
    topic_id: UUID
    epoch: int
    broker_id: int


class Source:
    """The cluster that is copied. Any thread may call it, and all methods raise `KafkaError`."""

    def __init__(self, settings: ClientSettings) -> None:
        self._settings = settings
        self._idle: defaultdict[BrokerAddress, list[Connection]] = defaultdict(list)
        self._brokers: dict[int, BrokerAddress] = {}
        self._leaders: dict[TopicPartition, _Leader] = {}
        self._closed = threading.Event()
        self.cluster_id = ""  # the first connection sets it
        self.refresh()

    def close(self) -> None:
        self._closed.set()
        for address in list(self._idle):
            self._disconnect(address)

    def refresh(self) -> Any:
        """Learns the brokers and the leaders, and returns the metadata."""
        metadata = self._ask_any(_build(MetadataRequest, topics=None, include_topic_authorized_operations=True))
        self._brokers = {broker.node_id: BrokerAddress(broker.host, broker.port) for broker in metadata.brokers}
        for topic in metadata.topics:
            for partition in topic.partitions:
                name = TopicPartition(topic.name, partition.partition_index)
                known = self._leaders.get(name)
                # A leader that was replaced may lack records, which would look like a truncation.
                if known is None or known.topic_id != topic.topic_id or known.epoch <= partition.leader_epoch:
                    self._leaders[name] = _Leader(topic.topic_id, partition.leader_epoch, partition.leader_id)
        return metadata

    def patiently[T](self, call: Callable[[], T]) -> T:
        """Repeats a call, with new metadata, while it fails for a reason that may pass."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                return call()
            except KafkaError as error:
                if not error.retriable or time.monotonic() > deadline or self._closed.wait(RETRY_S):
                    raise
            with suppress(NetworkError):
                self.refresh()

    # --- topics and records ----------------------------------------------------------------------------------

    def topics(self, is_wanted: Callable[[str], bool]) -> dict[str, SourceTopic]:
        """Returns the topics that this user may describe, without the internal ones."""
        listed = {
            topic.name: topic for topic in self.refresh().topics if not topic.is_internal and is_wanted(topic.name)
        }
        topics = {}
        for result in self._configs(ConfigResourceType.TOPIC, list(listed)):
            topic = listed[result.resource_name]
            error = ""
            allowed = topic.topic_authorized_operations  # negative if the broker does not say
            may_read = allowed < 0 or bool(allowed & (1 << Operation.READ))
            if result.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED or not may_read:
                missing = Operation.DESCRIBE_CONFIGS if may_read else Operation.READ
                error = f"{refusal_text(self._user(), missing, ResourceType.TOPIC, topic.name)} at the source"
            elif result.error_code or topic.topic_id is None:
                error = f"the source does not describe it: {result.error_message or 'it has no id'}"
            settings = {entry.name: entry.value for entry in result.configs if entry.value is not None}
            set_names = frozenset(entry.name for entry in result.configs if entry.config_source != _DEFAULT_CONFIG)
            own_names = frozenset(entry.name for entry in result.configs if entry.config_source == _TOPIC_CONFIG)
            partitions = len(topic.partitions)
            topics[topic.name] = SourceTopic(topic.topic_id, partitions, settings, set_names, error, own_names)
        return topics

    def forbidden_names(self, names: Collection[str]) -> set[str]:
        """Returns the names that this user may not describe, whether or not a topic has them."""
        forbidden = set()
        listed = sorted(names)
        for start in range(0, len(listed), _RESOURCES_PER_REQUEST):
            request = _build(
                MetadataRequest,
                topics=tuple(
                    _build(MetadataRequestTopic, topic_id=None, name=name)
                    for name in listed[start : start + _RESOURCES_PER_REQUEST]
                ),
                allow_auto_topic_creation=False,
                include_topic_authorized_operations=False,
            )
            for topic in self._ask_any(request).topics:
                if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                    forbidden.add(topic.name)
        return forbidden

    def set_topic_setting(self, topic: str, name: str, value: str | None) -> None:
        """Changes one setting of a topic. None removes it."""
        operation = ALTER_CONFIG_DELETE if value is None else ALTER_CONFIG_SET
        change = _build(alter_configs.AlterableConfig, name=name, config_operation=operation, value=value)
        resource = _build(
            alter_configs.AlterConfigsResource,
            resource_type=int(ConfigResourceType.TOPIC),
            resource_name=topic,
            configs=(change,),
        )
        request = alter_configs.IncrementalAlterConfigsRequest(resources=(resource,), validate_only=False)
        [result] = self._ask_any(request).responses
        self._check(result, f"{topic} at the source", Operation.ALTER_CONFIGS, topic)

    def leader_of(self, partition: TopicPartition) -> int:
        """Returns the id of the broker that leads the partition, or -1."""
        return self._leaders[partition].broker_id

    def fetch(
        self, broker_id: int, positions: Mapping[TopicPartition, Position], wait_ms: int, *, committed: bool = False
    ) -> dict[TopicPartition, Fetched | KafkaError]:
        """Fetches from one leader. Only the first partition with records is sure to get a large batch."""
        topics = []
        for name, position in positions.items():
            partition = _build(
                FetchPartition,
                partition=name.partition,
                current_leader_epoch=self._leaders[name].epoch,
                fetch_offset=position.offset,
                last_fetched_epoch=position.epoch,
                partition_max_bytes=PARTITION_BYTES,
            )
            topics.append(_build(FetchTopic, topic_id=position.topic_id, partitions=(partition,)))
        request = _build(
            FetchRequest,
            max_wait=timedelta(milliseconds=wait_ms),
            min_bytes=1,
            max_bytes=_FETCH_BYTES,
            isolation_level=int(committed),
            topics=tuple(topics),
            forgotten_topics_data=(),
        )

        response = self._ask(broker_id, request)
        while response.throttle_time and not response.responses:  # under a quota, a response has no partitions
            if self._closed.wait(response.throttle_time.total_seconds()):
                break
            response = self._ask(broker_id, request)

        topic_names = {position.topic_id: name.topic for name, position in positions.items()}
        no_response = NetworkError("no response for it")
        outcomes: dict[TopicPartition, Fetched | KafkaError] = dict.fromkeys(positions, no_response)
        for topic in response.responses:
            for partition in topic.partitions:
                name = TopicPartition(topic_names[topic.topic_id], partition.partition_index)
                outcomes[name] = self._refusal(partition, Operation.READ, name.topic) or _fetched(partition)
        return outcomes

    def read(self, partition: TopicPartition, offset: int, *, committed: bool) -> Fetched:
        """Fetches from one partition, without waiting for new records."""
        position = {partition: Position(self._leaders[partition].topic_id, offset)}
        fetched = self.fetch(self.leader_of(partition), position, 0, committed=committed)[partition]
        if isinstance(fetched, KafkaError):
            raise fetched
        return fetched

    def starts(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        """Returns the log start offsets of these partitions."""
        return self._offsets(partitions, EARLIEST)

    def undecided_producers(self) -> set[int]:
        """Returns the producers whose transactions are neither committed nor aborted, as far as this user may know."""
        request = ListTransactionsRequest(state_filters=("Ongoing",), producer_id_filters=())
        responses = [self._ask(broker_id, request) for broker_id in self._brokers] if self._serves(request) else []
        return {transaction.producer_id for response in responses for transaction in response.transaction_states}

    def bounds(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, Bounds]:
        """Returns the bounds of these partitions. It asks in an order in which no value can be above the next one."""
        starts = self.starts(partitions)
        stables = self._offsets(partitions, LATEST, committed=True)
        ends = self._offsets(partitions, LATEST)
        return {name: Bounds(starts[name], stables[name], ends[name]) for name in partitions}

    def sizes(self) -> dict[TopicPartition, int]:
        """Returns the bytes of each partition's largest replica on disk, if the user may know them."""
        sizes: dict[TopicPartition, int] = {}
        for broker_id in self._brokers:
            for folder in self._ask(broker_id, _build(DescribeLogDirsRequest, topics=None)).results:
                for name, replica in _by_partition(folder.topics).items():
                    sizes[name] = max(sizes.get(name, 0), replica.partition_size)
        return sizes

    def history_offsets(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, range]:
        """Returns the offsets that only the source's bucket has. Kafka tells them from 3.5 on (KIP-405)."""
        if not self._serves(list_offsets_v8.ListOffsetsRequest):
            return {}
        starts = self._offsets(partitions, EARLIEST)
        local_starts = self._offsets(partitions, _EARLIEST_LOCAL)
        return {name: range(starts[name], local_starts[name]) for name in partitions}

    def _offsets(
        self, partitions: Iterable[TopicPartition], timestamp: int, *, committed: bool = False
    ) -> dict[TopicPartition, int]:
        """Returns the offset of each partition at this time, with one request for each leader."""
        schema = list_offsets_v8 if timestamp == _EARLIEST_LOCAL else list_offsets_v6
        by_leader: dict[int, dict[str, list[Any]]] = {}
        for name in partitions:
            leader = self._leaders[name]
            query = _build(
                schema.ListOffsetsPartition,
                partition_index=name.partition,
                current_leader_epoch=leader.epoch,
                timestamp=timestamp,
            )
            by_topic = by_leader.setdefault(leader.broker_id, {})
            by_topic.setdefault(name.topic, []).append(query)

        offsets = {}
        for broker_id, by_topic in by_leader.items():
            topics = tuple(
                _build(schema.ListOffsetsTopic, name=topic, partitions=tuple(queries))
                for topic, queries in by_topic.items()
            )
            request = _build(
                schema.ListOffsetsRequest, replica_id=NONE_ID, isolation_level=int(committed), topics=topics
            )
            response = self._ask(broker_id, request)
            for name, partition in _by_partition(response.topics).items():
                self._check(partition, f"{name} at the source", Operation.DESCRIBE, name.topic)
                offsets[name] = partition.offset
        return offsets

    # --- groups ----------------------------------------------------------------------------------------------

    def groups(self, topics: Collection[str], *, final: bool = False) -> list[SourceGroup]:
        """Returns the groups that have offsets in these topics.

        The `final` look before a promotion also finds those that are about to get some: it waits for transactions with
        offsets (KIP-447), and includes running groups that have never committed.
        """
        if any(name.topic == OFFSETS_TOPIC and leader.broker_id < 0 for name, leader in list(self._leaders.items())):
            raise LeaderNotAvailableError("some groups have no coordinator at the source")
        groups = []
        for broker_id in self._brokers:  # each lists the groups that it coordinates
            for listing in self._ask(broker_id, ListGroupsRequest()).groups:
                group = self._read_group(broker_id, listing, topics, final=final)
                may_commit = final and group.has_members and listing.protocol_type == CONSUMER_PROTOCOL_TYPE
                if group.offsets or (may_commit and self._topics_read_by(broker_id, group.name).intersection(topics)):
                    groups.append(group)
        return groups

    def has_offsets(self, group: str, topics: Collection[str], *, is_share_group: bool) -> bool:
        """Asks the group's coordinator whether it has offsets in these topics.

        `groups` silently leaves out a group whose coordinator is moving, or that this user may not describe.
        """
        if is_share_group and not self._serves(DescribeShareGroupOffsetsRequest):
            return False
        coordinator = self._ask_any(FindCoordinatorRequest(key=group)).node_id
        try:
            return bool(self._group_offsets(coordinator, group, topics, is_share_group=is_share_group, final=False))
        except GroupIdNotFoundError:
            return False

    def _read_group(self, broker_id: int, listing: Any, topics: Collection[str], *, final: bool) -> SourceGroup:
        """Returns a group that this broker has listed, with its offsets in these topics."""
        is_share_group = listing.protocol_type == "share"
        has_members = listing.group_state not in WITHOUT_MEMBERS
        offsets = self._group_offsets(broker_id, listing.group_id, topics, is_share_group=is_share_group, final=final)
        return SourceGroup(listing.group_id, is_share_group, has_members, offsets)

    def _group_offsets(
        self, broker_id: int, name: str, topics: Collection[str], *, is_share_group: bool, final: bool
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        about = f"group {name!r} at the source"
        if is_share_group:
            wanted = _build(DescribeShareGroupOffsetsRequestGroup, group_id=name, topics=None)
            [response] = self._ask(broker_id, DescribeShareGroupOffsetsRequest(groups=(wanted,))).groups
            self._check(response, about, Operation.DESCRIBE, name)
        else:
            request = _build(OffsetFetchRequest, group_id=name, topics=None, require_stable=final)
            response = self._ask(broker_id, request, about)
        return _offsets_of(response, topics, about)

    def _topics_read_by(self, broker_id: int, group_id: str) -> set[str]:
        """Returns the topics that the members of a consumer group read."""
        request = _build(DescribeGroupsRequest, groups=(group_id,), include_authorized_operations=False)
        [group] = self._ask(broker_id, request).groups
        check(group, f"group {group_id!r} at the source")
        if not group.members and self._serves(ConsumerGroupDescribeRequest):  # it may use the protocol of KIP-848
            request = _build(ConsumerGroupDescribeRequest, group_ids=(group_id,), include_authorized_operations=False)
            members = self._ask(broker_id, request).groups[0].members
            return {assigned.topic_name for member in members for assigned in member.target_assignment.topic_partitions}
        topics: set[str] = set()
        for member in group.members:
            with suppress(ConsumerProtocolError):  # it is empty during a rebalance
                topics.update(ConsumerProtocolSubscription.decode(member.member_metadata).topics)
        return topics

    def group_settings(self) -> dict[str, dict[str, str]]:
        """Returns what is set on each group, and by whom. Kafka can list that from 4.1 on (KIP-1142)."""
        request = _build(ListConfigResourcesRequest, resource_types=(int(ConfigResourceType.GROUP),))
        listed = self._ask_any(request).config_resources if self._serves(request) else ()
        groups = [resource.resource_name for resource in listed]
        names = sorted({name for own in self._own_group_settings(groups).values() for name in own})
        return self._own_group_settings(groups, (*names, *author_keys(names)))

    def _own_group_settings(
        self, groups: Sequence[str], keys: tuple[str, ...] | None = None
    ) -> dict[str, dict[str, str]]:
        by_group = {}
        for result in self._configs(ConfigResourceType.GROUP, groups, keys):
            about = f"the settings of group {result.resource_name!r} at the source"
            self._check(result, about, Operation.DESCRIBE_CONFIGS, result.resource_name)
            by_group[result.resource_name] = {
                entry.name: entry.value for entry in result.configs if entry.config_source == _GROUP_CONFIG
            }
        return by_group

    # --- permissions -----------------------------------------------------------------------------------------

    def acls(self) -> set[AccessControlEntry]:
        """Returns all ACLs.

        :raises SecurityDisabledError: the source has no authorizer
        """
        request = _build(
            DescribeAclsRequest,
            resource_type_filter=_ANY,
            resource_name_filter=None,
            pattern_type_filter=_ANY,
            principal_filter=None,
            host_filter=None,
            operation=_ANY,
            permission_type=_ANY,
        )
        response = self._ask_any(request)
        return {
            AccessControlEntry(
                ResourceType(resource.resource_type),
                PatternType(resource.pattern_type),
                resource.resource_name,
                acl.principal,
                acl.host,
                Operation(acl.operation),
                Permission(acl.permission_type),
            )
            for resource in response.resources
            for acl in resource.acls
        }

    def quotas(self) -> list[ClientQuota]:
        """Returns all quotas."""
        response = self._ask_any(DescribeClientQuotasRequest(components=(), strict=False))
        quotas = []
        for entry in response.entries or ():
            entity = {part.entity_type: part.entity_name for part in entry.entity}
            limits = {limit.key: limit.value for limit in entry.values}
            quotas.append(ClientQuota(entity, limits))
        return quotas

    def users(self) -> set[str]:
        """Returns the users with a password for SCRAM. Kafka does not reveal their secrets."""
        request = DescribeUserScramCredentialsRequest(users=None)
        return {entry.user for entry in self._ask_any(request).results} if self._serves(request) else set()

    # --- requests --------------------------------------------------------------------------------------------

    def _serves(self, request: Any) -> bool:
        versions = {api.api_key: api.max_version for api in self._ask_any(ApiVersionsRequest()).api_keys}
        return bool(versions.get(request.__api_key__, -1) >= request.__version__)

    def _configs(
        self, kind: ConfigResourceType, names: Sequence[str], keys: tuple[str, ...] | None = None
    ) -> Iterable[Any]:
        for start in range(0, len(names), _RESOURCES_PER_REQUEST):
            resources = tuple(
                _build(DescribeConfigsResource, resource_type=int(kind), resource_name=name, configuration_keys=keys)
                for name in names[start : start + _RESOURCES_PER_REQUEST]
            )
            yield from self._ask_any(DescribeConfigsRequest(resources=resources)).results

    def _ask(self, broker_id: int, request: Any, about: str = "the source") -> Any:
        if broker_id not in self._brokers:
            raise LeaderNotAvailableError("it has no leader at the source")
        return self._call(self._brokers[broker_id], request, about)

    def _ask_any(self, request: Any) -> Any:
        """Asks any broker. Those with an open connection come first, so that a dead one costs time only once."""
        addresses = dict.fromkeys((*self._settings.servers, *self._brokers.values()))
        problems = []
        for address in sorted(addresses, key=lambda address: not self._idle[address]):
            try:
                return self._call(address, request, f"{type(request).__name__} at the source")
            except NetworkError as error:
                problems.append(str(error))
        raise NetworkError("; ".join(problems))

    def _call(self, address: BrokerAddress, request: Any, about: str) -> Any:
        """Sends a request on an idle connection or a new one. `about` names its subject in an error."""
        connection = None
        try:
            with suppress(IndexError):
                connection = self._idle[address].pop()
            if connection is None:
                connection = Connection(self._settings, address)
                self._check_cluster(connection, address)
            response = connection.call(request, load_response_from_request(request))
        except ssl.SSLCertVerificationError as error:
            raise KafkaConfigurationError(
                f"the certificate of the source at {address} is not trusted ({error.verify_message}); set "
                "ssl.truststore.location in the file of --from-config"
            ) from None
        except OSError as error:  # also when a login has expired
            if connection is not None:
                connection.close()
            self._disconnect(address)
            raise NetworkError(f"the source at {address}: {error.strerror or error}") from None
        self._idle[address].append(connection)
        if self._closed.is_set():
            self._disconnect(address)
        if hasattr(response, "error_code"):
            operation = Operation.DESCRIBE_CONFIGS if isinstance(request, _ABOUT_SETTINGS) else Operation.DESCRIBE
            self._check(response, about, operation, getattr(request, "group_id", None))
        return response

    def _check_cluster(self, connection: Connection, address: BrokerAddress) -> None:
        """Closes a new connection and raises an error if another cluster has taken the source's address."""
        request = _build(MetadataRequest, topics=(), include_topic_authorized_operations=False)
        metadata: Any = connection.call(request, load_response_from_request(request))
        cluster_id = metadata.cluster_id or "unknown"
        self.cluster_id = self.cluster_id or cluster_id
        if cluster_id != self.cluster_id:
            connection.close()
            raise KafkaConfigurationError(
                f"{address} now belongs to the cluster {cluster_id}, and not to {self.cluster_id}, so nothing is "
                "copied. Promote the copies with --force, or restart the copier if the source was restored"
            )

    def _check(self, result: Any, about: str, operation: Operation, name: str | None) -> None:
        """Raises the error in a part of a response, which needed this operation on the resource `name`."""
        if refusal := self._refusal(result, operation, name):
            raise refusal
        check(result, about)

    def _refusal(self, result: Any, operation: Operation, name: str | None) -> KafkaError | None:
        """Returns an error that names the missing permission, if the result is a refusal. Kafka sends only its code."""
        resource_type = REFUSED_RESOURCE.get(result.error_code)
        if resource_type is None:
            return None
        text = refusal_text(self._user(), operation, resource_type, name)
        return error_for(result.error_code, f"{text} at the source")

    def _user(self) -> str:
        """Returns the principal, if the settings name it. Only the source knows that of a token or a certificate."""
        has_token = self._settings.properties.get("sasl.mechanism") == OAUTHBEARER
        login = None if has_token else self._settings.login()
        return "the user" if login is None else f"User:{login.user}"

    def _disconnect(self, address: BrokerAddress) -> None:
        with suppress(IndexError):
            while True:
                self._idle[address].pop().close()


def _build(message: Any, **fields: Any) -> Any:
    """Builds a message of kio from plain values. Its annotations would require a wrapper, such as `i32`, for each."""
    return message(**fields)


def _by_partition(topics: Iterable[Any]) -> dict[TopicPartition, Any]:
    """Returns the entries for partitions in a response. Some APIs call a topic's field `name`, others `topic_name`."""
    return {
        TopicPartition(getattr(topic, "name", None) or topic.topic_name, partition.partition_index): partition
        for topic in topics
        for partition in topic.partitions
    }


def _offsets_of(group: Any, topics: Collection[str], about: str) -> dict[TopicPartition, OffsetAndMetadata]:
    """Returns the offsets in these topics from the response for a consumer group or a share group.

    It leaves out the leader epochs: a consumer that finds one of another cluster gets no records.
    """
    offsets = {}
    for name, partition in _by_partition(group.topics).items():
        if name.topic in topics:
            check(partition, about)
            offset = partition.start_offset if hasattr(partition, "start_offset") else partition.committed_offset
            if offset >= 0:
                offsets[name] = OffsetAndMetadata(offset, getattr(partition, "metadata", None) or "")
    return offsets


def _fetched(partition: Any) -> Fetched | KafkaError:
    """Converts the entry for one partition in a response to Fetch."""
    try:
        check(partition, "the source")
    except KafkaError as error:
        return error
    aborted = partition.aborted_transactions or ()
    return Fetched(
        records=partition.records or b"",
        bounds=Bounds(partition.log_start_offset, partition.last_stable_offset, partition.high_watermark),
        aborted=[AbortedTransaction(transaction.first_offset, transaction.producer_id) for transaction in aborted],
        diverged_at=partition.diverging_epoch.end_offset,
    )
