"""The brokers of the world of share groups: those of the world of transactions, with a real share partition manager and
forwarder.

Only the links between them are simulated.
"""

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from harness.virtual_loop import VirtualClock
from klamm.broker.delays.movers import Movers
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.share.state_service import StateService
from klamm.broker.membership.producer_ids import ProducerIds
from klamm.broker.peers.forwarder import Forwarder
from klamm.broker.peers.links import Link
from klamm.broker.peers.service import ForwardingService
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.broker.shares.context import ShareContext
from klamm.broker.shares.coordinator_store import CoordinatorStore
from klamm.broker.shares.leader_answers import LeaderAnswers
from klamm.broker.shares.partition_manager import SharePartitionManager
from klamm.broker.shares.state_requests import ask_over
from klamm.cluster.group_settings import GroupSettings
from klamm.cluster.image import MetadataImage
from klamm.node.clocks.confirmed_clock import ConfirmedClock
from klamm.node.security.authorization import Authorization
from klamm.proto.errors import NetworkError
from klamm.proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from klamm.proto.identifiers import BrokerId
from simulator.worlds.transaction_broker import TransactionBroker

if TYPE_CHECKING:
    from simulator.worlds.shares import ShareWorld


class SimulatedLink:
    """From one broker to another. A request may be lost, stay unanswered, or arrive after it was repeated."""

    def __init__(self, source: ShareBroker, target: BrokerId) -> None:
        self._source = source
        self._target = target

    async def exchange(self, request: ForwardedRequest) -> ForwardedResponse:
        world = self._source.world
        response: ForwardedResponse | None = await world.call(
            self._source.broker_id,
            self._target,
            lambda it: it.forwarder.service.respond(request, {}),
            world.patience_s,
            world.late_requests,
        )
        if response is None:
            raise NetworkError(f"broker {self._target} does not answer")
        return response

    def tell(self, request: ForwardedRequest) -> None:
        raise NotImplementedError("only the streams of gRPC clients send such requests")


class ShareBroker(TransactionBroker):
    """One broker, put together as in `broker/components.py`."""

    world: ShareWorld
    forwarder: Forwarder
    movers: Movers
    share_manager: SharePartitionManager
    _settings: tuple[GroupSettings, GroupSettings] | None = None

    def new_groups(self, manager: ReplicaManager, **more: Any) -> GroupCoordinator:
        producer_ids = ProducerIds(self.broker_id, lambda: self.epoch, self)
        self.forwarder = Forwarder(
            self.broker_id, lambda: self.image, ForwardingService(), manager, producer_ids.next_id
        )
        links = self.forwarder.links
        own = links.to(self.broker_id)

        def link_to(broker_id: BrokerId) -> Link:
            return own if broker_id == self.broker_id else SimulatedLink(self, broker_id)

        links.to = link_to  # type: ignore[method-assign]
        clock = ConfirmedClock(self.clock)
        clock._confirm(VirtualClock(self.world.loop).wall_offset_ms)  # the majority has the true time
        self.movers = Movers(manager, self.forwarder, clock, self.world.fatal)
        groups = super().new_groups(manager, ask_broker=partial(ask_over, links))
        store = CoordinatorStore(groups.coordinator_of, partial(ask_over, links), groups.write_share_state, self.clock)
        share_context = ShareContext(
            replicas=manager,
            store=self.world.stored.watching(store),
            forwarder=self.forwarder,
            submit=self._command,
            authorizer=Authorizer(Authorization(), lambda: self.image, self.clock),
            quotas=ClientQuotas(lambda: self.image, self.clock),
            settings=self._settings_of,
            image=lambda: self.image,
            clock=clock,
            on_fatal=self.world.fatal,
        )
        self.share_manager = SharePartitionManager(share_context, sessions_max=100)
        answers = LeaderAnswers(manager, self.share_manager, lambda: self.image)
        self.forwarder.service.add(share_state=StateService(groups, answers).handle)
        return groups

    def _settings_of(self, group_id: str) -> GroupSettings:
        """The group's, with locks that are shorter and fewer than real settings allow."""
        real, rules = self.groups.settings.of(group_id), self.world.rules
        if self._settings is None or self._settings[0] is not real:
            small = replace(
                real,
                share_record_lock_duration_ms=rules.lock_duration_ms,
                share_partition_max_record_locks=rules.max_record_locks,
            )
            self._settings = real, small
        return self._settings[1]

    async def apply(self, manager: ReplicaManager, old: MetadataImage, new: MetadataImage) -> None:
        await super().apply(manager, old, new)
        self.share_manager.metadata_applied(new)
        self.movers.metadata_applied(new)

    async def _shut_down_parts(self) -> None:
        await self.movers.stop(finishes_steps=False)
        await self.share_manager.shutdown()
        await super()._shut_down_parts()
