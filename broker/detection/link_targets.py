"""Decides which nodes a broker probes, and at which addresses (`node/links/link_watch.py`). Pure."""

from collections.abc import Iterable, Mapping

from ...cluster.image import MetadataImage
from ...node.links.link import Target
from ...proto.links import Node


def link_targets(
    image: MetadataImage,
    voters: Mapping[int, str],
    controller_addresses: Iterable[str],
    *,
    worker_of: int | None,
    is_local: bool,
) -> dict[Node, Target]:
    """Returns the nodes that a broker can probe.

    A broker probes all nodes regularly. A worker shares its broker's machine and links, so it regularly probes only
    that broker, which passes on the reports of the others. Every other node is probed on demand, and only while it is
    a voter or an active broker.

    :param voters: the addresses at which the controllers reach each other, by their ids
    :param controller_addresses: all addresses at which this broker looks for controllers
    :param worker_of: the broker that has started this one, if it is a worker
    :param is_local: the nodes talk through Unix sockets. No link breaks by itself there, so none is probed regularly.
    """
    targets: dict[Node, Target] = {}
    for broker_id, broker in image.brokers.items():
        is_regular = not is_local and worker_of in (None, broker_id)
        if broker.endpoint_for_brokers is not None and (is_regular or broker.active):
            addresses = (str(broker.endpoint_for_brokers),)
            targets[Node(is_controller=False, node_id=broker_id)] = Target(addresses, is_regular)
    # A broker may have been given other addresses, such as that of a lone controller that calls itself localhost.
    aliases = [address for address in controller_addresses if address not in voters.values()]
    is_regular = not is_local and worker_of is None
    for controller_id, address in voters.items():
        targets[Node(is_controller=True, node_id=controller_id)] = Target((address, *aliases), is_regular)
    return targets
