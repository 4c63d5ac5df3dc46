"""The state machine of a streams group with its log, and builders of topologies and requests."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from harness.consumer_groups import REBALANCE_TIMEOUT_MS, FakeTopics
from harness.fake_clock import FakeClock
from klamm.broker.coordination.effects import Append, Effects, Reply, StateRecord, Ticket
from klamm.broker.coordination.replay import LogRecord
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_factory import GroupFactory
from klamm.broker.groups.group_loaders import StreamsGroupLoader
from klamm.broker.groups.group_settings import SettingsOfGroups
from klamm.broker.groups.streams.group import StreamsGroup
from klamm.broker.groups.streams.heartbeat_check import check_request
from klamm.broker.groups.streams.request import StreamsHeartbeatRequest, StreamsHeartbeatResult
from klamm.broker.groups.streams.topology import NO_TASKS, InternalTopic, Subtopology, TaskId, Tasks, Topology
from klamm.broker.groups.streams_config import StreamsGroupConfig
from klamm.cluster.image import MetadataImage
from klamm.proto.identifiers import Offset


def word_count(*stores: str, epoch: int = 0) -> Topology:
    """Subtopology 0 reads `in` and writes to `shuffle`. Subtopology 1 reads that, and has state."""
    changelogs = tuple(map(InternalTopic, stores or ("store",)))
    return Topology(
        epoch,
        (
            Subtopology("0", ("in",), repartition_sink_topics=("shuffle",)),
            Subtopology("1", changelog_topics=changelogs, repartition_source_topics=(InternalTopic("shuffle"),)),
        ),
    )


def all_topics(partitions: int) -> dict[str, int]:
    """The topics of `word_count()`."""
    return dict.fromkeys(("in", "shuffle", "store"), partitions)


def tasks(active: str = "", standby: str = "") -> Tasks:
    """From texts such as "0_1 1_1"."""
    return Tasks(*(frozenset(TaskId(one[0], int(one[2:])) for one in text.split()) for text in (active, standby)))


def heartbeat_request(member_id: str, epoch: int, owned: Tasks | None = None, **fields: Any) -> StreamsHeartbeatRequest:
    request = StreamsHeartbeatRequest("g", member_id, epoch, **fields)
    if owned is None:
        return request
    return replace(request, active_tasks=owned.active, standby_tasks=owned.standby, warmup_tasks=frozenset())


def join_request(member_id: str, **fields: Any) -> StreamsHeartbeatRequest:
    """Each member is a process of its own, unless `process_id` says otherwise."""
    usual = {"rebalance_timeout_ms": REBALANCE_TIMEOUT_MS, "topology": word_count(), "process_id": member_id}
    return heartbeat_request(member_id, 0, NO_TASKS, **(usual | fields))


class StreamsGroupUnderTest:
    """The group "g", the log that it writes to, and the clock. Appends succeed at once."""

    def __init__(self, counts: dict[str, int], **settings: Any) -> None:
        """`settings` are fields of `StreamsGroupConfig`."""
        config, image = GroupConfig(streams=StreamsGroupConfig(**settings)), MetadataImage.empty()
        self.topics = FakeTopics(counts)
        self.closed_connections: set[int] = set()
        self.factory = GroupFactory(
            config=config,
            clock=FakeClock(),
            topics=self.topics,
            is_connected=lambda connection_id: connection_id not in self.closed_connections,
            settings=SettingsOfGroups(config, lambda: image),
        )
        self.group = self.factory.streams("g")
        self.log: list[StateRecord] = []
        self.responses: dict[int, Any] = {}
        self.tickets = 0
        self.now_ms = 0

    def loaded(self, records: Iterable[StateRecord]) -> StreamsGroup:
        """The group that another coordinator builds from these records."""
        loader = StreamsGroupLoader(self.factory, "test")
        for offset, record in enumerate(records):
            assert loader.replay(LogRecord(Offset(offset), record.key, record.value))
        group = next(loader.groups(), None) or self.factory.streams("g")
        assert isinstance(group, StreamsGroup)
        return group

    def set_topics(self, counts: dict[str, int]) -> None:
        self.factory.topics = self.topics = FakeTopics(counts)
        self.carry_out(self.group.metadata_changed(self.now_ms))

    def configure(self, **settings: Any) -> None:
        self.factory.settings.reconfigure(GroupConfig(streams=StreamsGroupConfig(**settings)))

    def carry_out(self, effects: Effects) -> None:
        for effect in effects:
            if isinstance(effect, Reply):
                assert effect.ticket not in self.responses, "answered twice"
                self.responses[effect.ticket] = effect.response
            else:
                self.append(effect)

    def append(self, effect: Append) -> None:
        self.log += effect.records
        self.group.appended(effect.token)
        self.carry_out(self.group.committed(effect.token, self.now_ms))

    def tick(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self.carry_out(self.group.tick(now_ms))

    def send(self, request: StreamsHeartbeatRequest) -> int:
        """Returns the key of the response in `responses`."""
        self.tickets += 1
        self.carry_out(self.group.heartbeat(request, Ticket(self.tickets), self.now_ms))
        return self.tickets

    def ask(self, request: StreamsHeartbeatRequest) -> StreamsHeartbeatResult:
        assert check_request(request) is None
        response: StreamsHeartbeatResult = self.responses.pop(self.send(request))
        return response

    def join(self, member_id: str, **fields: Any) -> StreamsHeartbeatResult:
        return self.ask(join_request(member_id, **fields))

    def beat(self, member_id: str, epoch: int, owned: Tasks | None = None, **fields: Any) -> StreamsHeartbeatResult:
        return self.ask(heartbeat_request(member_id, epoch, owned, **fields))
