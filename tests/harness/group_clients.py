"""Consumers of both protocols that behave as real ones, at a coordinator on a virtual event loop."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from harness.consumer_groups import heartbeat_request
from harness.coordinator import CoordinatorUnderTest
from klamm.broker.groups.group_request import (
    ConsumerGroupHeartbeatResult,
    HeartbeatRequest,
    JoinRequest,
    JoinResult,
    LeaveRequest,
    LeavingMember,
    SyncRequest,
)
from klamm.proto.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition

GROUP: Final = "g"
_LOST: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.FENCED_MEMBER_EPOCH)


class Client:
    """A consumer in a process of its own. `owned` is what its application reads at this moment."""

    def __init__(
        self, under_test: CoordinatorUnderTest, topics: Sequence[str] = ("t",), instance_id: str | None = None
    ):
        self.under_test = under_test
        self.topics = tuple(topics)
        self.instance_id = instance_id
        self.owned: frozenset[TopicPartition] = frozenset()
        self.member_id = ""
        self.epoch = -1
        self.losses = 0  # how often it lost its partitions without a chance to commit
        self.task: asyncio.Task[None] | None = None

    def start(self) -> None:
        self.task = asyncio.create_task(self.run())

    async def run(self) -> None:
        raise NotImplementedError

    async def kill(self) -> None:
        """Ends the process without leaving the group."""
        if self.task is not None:
            self.task.cancel()
            await asyncio.gather(self.task, return_exceptions=True)
        self.owned = frozenset()

    def lose(self) -> None:
        self.losses += bool(self.owned)
        self.owned = frozenset()


class ClassicClient(Client):
    """A consumer of the classic protocol, with an eager or a cooperative assignor."""

    cooperative = False
    session_ms = 10_000
    wants_member_id = True  # KIP-394

    @property
    def protocol(self) -> str:
        return "cooperative-sticky" if self.cooperative else "range"

    def join_request(self) -> JoinRequest:
        subscription = ConsumerProtocolSubscription(
            self.topics, owned_partitions=tuple(sorted(self.owned)), generation_id=self.epoch if self.owned else None
        )
        return JoinRequest(
            group_id=GROUP,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
            client_id="classic",
            client_host="/127.0.0.1",
            protocol_type="consumer",
            protocols=((self.protocol, subscription.encode()),),
            session_timeout_ms=self.session_ms,
            rebalance_timeout_ms=20_000,
            require_known_member_id=self.wants_member_id,
            supports_skipping_assignment=True,
        )

    async def run(self) -> None:
        while True:
            if await self.join() and await self.stay():
                continue
            await asyncio.sleep(0.1)

    async def join(self) -> bool:
        """Joins and syncs once. False: it must try again."""
        if not self.cooperative:
            self.owned = frozenset()
        joined: JoinResult = await self.under_test.coordinator.join(self.join_request())
        if joined.error is ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = joined.member_id
            joined = await self.under_test.coordinator.join(self.join_request())
        if joined.error is not ErrorCode.NONE:
            self._failed(joined.error)
            return False
        self.member_id, self.epoch = joined.member_id, joined.generation_id
        leads = joined.leader == joined.member_id and not joined.skip_assignment
        synced = await self.under_test.coordinator.sync(
            SyncRequest(
                GROUP,
                self.epoch,
                self.member_id,
                self.instance_id,
                "consumer",
                joined.protocol_name,
                self._share_out(joined) if leads else {},
            )
        )
        if synced.error is not ErrorCode.NONE:
            self._failed(synced.error)
            return False
        assigned = frozenset(
            ConsumerProtocolAssignment.decode(synced.assignment).partitions if synced.assignment else ()
        )
        revoked = self.owned - assigned
        self.owned = assigned
        return not revoked or await self.join()

    def _share_out(self, joined: JoinResult) -> Mapping[str, bytes]:
        """As the leader. With a cooperative assignor, a partition that another member still owns must wait."""
        subscriptions = {each.member_id: ConsumerProtocolSubscription.decode(each.metadata) for each in joined.members}
        owners = {one: member_id for member_id, each in subscriptions.items() for one in each.owned_partitions}
        shares: dict[str, list[TopicPartition]] = {member_id: [] for member_id in subscriptions}
        for topic, count in sorted((self.under_test.topics or {"t": 8}).items()):
            readers = sorted(member_id for member_id, each in subscriptions.items() if topic in each.topics)
            for number in range(count if readers else 0):
                one, reader = TopicPartition(topic, number), readers[number % len(readers)]
                if owners.get(one, reader) == reader:
                    shares[reader].append(one)
        return {member_id: ConsumerProtocolAssignment(tuple(share)).encode() for member_id, share in shares.items()}

    def _failed(self, error: ErrorCode) -> None:
        if error in _LOST:
            self.lose()
            self.epoch = -1
        if error is ErrorCode.UNKNOWN_MEMBER_ID:
            self.member_id = ""

    def beat(self) -> ErrorCode:
        return self.under_test.coordinator.heartbeat(
            HeartbeatRequest(GROUP, self.epoch, self.member_id, self.instance_id)
        )

    async def stay(self) -> bool:
        """Sends heartbeats until it must join again."""
        while True:
            await asyncio.sleep(1)
            error = self.beat()
            if error is ErrorCode.REBALANCE_IN_PROGRESS:
                return True
            if error in _LOST:
                self._failed(error)
                return False

    async def close(self) -> None:
        """Static members do not say that they leave."""
        await self.kill()
        if self.instance_id is None:
            await self.under_test.coordinator.leave(LeaveRequest(GROUP, (LeavingMember(self.member_id, None),)))


class CooperativeClient(ClassicClient):
    cooperative = True


class ConsumerClient(Client):
    """A consumer of KIP-848. It takes and revokes partitions between two heartbeats."""

    ids = 0

    def __init__(self, *arguments: Any, **fields: Any) -> None:
        super().__init__(*arguments, **fields)
        ConsumerClient.ids += 1
        self.member_id = f"consumer-{ConsumerClient.ids}"
        self.epoch = 0

    async def run(self) -> None:
        while True:
            await self.beat()
            await asyncio.sleep(0.5)

    async def beat(self) -> ConsumerGroupHeartbeatResult:
        under_test = self.under_test
        by_topic: dict[Any, list[int]] = {}
        for topic, number in sorted(self.owned):
            by_topic.setdefault(under_test.image.topics[topic].topic_id, []).append(number)
        request = heartbeat_request(
            self.member_id,
            self.epoch,
            group_instance_id=self.instance_id,
            rebalance_timeout_ms=20_000,
            subscribed_topic_names=self.topics,
            owned_partitions={topic_id: tuple(numbers) for topic_id, numbers in by_topic.items()},
        )
        response: ConsumerGroupHeartbeatResult = await under_test.coordinator.consumer_group_heartbeat(request)
        if response.error in _LOST:
            self.lose()
            self.epoch = 0
        elif response.error is ErrorCode.NONE:
            self.epoch = response.member_epoch
            if response.assignment is not None:
                names = under_test.image.topic_names
                self.owned = frozenset(
                    TopicPartition(names[topic_id], number)
                    for topic_id, numbers in response.assignment.items()
                    for number in numbers
                )
        return response

    async def close(self) -> None:
        await self.kill()
        leave = heartbeat_request(
            self.member_id, -1 if self.instance_id is None else -2, group_instance_id=self.instance_id
        )
        await self.under_test.coordinator.consumer_group_heartbeat(replace(leave, group_id=GROUP))
