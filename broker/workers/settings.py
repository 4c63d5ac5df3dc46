"""Derives the id, the folders and the ports of each of a broker's `num.workers` processes.

worker    id                folder               each port, also the advertised ones
0         node.id           log.dirs             as configured; this is the broker's own process
k         node.id + 1000k   log.dirs/worker.k    k higher

A worker has such a folder in each of several log directories.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from ...node.settings.node_config import PORT_MAX, Address
from ...proto.errors import KafkaConfigurationError
from ...proto.identifiers import WORKER_ID_STEP, worker_ids
from ...transport.node_identity import NodeName, NodeRole, node_names
from ...transport.node_network import NodeNetwork

NUM_WORKERS: Final = "num.workers"


def worker_folder(log_dir: Path, number: int) -> Path:
    """Returns where a worker keeps its partitions."""
    return log_dir / f"worker.{number}"


def moved(address: Address, number: int) -> Address:
    """Returns the address of a worker. Port 0 stays, because the system chooses one then."""
    return address._replace(port=address.port and address.port + number)


def moved_listeners(listeners: Mapping[str, Address], number: int) -> str:
    """Returns the listeners of a worker, as a configuration file has them."""
    return ",".join(f"{name}://{moved(address, number)}" for name, address in listeners.items())


def check_workers(count: int, node_id: int, network: NodeNetwork, advertised: Mapping[str, Address]) -> None:
    """Checks that the broker can have this many workers.

    :raises KafkaConfigurationError: the workers would have no ids, no certificate, or no addresses to advertise
    """
    if count == 1:
        return
    if node_id >= WORKER_ID_STEP:
        raise KafkaConfigurationError(
            f"{NUM_WORKERS}={count}: node.id must be below {WORKER_ID_STEP}, because workers get the ids above"
        )
    for host in {address.host for address in advertised.values()}:
        check_ports(count, {f"the advertised {name}": at.port for name, at in advertised.items() if at.host == host})
    key_store = None if network.certificates is None else network.certificates.current.key_store
    if key_store is not None:
        names = node_names(key_store.names.uris)
        for worker_id in worker_ids(node_id, count):
            if (wanted := NodeName(network.cluster, NodeRole.BROKER, worker_id)) not in names:
                raise KafkaConfigurationError(
                    f"{NUM_WORKERS}={count}: the certificate of this node must name each worker, and lacks "
                    f"{wanted}; create it with `klamm certs node {node_id} HOST --workers {count}`"
                )


def check_ports(count: int, ports: Mapping[str, int], single: Mapping[str, int] | None = None) -> None:
    """Checks that the ports of the workers fit after each of `ports`. Only the first worker uses those in `single`.

    :raises KafkaConfigurationError: two ports are too close together, or one is too high
    """
    for name, port in ports.items():
        _check_last_port(count, name, port)
        for other_name, other in {**ports, **(single or {})}.items():
            if 0 < port < other < port + count:
                raise KafkaConfigurationError(
                    f"{NUM_WORKERS}={count}: {name} needs the ports {port} to {port + count - 1}, but "
                    f"{other_name} has {other}; choose ports that are at least {count} apart"
                )


def _check_last_port(count: int, name: str, port: int) -> None:
    if port + count - 1 > PORT_MAX:
        raise KafkaConfigurationError(
            f"{NUM_WORKERS}={count}: {name} needs the ports {port} to {port + count - 1}, but there are none "
            f"above {PORT_MAX}; choose a lower one"
        )
