"""A share partition manager over one broker's real replicas. Its state is stored in memory, not at a coordinator."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.kafka_listener import OneBroker, run_as_a_broker_does
from harness.record_batches import record_batch
from klamm.broker.peers.forwarder import Forwarder
from klamm.broker.peers.service import ForwardingService
from klamm.broker.replication.partition_request import PartitionProduce
from klamm.broker.replication.transactions.verification import ProducerTransaction, VerificationRequest
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.broker.shares.context import ShareContext
from klamm.broker.shares.partition_manager import SharePartitionManager
from klamm.broker.shares.retry_fence import NO_FENCE, encode_fence
from klamm.broker.shares.share_member import ShareMember
from klamm.broker.shares.state_updates import updated
from klamm.broker.shares.stored_state import LoadedState, Snapshot, StateWrite
from klamm.cluster.group_settings import DEAD_LETTER_TOPIC, Author, GroupSettings
from klamm.cluster.security.acls import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from klamm.node.security.authorization import Authorization
from klamm.node.security.command_permissions import missing_permission
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, LeaderEpoch, ProducerId, TopicIdPartition

GROUP = "g"
KAFKA_RETRIES = {"share.delivery.count.limit": "5", "share.retry.backoff.ms": "0", DEAD_LETTER_TOPIC: ""}
"""Few attempts, no pauses and no dead letters, unless a test asks for them."""
ADMIN = Author("User:admin", "10.0.0.9")


class MemoryStore:
    """Implements `StateStore` for one group, which begins each partition at offset 0."""

    def __init__(self) -> None:
        self.snapshots: dict[TopicIdPartition, Snapshot] = {}
        self.epochs: dict[TopicIdPartition, int] = {}
        self.retry_fence = encode_fence(NO_FENCE)
        self.calls: list[str] = []
        self.error = ErrorCode.NONE  # of every call
        self.may_write = asyncio.Event()
        self.may_write.set()

    def reset(self, partition: TopicIdPartition, offset: int) -> None:
        self.snapshots[partition] = Snapshot(offset)
        self.epochs[partition] = self.epochs.get(partition, 0) + 1

    async def load(
        self, group_id: str, partition: TopicIdPartition, leader_epoch: LeaderEpoch
    ) -> LoadedState | ErrorCode:
        self.calls.append("load")
        if self.error:
            return self.error
        self.epochs[partition] = self.epochs.get(partition, 0) + 1
        return LoadedState(self.epochs[partition], self.snapshots.get(partition, Snapshot(0)), self.retry_fence)

    async def write(self, group_id: str, writes: Sequence[StateWrite]) -> list[ErrorCode]:
        self.calls.append("write")
        await self.may_write.wait()
        errors = [self._error(each.partition, each.state_epoch) for each in writes]
        for write, error in zip(writes, errors, strict=True):
            if not error:  # without the leader epoch, so that no load waits for the lease of an earlier leader
                new = (
                    updated(self.snapshots[write.partition], [write.snapshot])
                    if write.base_sequence
                    else write.snapshot
                )
                self.snapshots[write.partition] = Snapshot(*new[:2], lease_ms=new.lease_ms)
        return errors

    async def check(self, group_id: str, partition: TopicIdPartition, state_epoch: int) -> ErrorCode:
        self.calls.append("check")
        return self._error(partition, state_epoch)

    def _error(self, partition: TopicIdPartition, state_epoch: int) -> ErrorCode:
        return self.error or (ErrorCode.NONE if self.epochs[partition] == state_epoch else ErrorCode.FENCED_STATE_EPOCH)


class _AnyTransaction:
    async def check(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        return [ErrorCode.NONE]


class ShareLeader:
    """The topic "t" has two partitions. Time passes as usual, and `skip` adds to it."""

    def __init__(self, broker: OneBroker, sessions_max: int) -> None:
        self.broker = broker
        self.store = MemoryStore()
        self.settings = replace(
            GroupSettings.resolve(KAFKA_RETRIES, {}), share_queue_topics="t", share_queue_topics_author=ADMIN
        )
        self.unseen_settings: dict[str, Any] = {}  # the controllers have them, and the broker lags
        self._skipped_ms = 0
        self._producer_ids = itertools.count(1)
        self.forwarder = Forwarder(
            BrokerId(1), lambda: broker.cluster.image, ForwardingService(), broker.replica_manager, self._producer_id
        )
        self.quotas = ClientQuotas(lambda: broker.cluster.image, self)
        share_context = ShareContext(
            replicas=broker.replica_manager,
            store=self.store,
            forwarder=self.forwarder,
            submit=self._submit,
            authorizer=Authorizer(
                Authorization(True, frozenset({ADMIN.principal})), lambda: broker.cluster.image, self
            ),
            quotas=self.quotas,
            settings=lambda _: self.settings,
            image=lambda: broker.cluster.image,
            clock=self,
            on_fatal=broker.failures.append,
        )
        self.share_manager = SharePartitionManager(share_context, sessions_max=sessions_max)

    async def _producer_id(self) -> ProducerId:
        return ProducerId(1_000 + next(self._producer_ids))

    async def _submit(self, command: Command, timeout_ms: int) -> CommandResponse:
        """The share partition manager only creates topics, and brings its metadata up to date."""
        if command.create_topics.validate_only:
            self.settings = replace(self.settings, **self.unseen_settings)
            return CommandResponse()
        if missing := missing_permission(command, self.broker.cluster.image, Authorization(True)):
            return CommandResponse(error_code=missing.error)
        (topic,) = command.create_topics.topics
        created = self.broker.cluster.create_topic(topic.name, 1, 1, **topic.configs)
        await self.replay()
        return CommandResponse(create_topics={"topics": [created]})

    def monotonic_ms(self) -> int:
        return self.broker.context.clock.monotonic_ms() + self._skipped_ms

    def wall_ms(self) -> int:
        return self.broker.context.clock.wall_ms()

    def skip(self, milliseconds: int) -> None:
        self._skipped_ms += milliseconds

    def configure(self, **settings: Any) -> None:
        self.settings = replace(self.settings, **settings)
        self.share_manager.refresh_all()

    async def replay(self) -> None:
        await self.broker.replay()
        self.share_manager.metadata_applied(self.broker.cluster.image)

    async def add_acl(
        self, user: Author, operation: Operation, topic: str, permission: Permission = Permission.ALLOW
    ) -> None:
        entry = AccessControlEntry(ResourceType.TOPIC, PatternType.LITERAL, topic, *user, operation, permission)
        self.broker.cluster.run(create_acls={"entries": [entry.to_message()]})
        await self.replay()

    def partition(self, number: int = 0, topic: str = "t") -> TopicIdPartition:
        return TopicIdPartition(self.broker.cluster.image.topics[topic].topic_id, number)

    def member(self, member_id: str, *partitions: TopicIdPartition) -> ShareMember:
        member = self.share_manager.open(GROUP, member_id)
        assert isinstance(member, ShareMember)
        member.change_partitions(partitions or [self.partition()], ())
        return member

    async def fill(self, count: int, number: int = 0, topic: str = "t", size: int = 1, **batch: Any) -> None:
        """Appends one batch. Each value is the number of its record in the batch, with zeros in front."""
        values = [b"%0*d" % (size, index) for index in range(count)]
        records = record_batch(values, timestamps=self.wall_ms(), **batch)
        appender = self.broker.replica_manager.appender
        produce = PartitionProduce(topic, None, number, None, bytes(records))
        transaction = ProducerTransaction("id") if batch.get("transactional") else None
        [outcome] = await appender.produce([produce], 1, 1000, transaction)
        assert not outcome.error, outcome.message


type ShareTest = Callable[[ShareLeader], Awaitable[None]]


def with_share_leader(sessions_max: int = 10, **config: Any) -> Callable[[ShareTest], Callable[[Path], None]]:
    """Makes a test of a coroutine function that takes a `ShareLeader`. `config` is for `OneBroker`."""

    def decorate(test: ShareTest) -> Callable[[Path], None]:
        async def main(folder: Path) -> None:
            broker = OneBroker(folder, verifier=_AnyTransaction(), **config)
            leader = ShareLeader(broker, sessions_max)
            try:
                await broker.create_topic("t", [1], [1])
                await test(leader)
                assert not broker.failures
            finally:
                await leader.share_manager.shutdown()
                await broker.stop()

        def run(tmp_path: Path) -> None:
            run_as_a_broker_does(main(tmp_path))

        return run

    return decorate
