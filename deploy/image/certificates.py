"""`python -m klamm.deploy.image.certificates`: gives nodes their certificates, in a container that runs before them.

    volumes   for compose: the authority is in FOLDER/authority, and node 1 gets FOLDER/1. Each is a volume of its own
    pod       for Kubernetes: the authority is in a secret, and the node of this pod gets FOLDER
    copy      for Kubernetes with the user's own certificates: FOLDER gets this pod's files of a mounted secret

The first run makes the authority. Every run makes new keys, so nothing but the authority has to be kept. A node gets
`node.pem` and `ca.pem`, and sees neither the key of the authority nor that of another node.
"""

import argparse
import base64
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ...proto.errors import KafkaConfigurationError
from ...transport.node_identity import NodeRole
from ...transport.tls.authority import AUTHORITY_DAYS, CertificateAuthority
from ...transport.tls.node_authority import create_node_authority, issue_to_node
from ..machine.paths import path_exists
from .certificate_files import copy_certificates, replace_file
from .kubernetes_api import KubernetesObject

AUTHORITY_KEY: Final = "ca-key.pem"
AUTHORITY_CERTIFICATE: Final = "ca.pem"
_NODE_USER: Final = 1000  # as in the Dockerfile


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the command; returns its exit code."""
    given = _parser().parse_args(arguments)
    try:
        given.run(given)
    except (KafkaConfigurationError, OSError) as error:
        print(f"The node has no certificate: {error}", file=sys.stderr)
        return 1
    return 0


def _parser() -> argparse.ArgumentParser:
    shared = argparse.ArgumentParser(add_help=False)
    shared.add_argument("--cluster", required=True, help="the name that a new authority gives the cluster")
    shared.add_argument("--controllers", required=True, type=_ids, metavar="ID,...", help="others are brokers alone")
    shared.add_argument("--workers", type=int, default=1, help="the num.workers of the brokers")
    shared.add_argument("--folder", required=True, type=Path)
    parser = argparse.ArgumentParser(prog="python -m klamm.deploy.image.certificates")
    commands = parser.add_subparsers(required=True)
    volumes = commands.add_parser("volumes", parents=[shared])
    volumes.add_argument("--owner", type=int, default=_NODE_USER, help="the number of the user that runs the nodes")
    volumes.add_argument("hosts", nargs="+", type=_host_of_node, metavar="ID@HOST", help="a node can have several")
    volumes.set_defaults(run=_fill_volumes)
    pod = commands.add_parser("pod", parents=[shared])
    pod.add_argument("--secret", required=True, help="the secret for the authority")
    pod.add_argument("--service", required=True, help="the service that gives each pod a name")
    pod.add_argument("--bootstrap-service", required=True, help="the service to which clients connect first")
    pod.add_argument("--domain", default="cluster.local", help="the DNS domain of the Kubernetes cluster")
    pod.add_argument("--also", action="append", default=[], type=_host_of_node, metavar="ID@HOST", help="other names")
    pod.add_argument("pod", help="its name, which ends with the id of the node")
    pod.set_defaults(run=_fill_pod)
    copy = commands.add_parser("copy")
    copy.add_argument("secret", type=Path, help="the folder in which the secret is mounted")
    copy.add_argument("folder", type=Path)
    copy.add_argument("pod", help="its name")
    copy.set_defaults(run=lambda given: copy_certificates(given.secret, given.pod, given.folder))
    return parser


def _ids(text: str) -> frozenset[int]:
    return frozenset(map(int, text.split(",")))


def _host_of_node(text: str) -> tuple[int, str]:
    node_id, host = text.split("@")
    return int(node_id), host


def _fill_volumes(given: argparse.Namespace) -> None:
    path = given.folder / "authority" / AUTHORITY_KEY
    if not path_exists(path):
        replace_file(path, _new_authority(given))
    authority = CertificateAuthority(path.read_bytes(), time.time())
    for node_id in dict(given.hosts):
        hosts = [host for owner_id, host in given.hosts if owner_id == node_id]
        _fill(given.folder / str(node_id), authority, node_id, hosts, given, given.owner)


def _fill_pod(given: argparse.Namespace) -> None:
    ordinal = given.pod.rpartition("-")[2]
    if not ordinal.isdecimal():
        raise KafkaConfigurationError(f"{given.pod} is no pod of a stateful set: its name must end with a number")
    node_id = int(ordinal)
    secret = KubernetesObject("Secret", given.secret)
    # If pods start together, all of them read back the authority of the fastest.
    while (stored := secret.read().get(AUTHORITY_KEY)) is None:
        secret.add({AUTHORITY_KEY: base64.b64encode(_new_authority(given)).decode()}, writer=given.pod)
    authority = CertificateAuthority(base64.b64decode(stored), time.time())
    # Clients mount this key alone. It needs its own writer, because a write replaces all that its writer has stored.
    secret.add({AUTHORITY_CERTIFICATE: base64.b64encode(authority.certificate).decode()}, writer="certificate")
    hosts = [
        *_dns_names(f"{given.pod}.{given.service}", secret.namespace, given.domain),
        *_dns_names(given.bootstrap_service, secret.namespace, given.domain),
        *(host for owner_id, host in given.also if owner_id == node_id),
    ]
    _fill(given.folder, authority, node_id, hosts, given)


def _dns_names(name: str, namespace: str, domain: str) -> list[str]:
    """Returns every form in which a client inside Kubernetes can write a name."""
    return [name, f"{name}.{namespace}", f"{name}.{namespace}.svc", f"{name}.{namespace}.svc.{domain}"]


def _new_authority(given: argparse.Namespace) -> bytes:
    return create_node_authority(given.cluster, time.time()).key_store


def _fill(
    folder: Path,
    authority: CertificateAuthority,
    node_id: int,
    hosts: Sequence[str],
    given: argparse.Namespace,
    owner: int | None = None,
) -> None:
    roles = tuple(NodeRole) if node_id in given.controllers else (NodeRole.BROKER,)
    # It is valid for as long as the authority, because nothing renews it while a node is up, which can be years.
    key_store = issue_to_node(authority, node_id, hosts, roles, workers=given.workers, days=AUTHORITY_DAYS)
    replace_file(folder / AUTHORITY_CERTIFICATE, authority.certificate, owner)
    replace_file(folder / "node.pem", key_store, owner)
    print(f"Node {node_id} has a new certificate as {' and '.join(roles)}, for {', '.join(hosts)}")


if __name__ == "__main__":
    sys.exit(main())
