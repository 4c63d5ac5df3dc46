"""One `GroupLoader` for each kind of group, and the list of them all."""

import logging
from collections.abc import Callable, Iterator
from typing import Final

from ...proto.kafka_types import WireError
from ..coordination.replay import LogRecord
from .consumer import codec as consumer_codec
from .consumer.group import ConsumerGroup
from .group import Group, GroupLoader
from .group_factory import GroupFactory
from .records import STREAMS_KEY_VERSIONS, GroupMetadataKey, key_version, parse_key
from .share.records import ShareGroupState, parse_record
from .share.stored_partitions import StoredReplay
from .streams import codec as streams_codec
from .streams.group import StreamsGroup

logger = logging.getLogger(__name__)

type NewGroupLoader = Callable[[GroupFactory, str], GroupLoader]
"""Makes a loader. The second argument is the name of the partition, for log lines."""


class ClassicGroupLoader:
    """Keeps the last generation of each classic group, and parses it at the end."""

    def __init__(self, factory: GroupFactory, partition: str) -> None:
        self._factory = factory
        self._partition = partition
        self._values: dict[str, bytes] = {}

    def replay(self, record: LogRecord) -> bool:
        key = parse_key(record.key)
        if not isinstance(key, GroupMetadataKey):
            return False
        self._values.pop(key.group, None)
        if record.value is not None:
            self._values[key.group] = record.value
        return True

    def groups(self) -> Iterator[Group]:
        """Yields the groups. Each group is made when it is taken, because the sessions of its members begin then."""
        for group_id, value in self._values.items():
            try:
                yield self._factory.classic_from_record(group_id, value)
            except WireError as error:
                logger.warning("group_skipped partition=%s group=%s reason=%s", self._partition, group_id, error)


class ConsumerGroupLoader:
    """Replays the records of consumer groups (KIP-848) one by one."""

    def __init__(self, factory: GroupFactory, partition: str) -> None:
        self._factory = factory
        self._groups: dict[str, ConsumerGroup] = {}

    def replay(self, record: LogRecord) -> bool:
        key = consumer_codec.parse_key(record.key)
        if key is None:
            return False
        value = None if record.value is None else consumer_codec.parse_value(key, record.value)
        if value is None and record.value is not None:
            return False
        group = self._groups.get(key.group_id)
        if group is None:
            if value is None:
                return True  # there is nothing to remove
            group = self._groups[key.group_id] = self._factory.consumer(key.group_id)
        # Compaction may put other records of the group before the one that says that it exists.
        group.replay(key, value, record.written_ms)
        return True

    def groups(self) -> Iterator[Group]:
        return (group for group in self._groups.values() if not group.is_gone)


class ShareGroupLoader:
    """Replays the records of share groups (KIP-932): those of their members, and those of their partitions."""

    def __init__(self, factory: GroupFactory, partition: str) -> None:
        self._factory = factory
        self._states: dict[str, ShareGroupState] = {}
        self._stored = StoredReplay(partition)

    def replay(self, record: LogRecord) -> bool:
        parsed = parse_record(record.key, record.value)
        if parsed is None:
            return self._stored.replay(record)
        if parsed.group_id not in self._states:
            self._states[parsed.group_id] = ShareGroupState(parsed.group_id)
        self._states[parsed.group_id].replay(parsed)
        return True

    def groups(self) -> Iterator[Group]:
        """Yields the groups. Each one's partitions are parsed when it is taken, so other tasks can run in between."""
        keys = self._stored.keys_by_group()
        for group_id in dict.fromkeys((*self._states, *keys)):
            stored = self._stored.parse(group_id, keys.get(group_id, ()))
            group = self._factory.share(group_id, self._states.get(group_id), stored)
            if not group.is_gone:
                yield group


class StreamsGroupLoader:
    """Replays the records of streams groups (KIP-1071) one by one."""

    def __init__(self, factory: GroupFactory, partition: str) -> None:
        self._factory = factory
        self._groups: dict[str, StreamsGroup] = {}

    def replay(self, record: LogRecord) -> bool:
        if key_version(record.key) not in STREAMS_KEY_VERSIONS:
            return False
        group_and_record = streams_codec.parsed(record.key, record.value)
        if group_and_record is None:
            return False
        group_id, parsed = group_and_record
        if group_id not in self._groups:
            self._groups[group_id] = self._factory.streams(group_id)
        self._groups[group_id].replay(parsed, record.written_ms)
        return True

    def groups(self) -> Iterator[Group]:
        return (group for group in self._groups.values() if not group.is_gone)


GROUP_LOADERS: Final[tuple[NewGroupLoader, ...]] = (
    ShareGroupLoader,
    ConsumerGroupLoader,
    StreamsGroupLoader,
    ClassicGroupLoader,
)
"""No coordinator leaves two groups with one id in a log. If there are two all the same, the first loader's counts."""
