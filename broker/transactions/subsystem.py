"""Wires the transaction components of one broker: the coordinator, markers, and the verification of partitions."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from ...base.clock import Clock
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


class TransactionLinks:
    """The connections for markers and verifications, which must not wait behind the forwarder's large records.

    They come first, because the replicas need the verifier, and the other components need the replicas.
    """

    def __init__(
        self,
        broker_id: BrokerId,
        image: Callable[[], MetadataImage],
        service: ForwardingService,
        clock: Clock,
        verify_here: Callable[[VerificationRequest], Awaitable[Sequence[ErrorCode]]],
        network: NodeNetwork = TCP,
    ) -> None:
        """Creates the links. `verify_here` asks this broker's own coordinator."""
        self.links: Final = Links(broker_id, image, service, network)
        self.peers: Final = GrpcPeers(self.links)
        self.verifier: Final = VerificationClient(
            broker_id=broker_id, coordinator=verify_here, peers=self.peers, image=image, clock=clock
        )


class TransactionSubsystem:
    """Lives on the broker's event loop."""

    def __init__(
        self,
        broker_id: BrokerId,
        image: Callable[[], MetadataImage],
        service: ForwardingService,
        clock: Clock,
        links: TransactionLinks,
        *,
        config: TransactionConfig,
        appender: Appender,
        end_group_transaction: EndGroupTransaction,
        logs: StateLogs,
        submit: Submit,
        producer_ids: ProducerIds,
        on_fatal: Callable[[Exception], None],
        timeout_factor: float = 1.0,
    ) -> None:
        self.links: Final = links.links
        self.writer: Final = MarkerWriter(appender, end_group_transaction, image)
        self._sender = LeaderMarkerSender(broker_id, self.writer, links.peers)
        self.coordinator: Final = TransactionCoordinator(
            broker_id=broker_id,
            config=config,
            logs=logs,
            submit=submit,
            clock=clock,
            on_fatal=on_fatal,
            producer_ids=producer_ids,
            markers=self._sender,
            timeout_factor=timeout_factor,
        )
        self._service = TransactionService(service, self.coordinator.verify_partitions, self.writer)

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
