"""Decides which nodes a broker probes, and at which addresses (`cluster/link_watch.py`). Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ...cluster.image import MetadataImage
from ...proto.links import Node


def link_targets(
    image: MetadataImage, voters: Mapping[int, str], controller_addresses: Iterable[str], worker_of: int | None
) -> dict[Node, tuple[str, ...]]:
    """Returns the possible addresses of each node that a broker probes.

    A worker probes only its broker, to learn the reports of the others: they share a machine, and so its links.

    :param voters: the addresses at which the controllers reach each other, by their ids
    :param controller_addresses: all addresses at which this broker looks for controllers
    """
    targets: dict[Node, tuple[str, ...]] = {
        Node(is_controller=False, node_id=broker_id): (str(broker.endpoint_for_brokers),)
        for broker_id, broker in image.brokers.items()
        if broker.endpoint_for_brokers is not None and worker_of in (None, broker_id)
    }
    if worker_of is None:
        # A broker may have been given other addresses, such as that of a lone controller that calls itself localhost.
        aliases = [address for address in controller_addresses if address not in voters.values()]
        for controller_id, address in voters.items():
            targets[Node(is_controller=True, node_id=controller_id)] = (address, *aliases)
    return targets
