"""The state machine of a KIP-848 group. Appends succeed at once, unless the test decides otherwise."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Any
from uuid import UUID

from klamm.broker.coordination.effects import Append, Effects, Reply, StateRecord, Ticket
from klamm.broker.groups.consumer.codec import parse_key, parse_value
from klamm.broker.groups.consumer.group import ConsumerGroup
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResult
from klamm.broker.groups.group_settings import SettingsOfGroups
from klamm.broker.groups.modern.heartbeat_pace import HeartbeatPace
from klamm.broker.groups.modern.topics_view import TopicMetadata
from klamm.cluster.image import MetadataImage

REBALANCE_TIMEOUT_MS = 10_000


def topic_id(name: str) -> UUID:
    return UUID(bytes=name.encode().rjust(16, b"\0")[-16:])


@dataclass
class FakeTopics:
    """A `TopicsView` of partition counts by name."""

    counts: Mapping[str, int]
    version: int = 1
    generation: str = ""  # a new value means that the topics were deleted and created again
    floor: int = 0

    def epoch_floor(self) -> int:
        return self.floor

    def names(self) -> Iterable[str]:
        return self.counts

    def topic(self, name: str) -> TopicMetadata | None:
        if name not in self.counts:
            return None
        return TopicMetadata(topic_id(name + self.generation), name, self.counts[name])

    def id_of(self, name: str) -> UUID | None:
        return topic_id(name + self.generation) if name in self.counts else None

    def name_of(self, wanted: UUID) -> str | None:
        return next((name for name in self.counts if topic_id(name + self.generation) == wanted), None)


@dataclass
class GroupUnderTest:
    """The group, the log it writes to, and the clock."""

    topics: FakeTopics
    config: GroupConfig = field(default_factory=GroupConfig)
    log: list[StateRecord] = field(default_factory=list)
    image: MetadataImage = field(default_factory=MetadataImage.empty)  # only for the group's own settings
    now_ms: int = 0
    tickets: int = 0
    responses: dict[int, Any] = field(default_factory=dict)
    member_ids: Iterator[int] = field(default_factory=lambda: count(1))
    closed_connections: set[int] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.group = self.new_group()

    def new_group(self) -> ConsumerGroup:
        return ConsumerGroup(
            "g",
            config=self.config,
            settings=SettingsOfGroups(self.config, lambda: self.image),
            topics=lambda: self.topics,
            new_member_id=lambda name: f"{name}-{next(self.member_ids)}",
            wall_ms=lambda: 1_700_000_000_000,
            pace=HeartbeatPace(),
            is_connected=lambda connection_id: connection_id not in self.closed_connections,
        )

    def reload(self, records: Iterable[StateRecord] | None = None) -> None:
        """Builds the group from its records, as another coordinator would."""
        self.group = self.new_group()
        for one in self.log if records is None else records:
            key = parse_key(one.key)
            assert key is not None
            self.group.replay(key, None if one.value is None else parse_value(key, one.value))

    def carry_out(self, effects: Effects) -> None:
        for effect in effects:
            if isinstance(effect, Reply):
                assert effect.ticket not in self.responses, "answered twice"
                self.responses[effect.ticket] = effect.response
            elif isinstance(effect, Append):
                self.log += effect.records
                self.group.appended(effect.token)
                self.carry_out(self.group.committed(effect.token, self.now_ms))

    def set_topics(self, topics: FakeTopics) -> None:
        self.topics = topics
        self.carry_out(self.group.metadata_changed(self.now_ms))

    def new_ticket(self) -> Ticket:
        self.tickets += 1
        return Ticket(self.tickets)

    def tick(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self.carry_out(self.group.tick(now_ms))

    def ask(self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResult:
        ticket = self.new_ticket()
        self.carry_out(self.group.heartbeat(request, ticket, self.now_ms))
        response = self.responses.pop(ticket)
        assert isinstance(response, ConsumerGroupHeartbeatResult)
        return response

    def join(self, member_id: str, *names: str, **fields: Any) -> ConsumerGroupHeartbeatResult:
        return self.ask(join_request(member_id, *names, **fields))

    def beat(
        self, member_id: str, epoch: int, owned: Mapping[str, Iterable[int]] | None = None, **fields: Any
    ) -> ConsumerGroupHeartbeatResult:
        partitions = None if owned is None else {topic_id(name): tuple(owned[name]) for name in owned}
        return self.ask(heartbeat_request(member_id, epoch, owned_partitions=partitions, **fields))


def heartbeat_request(member_id: str, epoch: int, **fields: Any) -> ConsumerGroupHeartbeatRequest:
    values: dict[str, Any] = dict.fromkeys(
        (
            "group_instance_id",
            "rack_id",
            "rebalance_timeout_ms",
            "subscribed_topic_names",
            "subscribed_topic_regex",
            "server_assignor",
            "owned_partitions",
        )
    )
    values |= {"client_id": "c", "client_host": "/127.0.0.1"} | fields
    return ConsumerGroupHeartbeatRequest("g", member_id, epoch, **values)


def join_request(member_id: str, *names: str, **fields: Any) -> ConsumerGroupHeartbeatRequest:
    values: dict[str, Any] = {
        "rebalance_timeout_ms": REBALANCE_TIMEOUT_MS,
        "subscribed_topic_names": names,
        "owned_partitions": {},
    }
    return heartbeat_request(member_id, 0, **(values | fields))


def assigned(response: ConsumerGroupHeartbeatResult) -> dict[str, list[int]] | None:
    """The assigned partitions, by topic name."""
    if response.assignment is None:
        return None
    return {
        one.bytes.lstrip(b"\0").decode(): list(partitions) for one, partitions in sorted(response.assignment.items())
    }
