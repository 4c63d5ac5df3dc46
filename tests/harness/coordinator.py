"""A group coordinator on a virtual event loop, with a model of its log, and builders of requests."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from types import TracebackType
from typing import Any, Self

from harness.replicated_state_log import ReplicatedStateLog
from harness.virtual_loop import VirtualClock, VirtualLoop
from klamm.broker.coordination.client_connection import ClientConnection
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import (
    NO_GENERATION,
    HeartbeatRequest,
    JoinRequest,
    JoinResult,
    OffsetCommitRequest,
    OffsetFetchRequest,
    OffsetToCommit,
    SyncRequest,
    TransactionOffsetCommitRequest,
)
from klamm.broker.replication.transactions.verification import ProducerTransaction
from klamm.cluster.image import MetadataImage
from klamm.proto.command_pb2 import Command, CommandResponse, CreatedTopic, CreateTopicsResult
from klamm.proto.consumer_protocol import ConsumerProtocolSubscription
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId
from klamm.proto.records.transaction_marker import TransactionMarker

TRANSACTION = ProducerTransaction("transactional-id")
KEEPS_A_WEEK = GroupConfig(offsets_retention_ms=7 * 86_400_000)
"""The default here, so that tests can see what expires and what does not."""


def commit_request(
    group_id: str,
    offsets: Mapping[tuple[str, int], int],
    *,
    generation: int = NO_GENERATION,
    member_id: str = "",
    metadata: str = "m",
    expire_timestamp_ms: int | None = None,
    understands_member_epochs: bool = False,
) -> OffsetCommitRequest:
    return OffsetCommitRequest(
        group_id,
        generation,
        member_id,
        None,
        tuple(
            OffsetToCommit(*partition, Offset(offset), None, metadata, expire_timestamp_ms=expire_timestamp_ms)
            for partition, offset in offsets.items()
        ),
        understands_member_epochs=understands_member_epochs,
    )


def transactional(
    request: OffsetCommitRequest,
    producer_id: int = 7,
    epoch: int = 0,
    transaction: ProducerTransaction = TRANSACTION,
    connection: ClientConnection | None = None,
) -> TransactionOffsetCommitRequest:
    """The same commit in a transaction."""
    return TransactionOffsetCommitRequest(
        transaction, ProducerId(producer_id), ProducerEpoch(epoch), request, connection
    )


def end_marker(producer_id: int = 7, epoch: int = 1, *, commits: bool = True) -> TransactionMarker:
    """The end of a transaction. With version 2 of the protocol, its epoch is above that of the records."""
    return TransactionMarker(ProducerId(producer_id), ProducerEpoch(epoch), LeaderEpoch(0), commits)


def fetch_request(group_id: str, *partitions: tuple[str, int], require_stable: bool = False) -> OffsetFetchRequest:
    return OffsetFetchRequest(group_id, partitions, require_stable)


def join_request(
    group_id: str, member_id: str = "", *, topics: tuple[str, ...] = ("t",), session_timeout_ms: int = 10_000
) -> JoinRequest:
    subscription = ConsumerProtocolSubscription(topics=topics).encode()
    return JoinRequest(
        group_id=group_id,
        member_id=member_id,
        group_instance_id=None,
        client_id="client",
        client_host="/127.0.0.1",
        protocol_type="consumer",
        protocols=(("range", subscription),),
        session_timeout_ms=session_timeout_ms,
        rebalance_timeout_ms=10_000,
        require_known_member_id=False,
        supports_skipping_assignment=False,
    )


class CoordinatorUnderTest:
    """Broker 1's coordinator. As a context manager it leads a log of one partition."""

    def __init__(
        self,
        loop: VirtualLoop,
        *,
        brokers: tuple[int, ...] = (1,),
        config: GroupConfig | None = None,
        topics: dict[str, int] | None = None,
        log: ReplicatedStateLog | None = None,
        broker: int = 1,
        new_coordinator: Callable[..., GroupCoordinator] = GroupCoordinator,
    ) -> None:
        self.clock = VirtualClock(loop)
        self.log = log or ReplicatedStateLog(brokers)
        self.log.wall_ms = self.clock.wall_ms
        self.broker = broker
        self.topics = topics
        self.image = MetadataImage.empty()
        self.commands: list[Command] = []
        self.command_error = ErrorCode.NONE
        self.create_error = ErrorCode.NONE
        self.on_command: Callable[[], Awaitable[None]] = self.metadata  # what the broker learns with an answer
        self.failures: list[Exception] = []
        self.coordinator = new_coordinator(
            broker_id=BrokerId(broker),
            config=config or KEEPS_A_WEEK,
            logs=self.log.logs(broker),
            submit=self._submit,
            clock=self.clock,
            on_fatal=self.failures.append,
            is_connected=lambda _: True,
        )

    async def _submit(self, command: Command, timeout_ms: int) -> CommandResponse:
        self.commands.append(command)
        await asyncio.sleep(0.01)
        if self.command_error is not ErrorCode.NONE:
            return CommandResponse(error_code=self.command_error)
        if self.create_error is ErrorCode.NONE:
            await self.on_command()
        return CommandResponse(create_topics=CreateTopicsResult(topics=[CreatedTopic(error_code=self.create_error)]))

    async def __aenter__(self) -> Self:
        await self.coordinator.start()
        await self.metadata()
        await self.loaded()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.coordinator.shutdown()
        assert self.failures == []

    async def metadata(self, topics: dict[str, int] | None = None, topic_ids: dict[str, TopicId] | None = None) -> None:
        """The broker gets new metadata. Its replicas learn of them first."""
        self.topics = self.topics if topics is None else topics
        old, self.image = self.image, self.log.image(self.topics, topic_ids)
        self.coordinator.resign(self.image)
        self.log.tell(self.broker)
        await self.coordinator.on_metadata(old, self.image)

    async def loaded(self) -> None:
        """Waits until the coordinator serves."""
        for _ in range(1_000):
            error = (await self.coordinator.fetch_offsets(OffsetFetchRequest("", None))).error
            if error is not ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
                return
            await asyncio.sleep(0.01)
        raise AssertionError("the coordinator does not load")

    async def failover(self, topics: dict[str, int] | None = None) -> None:
        """This broker becomes the leader again, in a new epoch, and reads everything from the log."""
        self.log.elect(self.broker)
        await self.metadata(topics)
        if self.log.auto:
            self.log.replicate()
        await self.loaded()

    async def joined(
        self, group_id: str, *, topics: tuple[str, ...] = ("t",), session_timeout_ms: int = 10_000
    ) -> tuple[str, int]:
        """Joins a group as its only member, with an assignment. Returns the member id and the generation."""
        request = join_request(group_id, topics=topics, session_timeout_ms=session_timeout_ms)
        joined: JoinResult = await self.coordinator.join(request)
        assert joined.error is ErrorCode.NONE
        synced = await self.coordinator.sync(sync_request(group_id, joined))
        assert synced.error is ErrorCode.NONE
        return joined.member_id, joined.generation_id

    def heartbeat(self, group_id: str, member_id: str, generation: int) -> ErrorCode:
        return self.coordinator.heartbeat(HeartbeatRequest(group_id, generation, member_id, None))


def sync_request(group_id: str, joined: JoinResult, **changes: Any) -> SyncRequest:
    """The leader's request has one byte for each member as its assignment; a follower's has none."""
    assignments = {member.member_id: b"a" for member in joined.members}
    return SyncRequest(
        group_id=group_id,
        generation_id=joined.generation_id,
        member_id=joined.member_id,
        group_instance_id=None,
        protocol_type="consumer",
        protocol_name="range",
        assignments=assignments,
        **changes,
    )
