"""The transaction coordinator of one broker (KIP-98): one method for each request of a client, a broker or a tool.

Each method finds the shard that holds the transactional id, and passes the request to the id's `Transaction`, which
decides on it. The code in `coordination/` loads the state, writes it to the log, and handles changes of leader.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final, override

from ...base.clock import Clock
from ...cluster.deleting_settings import TRANSACTIONAL_ID_EXPIRATION
from ...cluster.topic_names import OFFSETS_TOPIC
from ...node.clocks.confirmed_clock import confirmed_wall_ms
from ...node.process.time_slice import TimeSlice
from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import PARTITIONS_PER_REQUEST_MAX, BrokerId, LeaderEpoch, ProducerEpoch, ProducerId, TopicId
from ..coordination.append_errors import error_of_append
from ..coordination.client_connection import ClientConnection
from ..coordination.coordinator import Coordinator
from ..coordination.keys import fits, partition_of
from ..coordination.ledger import StateBudget
from ..coordination.shard import ShardState
from ..coordination.state_log import StateLog, StateLogs
from ..coordination.state_topic import StateTopicConfig, Submit
from ..membership.producer_ids import ProducerIds
from ..replication.transactions.verification import VerificationRequest
from .commit_hold import CommitHold
from .config import TransactionConfig
from .decisions import EPOCH_BUMPS, Request, Response, TransactionContext, refused
from .marker_writer import TRANSACTIONS_TOPIC
from .metadata import PRODUCER_EPOCH_MAX, STATE_TITLES
from .producer_id_supply import ProducerIdSupply
from .producer_session import ProducerSession
from .requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    MarkerSender,
    ProducerResult,
    TransactionDescription,
    TransactionFilter,
    TransactionList,
    TransactionPartition,
)
from .shard import TransactionShard, TransactionShardContext
from .transaction import Transaction

logger = logging.getLogger(__name__)

_APPEND_TIMEOUT_MS: Final = 5_000
_FEW_EPOCHS: Final = 3
"""If a producer id has this many epochs left or fewer, a request may need a new producer id."""
_ERRORS_FOR_LEADERS: Final = {
    ErrorCode.PRODUCER_FENCED: ErrorCode.INVALID_PRODUCER_EPOCH,
    # The leader that asks knows the partition, so this broker's metadata are behind. The producer should retry.
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.OPERATION_NOT_ATTEMPTED: ErrorCode.NOT_ENOUGH_REPLICAS,
}


def transactions_topic_config(config: TransactionConfig) -> StateTopicConfig:
    """Returns the settings with which `__transaction_state` is created if it is missing."""
    configs = {
        "cleanup.policy": "compact",
        "compression.type": "producer",
        "segment.bytes": str(config.topic_segment_bytes),
        "unclean.leader.election.enable": "false",
    }
    if config.topic_min_isr is not None:
        configs["min.insync.replicas"] = str(config.topic_min_isr)
    return StateTopicConfig(
        name=TRANSACTIONS_TOPIC,
        partition_count=config.topic_num_partitions,
        replication_factor=config.topic_replication_factor,
        configs=configs,
        replication_setting="transaction.state.log.replication.factor",
    )


class TransactionCoordinator(Coordinator["TransactionShard"]):
    """Serves all requests about transactional ids. Call `start` before passing it any metadata."""

    def __init__(
        self,
        *,
        broker_id: BrokerId,
        config: TransactionConfig,
        logs: StateLogs,
        submit: Submit,
        clock: Clock,
        on_fatal: Callable[[Exception], None],
        producer_ids: ProducerIds,
        markers: MarkerSender,
        epoch_max: int = PRODUCER_EPOCH_MAX,
        timeout_factor: float = 1.0,
    ) -> None:
        """Creates the coordinator.

        :param epoch_max: the highest producer epoch, which is reserved for markers. Tests choose a low one.
        """
        super().__init__(
            broker_id=broker_id,
            topic=transactions_topic_config(config),
            logs=logs,
            submit=submit,
            clock=clock,
            on_fatal=on_fatal,
            too_long=ErrorCode.INVALID_REQUEST,
        )
        self._config = config
        self.hold: Final = CommitHold()
        self._supply = ProducerIdSupply(producer_ids)
        self._clock = clock
        self._context: TransactionShardContext = TransactionShardContext(
            clock=clock,
            timer=self._timer,
            guard=self._guard,
            append_timeout_ms=int(_APPEND_TIMEOUT_MS * timeout_factor),
            read_bytes=config.load_buffer_size,
            transactions=TransactionContext(
                wall_ms=clock.wall_ms,
                is_clock_confirmed=lambda: confirmed_wall_ms(clock) is not None,
                take_producer_id=self._supply.take,
                epoch_max=epoch_max,
                expiration_ms=self._expiration_ms,
                is_crowded=self._is_crowded,
                disconnect_grace_ms=config.disconnect_grace_ms,
            ),
            markers=markers,
            ids=StateBudget("transactional_ids", config.max_ids),
            memory=StateBudget("transaction_state", config.max_bytes),
        )
        self.budgets: Final = (self._context.ids, self._context.memory)

    def _expiration_ms(self) -> int:
        return self._image.duration_in_force(TRANSACTIONAL_ID_EXPIRATION, self._config.transactional_id_expiration_ms)

    def _is_crowded(self, transactional_id: str) -> bool:
        """Returns True if the id expires early, because ids are scarce and its user holds many of them.

        A user who creates many ids must not make the ids of other users expire early.
        """
        shard = self._shard(transactional_id)
        entry = None if isinstance(shard, ErrorCode) else shard.entries.get(transactional_id)
        return entry is not None and self._context.ids.is_crowded_by(entry.account)

    async def start(self) -> None:
        """Starts the task that fetches new producer ids in advance."""
        self._run_in_background(self._supply.run, name="producer-id-supply")

    @override
    def _new_shard(self, log: StateLog, topic_id: TopicId) -> TransactionShard:
        partition = self._image.topics[TRANSACTIONS_TOPIC].partitions[log.partition]
        return TransactionShard(log, topic_id, self._context, partition.lossy_leader_epoch)

    def _shard_of(self, transactional_id: str) -> TransactionShard | ErrorCode:
        return self._shard(transactional_id) if transactional_id else ErrorCode.INVALID_REQUEST

    # --- producers ---

    async def init_producer_id(self, request: InitProducerIdRequest) -> ProducerResult:
        """Fences the previous producer of the transactional id, and ends that producer's transaction."""
        if (request.producer_id is None) != (request.producer_epoch is None):
            return ProducerResult(ErrorCode.INVALID_REQUEST)
        if not 0 < request.timeout_ms <= self._config.max_timeout_ms:
            return ProducerResult(ErrorCode.INVALID_TRANSACTION_TIMEOUT)
        shard = self._shard_of(request.transactional_id)
        if isinstance(shard, ErrorCode):
            return ProducerResult(shard)
        takes_over = request.producer_id is None and request.transactional_id in shard.entries
        result = await self._ask_with_id(request, may_be_new=True)
        assert isinstance(result, ProducerResult)
        # Without the flush, a power failure could give the id back to the producer that was fenced.
        if result.error is ErrorCode.NONE and takes_over and await shard.log.flush() is not ErrorCode.NONE:
            return ProducerResult(ErrorCode.NOT_COORDINATOR)
        if result.error is ErrorCode.NONE:
            logger.info(
                "producer_initialized transactional_id=%r producer_id=%d epoch=%d client_id=%r",
                *(request.transactional_id, result.producer_id, result.producer_epoch, request.client_id),
            )
        return result

    async def end(self, request: EndTransactionRequest) -> ProducerResult:
        """Commits or aborts a transaction. The result has the producer id and epoch for the next one."""
        if request.commits:
            await self.hold.wait()
        self.hold.passed += request.commits
        try:
            result = await self._ask_with_id(request)
        finally:
            self.hold.passed -= request.commits
        assert isinstance(result, ProducerResult)
        return result

    def committing(self) -> Sequence[Transaction]:
        """Returns the transactions whose commit is decided, and has not reached all their partitions yet."""
        return [
            transaction
            for shard in self._shards.values()
            for transaction in shard.committing.values()
            if transaction.is_committing
        ]

    async def attend(self, session: ProducerSession) -> ErrorCode:
        """Tracks a producer's session stream until the coordinator moves. Returns at once if the producer is fenced.

        Cancel this call when the stream breaks. The open transaction is then aborted, unless the producer reconnects
        within the grace period.
        """
        shard = self._shard_of(session.transactional_id)
        if isinstance(shard, ErrorCode):
            return shard
        entry = shard.entries.get(session.transactional_id)
        if entry is None:
            return ErrorCode.INVALID_PRODUCER_ID_MAPPING
        transaction = entry.machine
        try:
            return await shard.ask(
                entry, transaction, lambda ticket, _: transaction.connect(session, ticket), lambda error: error
            )
        except asyncio.CancelledError:
            if shard.holds(entry):
                transaction.disconnect(session, shard.clock.monotonic_ms())
                shard.schedule(entry)
            raise

    def record_heartbeat(self, session: ProducerSession) -> None:
        """Records that a heartbeat has arrived on the session's stream."""
        session.last_heartbeat_ms = self._clock.monotonic_ms()

    async def _ask_with_id(self, request: Request, *, may_be_new: bool = False) -> Response:
        """Calls `_ask`, after reserving a new producer id if the request may need one."""
        shard = self._shard_of(request.transactional_id)
        if isinstance(shard, ErrorCode):
            return refused(request, shard)
        entry = shard.entries.get(request.transactional_id)
        metadata = None if entry is None else entry.machine.metadata
        if metadata is None:
            may_need_id = may_be_new
        else:
            has_few_epochs = metadata.producer_epoch + _FEW_EPOCHS >= self._context.transactions.epoch_max
            may_need_id = has_few_epochs or metadata.may_lack_epochs
        if may_need_id:
            try:
                async with self._supply.reserved():
                    return await self._ask(request, may_be_new=may_be_new)
            except KafkaError as error:
                # Kafka's clients retry after this error, but may give up after other retriable ones.
                retry = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
                return refused(request, retry if error.retriable else error.error_code)
        return await self._ask(request, may_be_new=may_be_new)

    async def _ask(
        self, request: Request, *, may_be_new: bool = False, last_marker: LeaderEpoch | None = None
    ) -> Response:
        """Passes a request to its transaction.

        If the request wrote no record, this broker confirms that it is still the coordinator before it responds.
        Otherwise a coordinator that has been replaced without knowing it could fence a live producer, or mistake a new
        commit for a repeated one.

        :param last_marker: the coordinator epoch of the producer's last marker, as reported by a partition's leader. It
            can make the confirmation unnecessary; see `VerificationRequest.coordinator_epoch`.
        """
        transactional_id = request.transactional_id
        shard = self._shard_of(transactional_id)
        if isinstance(shard, ErrorCode):
            return refused(request, shard)
        if not shard.admits(request):
            result = refused(request, ErrorCode.POLICY_VIOLATION)
        elif transactional_id in shard.entries or may_be_new:
            entry = shard.entry_of(transactional_id, request.user if isinstance(request, InitProducerIdRequest) else "")
            transaction = entry.machine
            end_offset = entry.last_end_offset
            result = await shard.ask(
                entry,
                transaction,
                lambda ticket, now_ms: transaction.ask(request, ticket, now_ms),
                lambda error: refused(request, error),
            )
            if entry.last_end_offset != end_offset:
                return result
            if last_marker is not None and last_marker <= shard.log.leader_epoch and _is_yes(result):
                return result
        else:
            result = refused(request, ErrorCode.INVALID_PRODUCER_ID_MAPPING)
        return result if await shard.log.still_leads() else refused(request, ErrorCode.NOT_COORDINATOR)

    # --- partitions ---

    async def add_partitions(
        self, request: AddPartitionsRequest, last_marker: LeaderEpoch | None = None
    ) -> Sequence[ErrorCode]:
        """Adds partitions to a transaction, all or none, and returns an error code for each.

        With `verify_only`, it only checks that they belong to the transaction, and returns INVALID_TXN_STATE for those
        that do not. A request with too many partitions gets INVALID_REQUEST, because it would delay other requests.
        """
        if len(request.partitions) > PARTITIONS_PER_REQUEST_MAX:
            return [ErrorCode.INVALID_REQUEST] * len(request.partitions)
        named = [self._with_topic_id(partition) for partition in request.partitions]
        known = [partition for partition in named if partition is not None]
        if len(known) < len(named):
            return [
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if partition is None else ErrorCode.OPERATION_NOT_ATTEMPTED
                for partition in named
            ]
        errors = await self._ask(replace(request, partitions=known), last_marker=last_marker)
        assert isinstance(errors, tuple)
        return errors

    def _with_topic_id(self, partition: TransactionPartition) -> TransactionPartition | None:
        """Returns the partition with its topic id, or None if it does not exist or the sender named another id."""
        topic = self._image.topics.get(partition.topic)
        if topic is None or not 0 <= partition.partition < len(topic.partitions):
            return None
        if partition.topic_id not in (None, topic.topic_id):
            return None
        return partition._replace(topic_id=topic.topic_id)

    async def add_group(
        self,
        transactional_id: str,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        group_id: str,
        connection: ClientConnection | None = None,
    ) -> ErrorCode:
        """Adds the partition of __consumer_offsets that has the offsets of this group."""
        if not group_id or not fits(group_id):
            return ErrorCode.INVALID_GROUP_ID
        topic = self._image.topics.get(OFFSETS_TOPIC)
        if topic is None:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        partition = TransactionPartition(topic.name, partition_of(group_id, len(topic.partitions)))
        request = AddPartitionsRequest(
            transactional_id, producer_id, producer_epoch, (partition,), connection=connection
        )
        (error,) = await self.add_partitions(request)
        return error

    async def verify_partitions(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        """Tells a leader whether its partitions belong to a transaction; see `TransactionVerifier.check`.

        It can also return NOT_COORDINATOR, COORDINATOR_NOT_AVAILABLE or COORDINATOR_LOAD_IN_PROGRESS. The caller should
        then retry, possibly at another broker.
        """
        topic_ids = question.topic_ids or [None] * len(question.partitions)
        request = AddPartitionsRequest(
            question.transactional_id,
            question.producer_id,
            question.producer_epoch,
            [
                TransactionPartition(topic, partition, topic_id)
                for (topic, partition), topic_id in zip(question.partitions, topic_ids, strict=True)
            ],
            verify_only=not question.adds,
            client_version=EPOCH_BUMPS if question.adds else 1,
        )
        errors = await self.add_partitions(request, question.coordinator_epoch)
        return [_ERRORS_FOR_LEADERS.get(error, error) for error in errors]

    # --- for operators ---

    async def describe(self, transactional_ids: Sequence[str]) -> Sequence[TransactionDescription]:
        """Returns one description for each id. If an id cannot be described, its description has an error."""
        time_slice = TimeSlice()
        described = list[TransactionDescription]()
        for transactional_id in transactional_ids:
            described.append(await self._describe(transactional_id))
            await time_slice.pause()
        return described

    async def _describe(self, transactional_id: str) -> TransactionDescription:
        shard = self._shard_of(transactional_id)
        if isinstance(shard, ErrorCode):
            return TransactionDescription(transactional_id, shard)
        entry = shard.entries.get(transactional_id)
        description = None if entry is None else entry.machine.described()
        if entry is None or description is None:
            return TransactionDescription(transactional_id, ErrorCode.TRANSACTIONAL_ID_NOT_FOUND)
        error = await shard.committed_through(entry.last_end_offset)
        return description if not error else TransactionDescription(transactional_id, error_of_append(error))

    async def list(self, wanted: TransactionFilter) -> TransactionList:
        """Returns all transactional ids that this broker coordinates and that pass the filter.

        The error is COORDINATOR_LOAD_IN_PROGRESS while any shard is still loading.
        """
        if self._down:
            return TransactionList(ErrorCode.COORDINATOR_NOT_AVAILABLE)
        shards = tuple(self._shards.values())
        if any(shard.state is ShardState.LOADING for shard in shards):
            return TransactionList(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        time_slice = TimeSlice()
        descriptions = list[TransactionDescription]()
        for shard in shards:
            of_shard = list[TransactionDescription]()
            end_offset = 0
            for entry in tuple(shard.entries.values()):
                description = entry.machine.described()
                if description is not None and self._passes(description, wanted):
                    of_shard.append(description)
                    end_offset = max(end_offset, entry.last_end_offset)
                await time_slice.pause()
            error = await shard.committed_through(end_offset)
            if error is ErrorCode.NONE:
                descriptions += of_shard
            elif error is not ErrorCode.NOT_COORDINATOR:  # the shard's new coordinator lists its ids
                return TransactionList(error_of_append(error))
        if wanted.matching is not None:
            names = wanted.matching(description.transactional_id for description in descriptions)
            descriptions = [description for description in descriptions if description.transactional_id in names]
        unknown = tuple(state for state in wanted.states if state not in STATE_TITLES)
        return TransactionList(ErrorCode.NONE, tuple(descriptions), unknown)

    def _passes(self, description: TransactionDescription, wanted: TransactionFilter) -> bool:
        if wanted.states and description.state not in wanted.states:
            return False
        if wanted.producer_ids and description.producer_id not in wanted.producer_ids:
            return False
        if wanted.running_longer_than_ms is None:
            return True
        started_ms = description.started_ms
        return started_ms is not None and self._clock.wall_ms() - started_ms > wanted.running_longer_than_ms


def _is_yes(result: Response) -> bool:
    """Returns True if all partitions belong to the transaction."""
    return isinstance(result, tuple) and all(error is ErrorCode.NONE for error in result)
