"""The certificate authority of one cluster: it issues the certificates by which nodes know each other."""

from collections.abc import Collection, Sequence
from typing import Final

from ...proto.errors import KafkaConfigurationError
from ...proto.identifiers import WORKER_ID_STEP, worker_ids
from ..node_identity import CLUSTER_NAME, NodeName, NodeRole
from .authority import AUTHORITY_DAYS, CERTIFICATE_DAYS, CertificateAuthority

_CLUSTER_URI: Final = "klamm://"
_CLUSTER_LENGTH_MAX: Final = 60  # it is a part of the authority's common name


def create_node_authority(cluster: str, now_s: float, days: int = AUTHORITY_DAYS) -> CertificateAuthority:
    """Makes a new authority whose certificate names the cluster.

    :raises KafkaConfigurationError: no cluster can have this name
    """
    if not CLUSTER_NAME.fullmatch(cluster) or len(cluster) > _CLUSTER_LENGTH_MAX:
        raise KafkaConfigurationError(
            f"{cluster!r}: use up to {_CLUSTER_LENGTH_MAX} letters, digits, dots, dashes and underscores"
        )
    return CertificateAuthority.create(f"{cluster} CA", now_s, uris=[f"{_CLUSTER_URI}{cluster}"], days=days)


def issue_to_node(
    authority: CertificateAuthority,
    node_id: int,
    hosts: Sequence[str],
    roles: Collection[NodeRole],
    *,
    workers: int = 1,
    days: int = CERTIFICATE_DAYS,
) -> bytes:
    """Returns a new key and its certificate in PEM, good for this node in these roles alone.

    `workers` is its `num.workers`.

    :raises KafkaConfigurationError: the authority names no cluster, or this node cannot have workers
    """
    if workers > 1 and (NodeRole.BROKER not in roles or node_id >= WORKER_ID_STEP):
        raise KafkaConfigurationError(f"--workers: only a broker with an id below {WORKER_ID_STEP} has workers")
    clusters = [uri.removeprefix(_CLUSTER_URI) for uri in authority.names.uris if uri.startswith(_CLUSTER_URI)]
    if not clusters:
        raise KafkaConfigurationError(
            f"the authority {authority.names.subject} names no cluster; create one with `klamm certs ca`"
        )
    names = [NodeName(clusters[0], role, node_id) for role in roles]
    names += [NodeName(clusters[0], NodeRole.BROKER, worker) for worker in worker_ids(node_id, workers)]
    return authority.issue(f"node-{node_id}", hosts=hosts, uris=[str(name) for name in names], days=days)
