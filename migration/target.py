"""Reads the Klamm cluster that gets the copies, and keeps the migration's notes there.

The notes are committed offsets of groups. So the commands need no files, and a deleted topic takes its notes along.
"""

import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from ..client.admin import Admin
from ..client.config import admin_config
from ..client.network.cluster_client import ClusterClient
from ..client.network.loop_thread import loop_thread
from ..client.structs import (
    EARLIEST,
    LATEST,
    ConfigResource,
    ConfigResourceType,
    OffsetAndMetadata,
    TopicInfo,
)
from ..cluster.group_settings import AUTHOR_KEYS
from ..cluster.topic_config import TOPIC_CONFIG_KEYS
from ..proto import broker_pb2 as pb
from ..proto.copies import COPY_OF, FOR_DELAYS, TOPIC_IDS
from ..proto.copy_notes import NOTES, Note
from ..proto.errors import GroupIdNotFoundError, LeaderNotAvailableError, error_for
from ..proto.identifiers import NONE_ID, TopicPartition
from .source import PARTITION_BYTES, AbortedTransaction, Bounds, Fetched

PROMOTIONS: Final = f"{NOTES}-promoted"
"""The group with the ends of promoted partitions. It is separate, so that a running copier cannot overwrite them."""
_PER_REQUEST: Final = 200
_FETCH_MS: Final = 30_000


def now_ms() -> int:
    return int(time.time() * 1000)


class Group(NamedTuple):
    """A consumer group or a share group."""

    name: str
    is_share_group: bool


class TargetTopic(NamedTuple):
    """A topic of Klamm, with its effective settings. `own_names` are those that were set for the topic."""

    info: TopicInfo
    settings: Mapping[str, str]
    promoted_at: Mapping[TopicPartition, int]
    own_names: frozenset[str] = frozenset()

    @property
    def copy_of(self) -> str:
        """`<cluster id>/<topic id>`, or "" if the topic is no copy."""
        return self.settings.get(COPY_OF, "")

    @property
    def is_promoted(self) -> bool:
        return bool(self.promoted_at) and not self.copy_of

    @property
    def is_for_delays(self) -> bool:
        return self.copy_of.endswith(FOR_DELAYS) or self.info.delays_for is not None

    @property
    def partitions(self) -> list[TopicPartition]:
        return [TopicPartition(partition.topic, partition.partition) for partition in self.info.partitions]


