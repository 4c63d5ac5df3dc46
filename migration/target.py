"""Reads the Klamm cluster that gets the copies, and keeps the migration's notes there.

The notes are committed offsets of two groups. So the commands need no files, and a deleted topic takes its notes along.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import Any, Final, NamedTuple

from ..client.admin import Admin, AsyncAdmin
from ..client.config import admin_config
from ..client.network.cluster_client import ClusterClient
from ..client.network.loop_thread import loop_thread
from ..client.operations.offset_gaps import leave_gap, move_groups_past
from ..client.structs import EARLIEST, LATEST, ConfigResource, ConfigResourceType, OffsetAndMetadata, TopicInfo
from ..cluster.topic_config import TOPIC_CONFIG_KEYS
from ..proto import broker_pb2 as pb
from ..proto.copies import COPY_OF, FOR_DELAYS
from ..proto.errors import GroupIdNotFoundError, LeaderNotAvailableError, error_for
from ..proto.identifiers import NONE_ID, TopicPartition
from ..proto.offset_gaps import Gaps
from .source import PARTITION_BYTES, AbortedTransaction, Bounds, Fetched

NOTES: Final = "klamm-migrate"
PROMOTIONS: Final = "klamm-migrate-promoted"
"""The group with the ends of promoted partitions. It is separate, so that a running copier cannot overwrite them."""
_SILENCE_MS_MAX: Final = 90_000
_PER_REQUEST: Final = 200
_TEXT_LENGTH_MAX: Final = 800
_FETCH_MS: Final = 30_000


def now_ms() -> int:
    return int(time.time() * 1000)


@dataclass(slots=True)
class Note:
    """What a copier knows about one partition. Times are in ms since 1970, by its clock."""

    source_end: int = 0
    caught_up_ms: int = 0  # when the copy last had all that the source had; 0: never
    copier_ms: int = 0  # when a running copier wrote this note; 0: it has ended
    lost: int = 0  # offsets that the source deleted before they were copied
    stopped: str = ""  # why the partition must not be copied any further
    error: str = ""  # why copying fails at the moment
    copier_problems: str = ""  # with groups, rights, schemas or topics that it cannot begin; only in a partition 0

    def at(self, end: int) -> OffsetAndMetadata:
        """Returns the commit that stores it. Texts are cut, so that they fit its metadata."""
        fields = asdict(self)
        for key, value in fields.items():
            if isinstance(value, str):
                fields[key] = value[:_TEXT_LENGTH_MAX]
        return OffsetAndMetadata(end, json.dumps(fields, ensure_ascii=False))

    @property
    def has_copier(self) -> bool:
        return now_ms() - self.copier_ms < _SILENCE_MS_MAX


class TargetTopic(NamedTuple):
    """A topic of Klamm, with its effective settings."""

    info: TopicInfo
    settings: Mapping[str, str]
    promoted_at: Mapping[TopicPartition, int]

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
        settings = self.settings(ConfigResourceType.TOPIC, [info.name for info in infos])
        # After the settings, because a promotion changes those last.
        promoted: dict[str, dict[TopicPartition, int]] = {}
        for name, offset in self.offsets_of(PROMOTIONS).items():
            promoted.setdefault(name.topic, {})[name] = offset
        return {info.name: TargetTopic(info, settings[info.name], promoted.get(info.name, {})) for info in infos}

    def settings(self, kind: ConfigResourceType, names: Iterable[str]) -> dict[str, dict[str, str]]:
        """Returns the effective settings of any number of topics, groups or brokers."""
        resources = [ConfigResource(kind, name) for name in names]
        settings = {}
        for start in range(0, len(resources), _PER_REQUEST):
            for resource, entries in self.admin.describe_configs(resources[start : start + _PER_REQUEST]).items():
                settings[resource.name] = {entry.name: entry.value for entry in entries}
        return settings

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

    def leave_gaps(self, copies: Iterable[TopicInfo]) -> None:
        """Ends these copies with a gap, and moves the groups that had caught up past it."""

        async def leave() -> None:
            async with AsyncAdmin(**self._arguments) as admin:
                gaps: dict[TopicPartition, Gaps] = {}
                for topic in copies:
                    gaps.update(await leave_gap(admin, topic))
                await move_groups_past(admin, gaps, excluded=(NOTES, PROMOTIONS))

        loop_thread().run(leave())

    def offsets_of(self, group: str, *, is_share_group: bool = False) -> dict[TopicPartition, int]:
        """Returns the committed offsets of a group, or the start offsets of a share group."""
        with suppress(GroupIdNotFoundError):
            if is_share_group:
                snapshots = self.admin.list_share_group_snapshots(group)
                return {partition: snapshot.start_offset for partition, snapshot in snapshots.items()}
            commits = self.admin.list_consumer_group_offsets(group)
            return {partition: commit.offset for partition, commit in commits.items()}
        return {}

    def notes(self) -> dict[TopicPartition, Note]:
        """Returns what copiers have last noted about each partition."""
        notes = {}
        for name, commit in self.admin.list_consumer_group_offsets(NOTES).items():
            with suppress(ValueError, TypeError):  # somebody has reset the group
                notes[name] = Note(**json.loads(commit.metadata))
        return notes

    def commit(self, group: str, offsets: Mapping[TopicPartition, OffsetAndMetadata | int]) -> None:
        """Commits any number of offsets."""
        pairs = list(offsets.items())
        for start in range(0, len(pairs), _PER_REQUEST):
            self.admin.alter_consumer_group_offsets(group, dict(pairs[start : start + _PER_REQUEST]))
