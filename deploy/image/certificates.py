"""`python -m klamm.deploy.image.certificates`: gives nodes their certificates, in a container that runs before them.

    volumes   for compose: the authority is in FOLDER/authority, and node 1 gets FOLDER/1. Each is a volume of its own
    pod       for Kubernetes: the authority is in a secret, and the node of this pod gets FOLDER

The first run makes the authority. Every run makes new keys, so nothing but the authority has to be kept. A node gets
`node.pem` and `ca.pem`, and sees neither the key of the authority nor that of another node.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import ssl
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Final

from ...proto.errors import KafkaConfigurationError
from ...transport.node_identity import NodeRole
from ...transport.tls.authority import AUTHORITY_DAYS, CertificateAuthority
from ...transport.tls.node_authority import create_node_authority, issue_to_node
from ..machine.paths import path_exists

AUTHORITY_KEY: Final = "ca-key.pem"
_NODE_USER: Final = 1000  # as in the Dockerfile
ACCOUNT_FOLDER: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_SECONDS_MAX: Final = 30


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the command; returns its exit code."""
    given = _parser().parse_args(arguments)
    try:
        given.run(given)
    except (KafkaConfigurationError, OSError) as error:
        print(f"No certificate was made: {error}", file=sys.stderr)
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
    pod.add_argument("--secret", required=True, help="the secret for the authority; it must exist")
    pod.add_argument("--service", required=True, help="the service that gives each pod a name")
    pod.add_argument("--also", action="append", default=[], type=_host_of_node, metavar="ID@HOST", help="other names")
    pod.add_argument("--account", type=Path, default=ACCOUNT_FOLDER, help="the folder of the service account")
    pod.add_argument("pod", help="its name, which ends with the id of the node")
    pod.set_defaults(run=_fill_pod)
    return parser


def _ids(text: str) -> frozenset[int]:
    return frozenset(map(int, text.split(",")))


def _host_of_node(text: str) -> tuple[int, str]:
    node_id, host = text.split("@")
    return int(node_id), host


def _fill_volumes(given: argparse.Namespace) -> None:
    path = given.folder / "authority" / AUTHORITY_KEY
    if not path_exists(path):
        _write(path, _new_authority(given))
    authority = CertificateAuthority(path.read_bytes(), time.time())
    for node_id in dict(given.hosts):
        hosts = [host for owner_id, host in given.hosts if owner_id == node_id]
        _fill(given.folder / str(node_id), authority, node_id, hosts, given, given.owner)


def _fill_pod(given: argparse.Namespace) -> None:
    ordinal = given.pod.rpartition("-")[2]
    if not ordinal.isdecimal():
        raise KafkaConfigurationError(f"{given.pod} is no pod of a stateful set: its name must end with a number")
    secret = KubernetesSecret(given.secret, os.environ, given.account)
    authority = CertificateAuthority(secret.set_default(AUTHORITY_KEY, lambda: _new_authority(given)), time.time())
    name = f"{given.pod}.{given.service}"
    hosts = [name, f"{name}.{secret.namespace}.svc", *(host for pod, host in given.also if pod == int(ordinal))]
    _fill(given.folder, authority, int(ordinal), hosts, given)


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
    _write(folder / "ca.pem", authority.certificate, owner)
    _write(folder / "node.pem", key_store, owner)
    print(f"Node {node_id} has a new certificate as {' and '.join(roles)}, for {', '.join(hosts)}")


def _write(path: Path, content: bytes, owner: int | None = None) -> None:
    """Replaces a file in one step, because a node may be reading it. Only its owner can read it."""
    descriptor, name = tempfile.mkstemp(dir=path.parent)
    with open(descriptor, "wb") as file:
        file.write(content)
        file.flush()
        if owner is not None:
            os.fchown(descriptor, owner, -1)
        os.fsync(descriptor)
    os.replace(name, path)


class KubernetesSecret:
    """A secret in the pod's own namespace, read and written through the Kubernetes API with the pod's account.

    The secret must exist. The account needs only the verbs get and update for it.
    """

    def __init__(self, name: str, environment: Mapping[str, str], account: Path) -> None:
        """Creates a client for the Secret with this name.

        `account` is the folder with the files token, ca.crt and namespace.

        :raises KafkaConfigurationError: this is no pod
        """
        if "KUBERNETES_SERVICE_HOST" not in environment:
            raise KafkaConfigurationError("KUBERNETES_SERVICE_HOST is not set, so this is no pod")
        self._address = environment["KUBERNETES_SERVICE_HOST"], int(environment.get("KUBERNETES_SERVICE_PORT", 443))
        self._account = account
        self._name = name
        self.namespace: Final = (account / "namespace").read_text().strip()

    def set_default(self, key: str, make: Callable[[], bytes]) -> bytes:
        """Returns the value of a key, after storing `make()` if there is none. Pods that race all get the same value.

        :raises OSError: the API server cannot be reached, or refuses
        """
        while True:
            secret = self._request("GET")
            data = secret.get("data") or {}
            if key in data:
                return base64.b64decode(data[key])
            # It has the resourceVersion that was read, so the server refuses it if another pod has been faster.
            self._request("PUT", secret | {"data": data | {key: base64.b64encode(make()).decode()}})

    def _request(self, method: str, secret: Mapping[str, Any] | None = None) -> dict[str, Any]:
        # Not the default context: since Python 3.13, that refuses the certificates of many older clusters.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self._account / "ca.crt")
        token = (self._account / "token").read_text().strip()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        path = f"/api/v1/namespaces/{self.namespace}/secrets/{self._name}"
        with closing(HTTPSConnection(*self._address, timeout=_SECONDS_MAX, context=context)) as connection:
            try:
                connection.request(method, path, None if secret is None else json.dumps(secret), headers)
                response = connection.getresponse()
                body = response.read().decode(errors="replace")
            except (OSError, HTTPException) as error:
                raise OSError(f"the API server of Kubernetes at {self._address[0]} does not answer: {error}") from None
        if response.status not in (HTTPStatus.OK, HTTPStatus.CONFLICT):
            raise OSError(f"Kubernetes answers {method} {path} with {response.status}: {body.strip()}")
        document: dict[str, Any] = json.loads(body)
        return document


if __name__ == "__main__":
    sys.exit(main())
