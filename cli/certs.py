"""`klamm certs ...`: makes certificates for nodes, servers and clients, for users without an authority (CA).

A key is never overwritten, and only its owner can read it.
"""

import os
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from ..deploy.machine.git_ignore import ignore_in_git
from ..proto.errors import KafkaConfigurationError
from ..proto.identifiers import WORKERS_MAX
from ..transport.node_identity import NodeRole
from .commands import command_group
from .terminal.output import client_errors

if TYPE_CHECKING:
    from ..transport.tls.authority import CertificateAuthority

_AUTHORITY_KEY: Final = "ca-key.pem"
_AUTHORITY: Final = "ca.pem"
_FOLDER: Final = Path("certs")
_KEY_STORE: Final = "listener.name.nodes.ssl.keystore.location"
_TRUST_STORE: Final = "listener.name.nodes.ssl.truststore.location"
_DAYS_MAX: Final = 36_500

Folder = Annotated[Path, typer.Option(help="The folder with the certificate authority (CA) and what it issues.")]
Out = Annotated[Path | None, typer.Option(help="The file to write. Default: a name in the folder.")]
Days = Annotated[int, typer.Option(min=1, max=_DAYS_MAX, help="How many days the certificate is valid.")]

commands = command_group()


@commands.command("ca")
def create_authority(
    cluster: Annotated[str, typer.Argument(metavar="CLUSTER", help="A name for the cluster, such as orders.")],
    days: Days = 3_650,
    folder: Folder = _FOLDER,
) -> None:
    """Create a certificate authority (CA) for a cluster.

    Its certificate goes to every node. Its key issues certificates: keep it in a safe place.
    """
    from ..transport.tls.node_authority import create_node_authority

    with client_errors():
        authority = create_node_authority(cluster, time.time(), days)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        ignore_in_git(folder)
        _write_new(folder / _AUTHORITY_KEY, authority.key_store)
        (folder / _AUTHORITY).write_bytes(authority.certificate)
    print(f"Created the certificate authority of the cluster {cluster}:")
    print(f"  {folder / _AUTHORITY}  its certificate, which every node needs")
    print(f"  {folder / _AUTHORITY_KEY}  its key: keep it secret, and off the nodes")
    print("Next, create a certificate for each node: klamm certs node ID HOST")


@commands.command("node")
def create_node(
    node_id: Annotated[int, typer.Argument(metavar="ID", min=0, max=2**31 - 1, help="The node.id of the node.")],
    hosts: Annotated[
        list[str], typer.Argument(metavar="HOST", help="All names and addresses by which others reach it.")
    ],
    role: Annotated[NodeRole | None, typer.Option(help="If the node has only one role. Default: both.")] = None,
    workers: Annotated[int, typer.Option(min=1, max=WORKERS_MAX, help="The num.workers of the broker.")] = 1,
    days: Days = 365,
    out: Out = None,
    folder: Folder = _FOLDER,
) -> None:
    """Create key and certificate of a node.

    Whoever has this file can act as the node, and read all records. For other servers, use `klamm certs server`.
    """
    from ..transport.tls.node_authority import issue_to_node

    with client_errors():
        roles = tuple(NodeRole) if role is None else (role,)
        path = out or folder / f"node-{node_id}.pem"
        _write_new(path, issue_to_node(_authority(folder), node_id, hosts, roles, workers=workers, days=days))
    print(f"Created {path}, valid until {_day(time.time() + days * 86_400)}.")
    print(f"Copy it and {folder / _AUTHORITY} to the node, and add to its settings:")
    print(f"  {_KEY_STORE}=/etc/klamm/{path.name}")
    print(f"  {_TRUST_STORE}=/etc/klamm/{_AUTHORITY}")
    if NodeRole.BROKER in roles:
        print(f"and to its `listeners`: NODES://{f'[{hosts[0]}]' if ':' in hosts[0] else hosts[0]}:9392")


