"""A leader's part in a cut: it notes the starts and the ends of its partitions.

The ends of all brokers must be consistent (rule B14). Each step begins when all brokers have finished the last:

    PREPARE       catch up with the cut's metadata, and name the partitions that cannot be cut
    HOLD          delay new commits, and wait until the decided ones have all their markers
    TAKE_STARTS   the committed offsets, and the starts of all partitions
    TAKE_ENDS     the ends of all other partitions
    RELEASE       let commits go on. The cut is void if the hold has ended before

So a transaction that is open in one partition at the cut is committed in none. Whatever has been noted as done, such as
a committed offset, a finished job, or a delayed record that was moved on, has its records before the ends.
"""

import asyncio
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from typing import Final

from ...cluster.topic_names import OFFSETS_TOPIC
from ...proto.errors import ErrorCode, KafkaError
from ...proto.rounds_pb2 import RoundRequest, RoundResponse, TiedPartitions
from ..membership.metadata_follower import MetadataFollower
from ..replication.leader_replica import PartitionKey
from ..replication.partition import Partition
from ..replication.partitions import Partitions
from ..transactions.coordinator import TransactionCoordinator
from ..transactions.metadata import TransactionMetadata, TransactionState
from ..transactions.transaction import Transaction

WAIT_MS: Final = 2_000
"""How long PREPARE waits for the metadata, and for commits."""
_POLL_S: Final = 0.002


class RestorePointError(KafkaError):
    """This attempt to take a cut, or to make a restore point of it, has failed. The next one may succeed."""

    error_code = ErrorCode.OPERATION_NOT_ATTEMPTED


@dataclass(slots=True)
class Cut:
    """What one broker has noted in one attempt."""

    cut_id: int
    starts: dict[PartitionKey, int] = field(default_factory=dict)
    ends: dict[PartitionKey, int] = field(default_factory=dict)
    stuck: dict[str, TransactionMetadata] = field(default_factory=dict)  # commits, by transactional id

    def waits_for(self, transaction: Transaction) -> bool:
        """Returns False for a commit whose partitions are held back."""
        state = self.stuck.get(transaction.transactional_id)
        return state is None or state is not transaction.metadata


class LeaderCuts(ABC):
    """Carries out one broker's steps in the attempt that has begun last. Restore points and backups each have one."""

    def __init__(
        self, partitions: Partitions, metadata: MetadataFollower, transactions: TransactionCoordinator
    ) -> None:
        self._partitions = partitions
        self._metadata = metadata
        self._transactions = transactions
        self._cut = Cut(0)

    async def take_step(self, request: RoundRequest) -> RoundResponse:
        """Carries out one step.

        :raises KafkaError: the attempt has failed.
        """
        response = await self._take_step(request)
        if response.obstacles and not request.may_hold_back:
            raise RestorePointError(response.obstacles[0].reason)
        return response

    async def _take_step(self, request: RoundRequest) -> RoundResponse:
        step = request.step
        hold = self._transactions.hold
        if step == RoundRequest.PREPARE:
            return await self._prepare(request)
        cut = self._cut
        if request.cut_id != cut.cut_id:
            raise RestorePointError("another cut is being taken")
        if step == RoundRequest.HOLD:
            await self._hold(cut, request.hold_ms)
        elif step == RoundRequest.TAKE_STARTS:
            self._take_starts(cut)
        elif step == RoundRequest.TAKE_ENDS:
            self._take_ends(cut)
        elif step == RoundRequest.RELEASE:
            if not hold.is_held_by(cut):
                raise RestorePointError(f"the brokers have not taken their ends within {request.hold_ms} ms")
            hold.end(cut)
        else:
            return await self._use_cut(cut, request)
        return RoundResponse()

    @abstractmethod
    async def _use_cut(self, cut: Cut, request: RoundRequest) -> RoundResponse:
        """Carries out a step that follows RELEASE."""

    def _led(self) -> list[Partition]:
        return [partition for partition in self._partitions.by_key.values() if partition.leader is not None]

    async def _prepare(self, request: RoundRequest) -> RoundResponse:
        self._transactions.hold.end(self._cut)
        cut = self._cut = Cut(request.cut_id)
        wait_ms = int(WAIT_MS * self._partitions.config.timeout_factor)
        if not await self._metadata.wait_for(request.round, wait_ms):
            raise RestorePointError("its metadata are behind")
        ends_ms = self._partitions.clock.monotonic_ms() + wait_ms
        response = RoundResponse()
        committing = [(transaction, transaction.metadata) for transaction in self._transactions.committing()]
        for transaction, state in committing:
            while transaction.is_committing and transaction.metadata is state:
                if self._partitions.clock.monotonic_ms() > ends_ms:
                    reason = f"the commit of {transaction.transactional_id[:100]!r} cannot write its markers"
                    if state is None or state.state is not TransactionState.PREPARE_COMMIT:
                        raise RestorePointError(reason)
                    cut.stuck[transaction.transactional_id] = state
                    response.obstacles.add(names=partition_names(state), reason=reason)
                    break
                await asyncio.sleep(_POLL_S)
        offsets_sum = 0
        for partition in self._led():
            assert partition.leader is not None
            # More may be committed than the high watermark of a new leader says (KIP-207).
            if partition.high_watermark < partition.leader.state.leader_epoch_start_offset:
                response.obstacles.append(obstacle(str(partition), "has a new leader that waits for its replicas"))
            offsets_sum += partition.start_offset + partition.high_watermark
        response.offsets_sum = offsets_sum % 2**64
        return response

    async def _hold(self, cut: Cut, hold_ms: int) -> None:
        transactions = self._transactions
        hold = self._transactions.hold
        if any(shard.check() for shard in transactions.shards()):
            raise RestorePointError("its transaction coordinator is not ready")
        if hold.is_held:
            raise RestorePointError("another cut is being taken")
        hold.begin(cut, hold_ms)
        while hold.passed or any(map(cut.waits_for, transactions.committing())):
            await asyncio.sleep(_POLL_S)
            if not hold.is_held_by(cut):
                raise RestorePointError(f"its commits have not ended within {hold_ms} ms")

    def _take_starts(self, cut: Cut) -> None:
        led = self._led()
        cut.starts = {partition.key: partition.start_offset for partition in led}
        cut.ends = {partition.key: partition.high_watermark for partition in led if partition.topic == OFFSETS_TOPIC}

    def _take_ends(self, cut: Cut) -> None:
        cut.ends = {partition.key: partition.high_watermark for partition in self._led()} | cut.ends


def obstacle(name: str, problem: str) -> TiedPartitions:
    """Describes why one partition cannot be backed up."""
    return TiedPartitions(names=[name], reason=f"{name} {problem}")


def partition_names(state: TransactionMetadata) -> tuple[str, ...]:
    """Returns the partitions of a transaction, as `TiedPartitions` names them."""
    return tuple(sorted(f"{written.topic}-{written.partition}" for written in state.partitions))
