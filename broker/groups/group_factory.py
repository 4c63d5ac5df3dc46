"""Makes groups, new ones and those found in the log."""

import uuid
from dataclasses import dataclass, field

from ...base.clock import Clock
from .classic.group import ClassicGroup
from .consumer.group import ConsumerGroup
from .group_config import GroupConfig
from .group_settings import SettingsOfGroups
from .modern.heartbeat_pace import HeartbeatPace
from .modern.succession import IsConnected
from .modern.topics_view import TopicsView
from .share.group import ShareGroup
from .share.records import ShareGroupState
from .share.stored_partitions import StoredPartitions
from .streams.group import StreamsGroup


def new_member_id(name: str) -> str:
    """Returns Kafka's form of a member id: the client id or the instance id, and a unique part."""
    return f"{name}-{uuid.uuid4()}"


@dataclass(slots=True)
class GroupFactory:
    """`topics` is replaced when the metadata change."""

    config: GroupConfig
    clock: Clock
    topics: TopicsView
    is_connected: IsConnected
    settings: SettingsOfGroups
    pace: HeartbeatPace = field(default_factory=HeartbeatPace)

    def classic(self, group_id: str) -> ClassicGroup:
        """Returns an empty group. While it has had no members it is a "simple" one, which has only offsets."""
        return ClassicGroup(
            group_id,
            config=self.config,
            new_member_id=new_member_id,
            wall_ms=self.clock.wall_ms,
            epoch_floor=self._epoch_floor,
        )

    def classic_from_record(self, group_id: str, value: bytes) -> ClassicGroup:
        """Returns the classic group that a record describes.

        :raises WireError: the value is not that of a classic group.
        """
        return ClassicGroup.from_record(
            group_id,
            value,
            config=self.config,
            new_member_id=new_member_id,
            wall_ms=self.clock.wall_ms,
            now_ms=self.clock.monotonic_ms(),
            epoch_floor=self._epoch_floor,
        )

    def share(
        self, group_id: str, state: ShareGroupState | None = None, stored: StoredPartitions | None = None
    ) -> ShareGroup:
        """Returns a share group (KIP-932): a new one, or one with what the log has of it."""
        return ShareGroup(
            state or ShareGroupState(group_id),
            stored or StoredPartitions(group_id),
            max_size=self.config.share.max_size,
            settings=self.settings,
            topics=self._newest_topics,
            pace=self.pace,
            now_ms=self.clock.monotonic_ms(),
        )

    def consumer(self, group_id: str) -> ConsumerGroup:
        """Returns a group of KIP-848 without members, to be filled by heartbeats or by replaying its records."""
        return ConsumerGroup(
            group_id,
            config=self.config,
            settings=self.settings,
            topics=self._newest_topics,
            new_member_id=new_member_id,
            wall_ms=self.clock.wall_ms,
            pace=self.pace,
            is_connected=self._may_be_alive,
        )

    def streams(self, group_id: str) -> StreamsGroup:
        """Returns a streams group (KIP-1071) without members or topology."""
        return StreamsGroup(
            group_id,
            max_size=self.config.streams.max_size,
            settings=self.settings,
            topics=self._newest_topics,
            wall_ms=self.clock.wall_ms,
            pace=self.pace,
            is_connected=self._may_be_alive,
            keeps_topology=self.config.is_strict,
        )

    def _newest_topics(self) -> TopicsView:
        return self.topics

    def _epoch_floor(self) -> int:
        return self.topics.epoch_floor()

    def _may_be_alive(self, connection_id: int) -> bool:
        """Returns True if the member with this connection may be alive.

        Kafka does not notice that a static member has died, and keeps its place until the session ends.
        """
        return self.config.is_strict or self.is_connected(connection_id)