@commands.command("server")
def create_server(
    name: Annotated[str, typer.Argument(help="A name for the server, such as registry.")],
    hosts: Annotated[
        list[str], typer.Argument(metavar="HOST", help="All names and addresses by which clients reach it.")
    ],
    client: Annotated[
        bool, typer.Option("--client", help="The server can also log in to brokers with it, as User:CN=NAME.")
    ] = False,
    days: Days = 365,
    out: Out = None,
    folder: Folder = _FOLDER,
) -> None:
    """Create key and certificate of a server that is not a node.

    Use it for a schema registry, or for the proxy in front of the console. It has no permissions in the cluster.
    Clients trust it for every port of its hosts, so prefer names that no node has.
    """
    with client_errors():
        path = out or _default_path(folder, "server", name)
        _write_new(path, _authority(folder).issue(name, hosts=hosts, days=days, is_client=client))
    print(f"Created {path}, valid until {_day(time.time() + days * 86_400)}.")
    print(f"Copy it to the server. Its clients must trust {folder / _AUTHORITY}.")
    print("For a schema registry, add to its settings:")
    print(f"  ssl.keystore.location=/etc/klamm/{path.name}")


@commands.command("client")
def create_client(
    name: Annotated[str, typer.Argument(help="The name of the user or program.")],
    days: Days = 365,
    out: Out = None,
    folder: Folder = _FOLDER,
) -> None:
    """Create key and certificate of a client. A node cannot use it."""
    with client_errors():
        path = out or _default_path(folder, "client", name)
        key_store = _authority(folder).issue(name, days=days)
        _write_new(path, key_store)
        from ..transport.tls.pem import read_key_store

        subject = read_key_store(key_store, None, time.time()).names.subject
    print(f"Created {path}, valid until {_day(time.time() + days * 86_400)}.")
    print(f"For ACLs, this client is User:{subject}")


@commands.command("show")
def show(file: Annotated[Path, typer.Argument(help="A PEM file.")]) -> None:
    """Show the names in certificates, and when they expire."""
    from ..transport.tls.pem import read_certificates

    with client_errors():
        try:
            certificates = read_certificates(file.read_bytes())
        except KafkaConfigurationError as error:
            raise KafkaConfigurationError(f"{file}: {error}") from None
        for names, issuer, expires_at_s in certificates:
            is_over = expires_at_s <= time.time()
            print(names.subject or "(no subject)")
            print(f"  issued by    {issuer}")
            print(f"  valid until  {_day(expires_at_s)}{' (expired)' if is_over else ''}")
            for name in (*names.dns, *names.ips, *names.uris):
                print(f"  name         {name}")


def _default_path(folder: Path, kind: str, name: str) -> Path:
    if "/" in name:
        raise KafkaConfigurationError(f"{name!r} cannot be part of a file's name; name the file with --out")
    return folder / f"{kind}-{name}.pem"


def _authority(folder: Path) -> CertificateAuthority:
    from ..transport.tls.authority import CertificateAuthority

    path = folder / _AUTHORITY_KEY
    try:
        key_store = path.read_bytes()
    except FileNotFoundError:
        raise KafkaConfigurationError(
            f"{path} does not exist; create an authority with `klamm certs ca CLUSTER`, or give its --folder"
        ) from None
    try:
        return CertificateAuthority(key_store, time.time())
    except KafkaConfigurationError as error:
        raise KafkaConfigurationError(f"{path}: {error}") from None


def _write_new(path: Path, key_store: bytes) -> None:
    """Writes a key store to a new file that only its owner can read.

    :raises KafkaConfigurationError: the file exists
    """
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        raise KafkaConfigurationError(
            f"{path} exists, and keys are never overwritten; choose another name with --out or --folder"
        ) from None
    with open(descriptor, "wb") as file:
        file.write(key_store)


def _day(time_s: float) -> str:
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%d")
