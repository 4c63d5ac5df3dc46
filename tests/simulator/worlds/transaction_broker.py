"""The brokers of the world of transactions: real replicas, logs, coordinators and senders of markers.

Only the network between them is simulated. The controllers are a single state machine, as in `replicas.py`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from klamm.broker.coordination.client_connection import ClientConnection
from klamm.broker.coordination.replica_log import ReplicaStateLogs
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.membership.producer_ids import ProducerIds
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.broker.replication.transactions.verification import AddedPartition, VerificationRequest
from klamm.broker.transactions.coordinator import TransactionCoordinator
from klamm.broker.transactions.marker_sender import LeaderMarkerSender
from klamm.broker.transactions.marker_writer import EndedTransaction, MarkerWriter
from klamm.broker.transactions.requests import TransactionPartition
from klamm.broker.transactions.verification_client import VerificationClient
from klamm.cluster.image import MetadataImage
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import ErrorCode, NetworkError
from klamm.proto.identifiers import BrokerId
from simulator.worlds.replicas import SimulatedBroker

if TYPE_CHECKING:
    from simulator.worlds.transactions import TransactionWorld


_GROUPS: Final = GroupConfig(offsets_commit_timeout_ms=500, offsets_topic_num_partitions=1)


class SimulatedPeers:
    """How one broker reaches the coordinators and leaders on others (`broker/transactions/peers.py`)."""

    def __init__(self, broker: TransactionBroker) -> None:
        self._broker = broker
        self._telling: set[asyncio.Future[bool]] = set()

    async def check_partitions(
        self, broker_id: BrokerId, question: VerificationRequest, timeout_ms: int
    ) -> Sequence[ErrorCode]:
        return await self._ask(broker_id, timeout_ms, lambda it: it.transactions.verify_partitions(question))

    async def write_markers(
        self, broker_id: BrokerId, transactions: Sequence[EndedTransaction], timeout_ms: int
    ) -> Sequence[ErrorCode]:
        late = self._broker.world.late_markers
        return await self._ask(broker_id, timeout_ms, lambda it: it.marker_writer.write(transactions), late)

    def tell_added(
        self, broker_id: BrokerId, added: AddedPartition, partitions: Sequence[TransactionPartition]
    ) -> None:
        async def tell(it: Any) -> bool:
            it.marker_writer.added(added, partitions)
            return True

        telling = asyncio.ensure_future(self._ask(broker_id, 1_000, tell, self._broker.world.late_markers))
        self._telling.add(telling)
        telling.add_done_callback(self._on_notified)

    def _on_notified(self, telling: asyncio.Future[bool]) -> None:
        self._telling.discard(telling)
        if not telling.cancelled():
            telling.exception()  # it may be lost

    async def _ask[A](
        self, broker_id: BrokerId, timeout_ms: int, work: Callable[[Any], Awaitable[A]], late: float = 0.0
    ) -> A:
        world, own = self._broker.world, self._broker
        response = await world.call(own.broker_id, broker_id, work, min(timeout_ms / 1000, world.patience_s), late)
        if response is None:
            raise NetworkError(f"broker {broker_id} does not answer")
        return response


class TransactionBroker(SimulatedBroker):
    """One broker. The parts below exist while its process runs and is registered."""

    cleaner_backoff_ms = 200
    transactions: TransactionCoordinator
    groups: GroupCoordinator
    marker_writer: MarkerWriter
    _marker_sender: LeaderMarkerSender

    def __init__(self, world: TransactionWorld, broker_id: BrokerId) -> None:
        super().__init__(world, broker_id)
        self.world = world
        self.process = 0  # how many processes there were; a request to an earlier one gets no answer
        self.serves = False
        self.asked_over: ClientConnection | None = None  # for the request that is begun at this moment

    def new_manager(self, log_manager: LogManager, **more: Any) -> ReplicaManager:
        verifier = VerificationClient(
            broker_id=self.broker_id,
            coordinator=lambda question: self.transactions.verify_partitions(question),
            peers=SimulatedPeers(self),
            image=lambda: self.image,
            clock=self.clock,
        )
        return super().new_manager(log_manager, verifier=verifier, **more)

    def new_groups(self, manager: ReplicaManager, **more: Any) -> GroupCoordinator:
        """Worlds with further kinds of groups add what their coordinators need."""
        return GroupCoordinator(
            broker_id=self.broker_id,
            config=_GROUPS,
            logs=ReplicaStateLogs(manager, self.clock),
            submit=self._command,
            clock=self.clock,
            on_fatal=self.world.fatal,
            is_connected=lambda _: True,
            **more,
        )

    async def began(self, manager: ReplicaManager) -> None:
        self.groups = self.new_groups(manager)
        self.marker_writer = MarkerWriter(manager.appender, self.groups.end_transaction, lambda: self.image)
        self._marker_sender = LeaderMarkerSender(self.broker_id, self.marker_writer, SimulatedPeers(self))
        self.transactions = TransactionCoordinator(
            broker_id=self.broker_id,
            config=self.world.transaction_config,
            logs=ReplicaStateLogs(manager, self.clock),
            submit=self._command,
            clock=self.clock,
            on_fatal=self.world.fatal,
            markers=self._marker_sender,
            producer_ids=ProducerIds(self.broker_id, lambda: self.epoch, self),
            epoch_max=self.world.epoch_max,
        )
        await self.groups.start()
        await self.transactions.start()
        self.serves = True

    async def apply(self, manager: ReplicaManager, old: MetadataImage, new: MetadataImage) -> None:
        """In the order of `broker/components.py`."""
        self._marker_sender.metadata_changed(new)
        self.transactions.resign(new)
        self.groups.resign(new)
        await super().apply(manager, old, new)
        await self.groups.on_metadata(old, new)
        await self.transactions.on_metadata(old, new)

    async def _command(self, command: Command, timeout_ms: int) -> CommandResponse:
        """For the coordinators."""
        return await self._submit(command)

    async def submit(self, command: Command, *, timeout_ms: int) -> CommandResponse:
        """For the producer ids."""
        return await self._submit(command)

    # --- the end of a process --------------------------------------------------------------------------------

    async def kill(self) -> None:
        await self._drop()
        await super().kill()

    async def stop(self) -> None:
        await self._drop()
        await super().stop()

    async def _drop(self) -> None:
        """Nobody hears from this process any more, so its coordinators may end as they like."""
        self.process += 1
        if self.serves:
            self.serves = False  # before the first await, so that no other fault kills this process again
            await self._shut_down_parts()

    async def _shut_down_parts(self) -> None:
        self._marker_sender.close()
        assert self.manager is not None
        # Batches that wait for a coordinator's answer must not be written once the log belongs to the next process.
        await asyncio.gather(self.transactions.shutdown(), self.groups.shutdown(), self.manager.appender.shutdown())
