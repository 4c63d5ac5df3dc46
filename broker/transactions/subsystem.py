"""Wires the transaction components of one broker: the coordinator, markers, and the verification of partitions."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ...cluster.clock import Clock
from ...cluster.image import MetadataImage
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId
from ...transport.node_network import TCP, NodeNetwork
from ..coordination.state_log import StateLogs
from ..coordination.state_topic import Submit
from ..membership.producer_ids import ProducerIds
from ..peers.links import Links
from ..peers.service import ForwardingService
from ..replication.produce import Appender
from ..replication.transactions.verification import VerificationRequest
from .config import TransactionConfig
from .coordinator import TransactionCoordinator
from .marker_sender import LeaderMarkerSender
from .marker_writer import EndGroupTransaction, MarkerWriter
from .peers import GrpcPeers
from .service import TransactionService
from .verification_client import VerificationClient


class TransactionSubsystem:
    """Lives on the broker's event loop. Call `build` before anything else."""

    def __init__(
        self,
        broker_id: BrokerId,
        image: Callable[[], MetadataImage],
        service: ForwardingService,
        clock: Clock,
        network: NodeNetwork = TCP,
    ) -> None:
        self._broker_id = broker_id
        self._clock = clock
        self._image = image
        self._forwarding = service
        self._network = network
        # The forwarder's streams may be busy with large records, and a marker or a verification must not wait for them.
        self.links = Links(broker_id, image, service, network)
        self._peers = GrpcPeers(self.links)
        # The verifier is created first, because the replicas need it and the other components need the replicas.
        self.verifier = VerificationClient(
            broker_id=broker_id, coordinator=self._verify_partitions, peers=self._peers, image=image, clock=clock
        )

    async def _verify_partitions(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        return await self.coordinator.verify_partitions(question)

    def build(
        self,
        *,
        config: TransactionConfig,
        appender: Appender,
        end_group_transaction: EndGroupTransaction,
        logs: StateLogs,
        submit: Submit,
        producer_ids: ProducerIds,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        """Creates the components that need the replicas."""
        self.writer = MarkerWriter(appender, end_group_transaction, self._image)
        self._sender = LeaderMarkerSender(self._broker_id, self.writer, self._peers)
        self.coordinator = TransactionCoordinator(
            broker_id=self._broker_id,
            config=config,
            logs=logs,
            submit=submit,
            clock=self._clock,
            on_fatal=on_fatal,
            producer_ids=producer_ids,
            markers=self._sender,
            timeout_factor=self._network.timeout_factor,
        )
        self._service = TransactionService(self._forwarding, self.coordinator.verify_partitions, self.writer)

    async def on_metadata(self, old: MetadataImage, new: MetadataImage) -> None:
        """Acts on a change, after the replica manager did."""
        self._sender.metadata_changed(new)  # first, because the coordinator may send markers to topics that are new
        await self.coordinator.on_metadata(old, new)

    async def shutdown(self) -> None:
        """Ends the coordinator. Markers that are on their way are sent by its successor."""
        await self.coordinator.shutdown()
        self._sender.close()
        self._service.close()

    async def close(self) -> None:
        """Closes the connections to other brokers, once nobody appends any more."""
        await self.links.close()
