"""Connects a broker of a test cluster to the control server, which sends it faults and commands."""

from functools import partial
from pathlib import Path
from typing import Final

from ...base.clock import Clock
from ...faults.agent.agent import Agent
from ...faults.messages import FINISH_CREATIONS
from ..components import BrokerComponents
from ..settings.config import BrokerConfig
from .client_evidence import ClientEvidence
from .group_commands import GroupCommands
from .grpc_service import ServiceWithFaults
from .kafka_routes import RoutesWithFaults
from .plain_service import RecordsWithFaults
from .time_travel.commands import TimeCommands

CREATION_DELAY_SECONDS: Final = 0.1
"""Kafka takes a while to create a topic on first use, and programs see it missing until then. Without this delay, those
with librdkafka often would not: for one call it asks twice, up to 50 ms apart, and reports the second response."""


class FaultInjection:
    """The broker creates its Kafka routes and gRPC services with the factories here, and calls `start` before it
    serves.
    """

    def __init__(self, config: BrokerConfig, control_socket: Path) -> None:
        self._config = config
        self._agent = Agent(config.node_id, control_socket, self._end_waits)
        self._time_travel: TimeCommands | None = None
        self.routes: Final = partial(RoutesWithFaults, self._agent)
        self.make_service: Final = partial(ServiceWithFaults, self._agent)
        self.make_records: Final = partial(RecordsWithFaults, self._agent)

    async def start(self, components: BrokerComponents, clock: Clock) -> None:
        """Registers the commands, and starts the agent."""
        self._components = components
        ClientEvidence(self._agent, components.kafka_context, components.is_connected)
        creation = components.kafka_context.admin.creation
        creation.delay_s = CREATION_DELAY_SECONDS
        self._agent.commands[FINISH_CREATIONS] = lambda _: creation.finish()
        groups = GroupCommands(components.groups)
        self._agent.commands.update(group_evict=groups.evict, group_rebalance=groups.rebalance)
        bucket = None
        if components.tiering is not None:
            from .bucket import BucketCommands  # a cluster without a bucket imports none of its code

            bucket = BucketCommands(self._agent, components.tiering, components.replica_manager)
        self._time_travel = TimeCommands(
            self._agent,
            config=self._config,
            clock=clock,
            image=components.image,
            replicas=components.replica_manager,
            groups=components.groups,
            transactions=components.transactions.coordinator,
            share_manager=components.share_manager,
            job_holds=components.job_holds,
            tombstone_holds=components.tombstone_holds,
            movers=components.movers,
            is_connected=components.is_connected,
            bucket=bucket,
        )
        self._time_travel.start()
        await self._agent.start()

    def _end_waits(self) -> None:
        self._components.replica_manager.reader.end_waits()
        self._components.share_manager.end_waits()

    async def stop_time_travel(self) -> None:
        """Stops applying moved time. Call this before the logs are closed, because time travel changes them."""
        if self._time_travel is not None:
            await self._time_travel.stop()

    async def stop(self) -> None:
        """Disconnects from the control server."""
        await self._agent.stop()
