"""Collects what the test kit needs for its client warnings, besides requests and responses: facts about the partitions,
the findings of this broker's own rules, and which connections have ended.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ...faults.agent.agent import Agent
from ...faults.messages import CLOSED_CONNECTIONS
from ...faults.seen_request import SeenPartition, SeenRequest
from ...transport.local_sockets import connected_tcp_ports
from ..access.client_warnings import Finding
from ..kafka.context import BrokerContext


class ClientEvidence:
    """One for each broker of a test cluster."""

    def __init__(self, agent: Agent, broker: BrokerContext, is_connected: Callable[[int], bool]) -> None:
        """Begins to collect evidence about the broker's clients.

        `is_connected` is for connections of Kafka's protocol.
        """
        self._agent = agent
        self._broker = broker
        self._is_connected = is_connected
        broker.client_warnings.on_finding = self._report
        agent.annotate = self._annotate
        agent.commands[CLOSED_CONNECTIONS] = self._closed

    def _annotate(self, request: SeenRequest) -> SeenRequest:
        if request.api == "Produce":
            return replace(request, partitions=tuple(map(self._with_partition_count, request.partitions)))
        if request.api == "ListOffsets":
            return replace(request, partitions=tuple(map(self._with_log_start, request.partitions)))
        return request

    def _with_partition_count(self, batch: SeenPartition) -> SeenPartition:
        topic = self._broker.image().topics.get(batch.topic)
        return batch if topic is None else replace(batch, partition_count=len(topic.partitions))

    def _with_log_start(self, asked: SeenPartition) -> SeenPartition:
        partition = self._broker.replica_manager.partitions.get(asked.topic, asked.partition or 0)
        return asked if partition is None else replace(asked, log_start_offset=partition.start_offset)

    def _report(self, finding: Finding) -> None:
        self._agent.send("finding", finding.kind, finding.client_id, finding.library, finding.facts)

    async def _closed(self, arguments: dict[str, Any]) -> list[int]:
        """Returns those `connections` that this process has served and that have ended. Each is given as its number,
        the id of one of its requests, and whether it is of gRPC."""
        own = [(number, is_grpc) for number, request, is_grpc in arguments["connections"] if self._agent.owns(request)]
        ports = connected_tcp_ports() if any(is_grpc for _, is_grpc in own) else set()
        return [number for number, is_grpc in own if not (number in ports if is_grpc else self._is_connected(number))]
