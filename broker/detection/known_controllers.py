"""The controllers that a broker knows of, and what it expects of them.

A broker starts with the addresses in `controller.quorum.bootstrap.servers`, and learns the others from the controllers'
responses. It keeps one link to each address, and never forgets one. `controller_tracker.py` knows which is active.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from ...proto.controller_pb2 import DescribeQuorumRequest, DescribeQuorumResponse, QuorumNode
from ...proto.identifiers import NONE_ID
from ...proto.metadata_pb2 import MetadataPosition
from ...transport.node_network import TCP, NodeNetwork
from .controller_link import ControllerLink


class KnownControllers:
    """A broker's links to all controllers. Use it from one event loop, except for `addresses`."""

    def __init__(
        self, bootstrap: Sequence[tuple[str, int]], network: NodeNetwork = TCP, broker_id: int = NONE_ID
    ) -> None:
        self.network: Final = network
        self._broker_id = broker_id
        self._links: dict[tuple[str, int], ControllerLink] = {}
        self.voters: Mapping[int, str] = {}
        """The address of each voting controller by its id, from the latest response that listed them."""
        self.cluster_id_expected = ""
        """Set this once the broker knows its cluster. Controllers of other clusters are then ignored. A controller that
        was formatted by mistake leads a new cluster of its own, perhaps at an address that the brokers know."""
        self.seen = MetadataPosition()
        """The newest metadata that this broker has seen. It refuses controllers that have less (rule 43)."""
        self._add_links((host, port) for host, port in bootstrap)

    @property
    def links(self) -> Iterable[ControllerLink]:
        """One link for each known address."""
        return self._links.values()

    def addresses(self) -> list[str]:
        """Returns the addresses of the known controllers. Other threads may call this."""
        return [link.address for link in self._links.copy().values()]

    def learn(self, voters: Sequence[QuorumNode]) -> None:
        """Adds the controllers that a response lists, so that the broker can find them when the active one is gone."""
        addresses = {voter.controller_id: (voter.host, voter.port) for voter in voters if voter.host and voter.port}
        self._add_links(addresses.values())
        if addresses:
            self.voters = {voter: self._links[address].address for voter, address in addresses.items()}

    def describe_request(self, *, with_problems: bool = False) -> DescribeQuorumRequest:
        """Returns a request for the state of the quorum. It names this broker, and how much metadata it has seen."""
        seen = self.seen if self.seen.end_offset else None
        return DescribeQuorumRequest(without_problems=not with_problems, broker_id=self._broker_id, seen=seen)

    def is_of_another_cluster(self, response: DescribeQuorumResponse) -> bool:
        """Returns True if both the controller and this broker know their clusters, and they differ."""
        return bool(response.cluster_id) and self.cluster_id_expected not in ("", response.cluster_id)

    async def close(self) -> None:
        """Closes all links."""
        for link in self._links.values():
            await link.close()

    def _add_links(self, addresses: Iterable[tuple[str, int]]) -> None:
        for address in addresses:
            if address not in self._links:
                self._links[address] = ControllerLink(*address, self.network)