class Target:
    """The cluster that gets the copies. Any thread may call it, and all methods raise `KafkaError`."""

    def __init__(self, bootstrap_servers: str | None) -> None:
        arguments: dict[str, Any] = {"bootstrap_servers": bootstrap_servers, "client_id": "klamm-migrate"}
        self.admin: Final = Admin(**arguments)
        self._arguments = arguments
        self._config = admin_config(arguments)
        self._cluster: ClusterClient | None = None

    def close(self) -> None:
        self.admin.close()
        if self._cluster is not None:
            loop_thread().run(self._cluster.close())

    def topics(self, is_wanted: Callable[[str], bool]) -> dict[str, TargetTopic]:
        """Returns the wanted topics, without the internal ones."""
        infos = [info for info in self.admin.describe_topics() if not info.is_internal and is_wanted(info.name)]
        resources = [ConfigResource(ConfigResourceType.TOPIC, info.name) for info in infos]
        described = {resource.name: entries for resource, entries in self.admin.describe_configs(resources).items()}
        # After the settings, because a promotion changes those last.
        promoted: dict[str, dict[TopicPartition, int]] = {}
        for name, offset in self.offsets_of(PROMOTIONS).items():
            promoted.setdefault(name.topic, {})[name] = offset
        return {
            info.name: TargetTopic(
                info,
                {entry.name: entry.value for entry in described[info.name]},
                promoted.get(info.name, {}),
                frozenset(entry.name for entry in described[info.name] if entry.source == "TOPIC"),
            )
            for info in infos
        }

    def promoted_topics(self) -> set[str]:
        """Returns the topics that were copies once, also if the note of their promotion has expired."""
        ordinary = {name: topic for name, topic in self.topics(lambda _: True).items() if not topic.copy_of}
        return {name for name, topic in ordinary.items() if topic.is_promoted or topic.settings.get(TOPIC_IDS)}

    def configured_groups(self) -> list[str]:
        """Returns the groups that have settings of their own."""
        return [resource.name for resource in self.admin.list_config_resources([ConfigResourceType.GROUP])]

    def group_settings(self) -> dict[str, dict[str, str]]:
        """Returns what is set on each group, and by whom."""
        groups = self.configured_groups()
        settings: dict[str, dict[str, str]] = {group: {} for group in groups}
        for keys in ({}, dict.fromkeys(AUTHOR_KEYS.values())):  # authors are described only on request
            resources = [ConfigResource(ConfigResourceType.GROUP, group, keys) for group in groups]
            for resource, entries in self.admin.describe_configs(resources).items():
                settings[resource.name] |= {entry.name: entry.value for entry in entries if entry.source == "GROUP"}
        return settings

    def settings(self, kind: ConfigResourceType, names: Iterable[str]) -> dict[str, dict[str, str]]:
        """Returns the effective settings of any number of topics, groups or brokers."""
        described = self.admin.describe_configs(ConfigResource(kind, name) for name in names)
        return {
            resource.name: {entry.name: entry.value for entry in entries} for resource, entries in described.items()
        }

    def defaults(self) -> dict[str, str]:
        """Returns the settings that a new topic would have."""
        broker = next(broker for broker in self.admin.describe_cluster().brokers if not broker.fenced)
        [values] = self.settings(ConfigResourceType.BROKER, [str(broker.broker_id)]).values()
        return {name: values.get(key.broker_synonym, key.default or "") for name, key in TOPIC_CONFIG_KEYS.items()}

    def bounds(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, Bounds]:
        """Returns the bounds of these partitions."""
        starts = self.offsets(partitions, EARLIEST)
        ends = self.offsets(partitions, LATEST)
        transactions = self.admin.list_open_transactions()
        stables = {transaction.topic_partition: transaction.last_stable_offset for transaction in transactions}
        return {name: Bounds(starts[name], min(stables.get(name, end), end), end) for name, end in ends.items()}

    def offsets(self, partitions: Collection[TopicPartition], timestamp: int) -> dict[TopicPartition, int]:
        """Returns offsets by time, like `Admin.list_offsets`, but without the partitions that have no such record."""
        offsets = self.admin.list_offsets(dict.fromkeys(partitions, timestamp))
        return {name: entry.offset for name, entry in offsets.items() if entry is not None}

    def read(self, partition: TopicPartition, offset: int, *, committed: bool) -> Fetched:
        """Fetches from one partition without waiting for new records, like `Source.read`."""
        level = pb.READ_COMMITTED if committed else pb.READ_UNCOMMITTED
        request = pb.FetchRequest(max_bytes=PARTITION_BYTES, isolation_level=level)
        request.partitions.add(
            topic=partition.topic,
            partition=partition.partition,
            fetch_offset=offset,
            partition_max_bytes=PARTITION_BYTES,
            current_leader_epoch=NONE_ID,
            last_fetched_epoch=NONE_ID,
        )

        async def fetch() -> Any:
            if self._cluster is None:
                self._cluster = ClusterClient(self._config)
            cluster = self._cluster
            await cluster.refresh((partition.topic,))
            if (leader := cluster.cache.leader_of(partition)) is None:
                raise LeaderNotAvailableError(f"{partition} has no leader")
            return await cluster.call_broker(leader.broker_id, "Fetch", request, _FETCH_MS)

        [response] = loop_thread().run(fetch()).partitions
        if response.error_code:
            raise error_for(response.error_code, response.error_message)
        bounds = Bounds(response.log_start_offset, response.last_stable_offset, response.high_watermark)
        aborted = [AbortedTransaction(entry.first_offset, entry.producer_id) for entry in response.aborted_transactions]
        return Fetched(response.records, bounds, aborted)

    def offsets_of(self, group: str, *, is_share_group: bool = False) -> dict[TopicPartition, int]:
        """Returns the committed offsets of a group, or the start offsets of a share group."""
        with suppress(GroupIdNotFoundError):
            if is_share_group:
                snapshots = self.admin.list_share_group_snapshots(group)
                return {partition: snapshot.start_offset for partition, snapshot in snapshots.items()}
            commits = self.admin.list_consumer_group_offsets(group)
            return {partition: commit.offset for partition, commit in commits.items()}
        return {}

    def group_offsets(self) -> dict[Group, dict[TopicPartition, int]]:
        """Returns the offsets of all groups but the copier's own."""
        listings = [listing for listing in self.admin.list_consumer_groups() if not listing.group_id.startswith(NOTES)]
        groups = [Group(listing.group_id, listing.type == "share") for listing in listings]
        return {group: self.offsets_of(group.name, is_share_group=group.is_share_group) for group in groups}

    def notes(self) -> dict[TopicPartition, Note]:
        """Returns what copiers have last noted about each partition."""
        commits = self.admin.list_consumer_group_offsets(NOTES)
        return {name: Note.decode(commit.metadata) for name, commit in commits.items()}

    def commit(self, group: str, offsets: Mapping[TopicPartition, OffsetAndMetadata | int]) -> None:
        """Commits any number of offsets."""
        pairs = list(offsets.items())
        for start in range(0, len(pairs), _PER_REQUEST):
            self.admin.alter_consumer_group_offsets(group, dict(pairs[start : start + _PER_REQUEST]))
