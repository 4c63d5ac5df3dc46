"""`klamm console`: serves web pages for a cluster."""

import errno
import socket
import sys
import webbrowser
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from ..base.install_advice import install_advice
from ..client.security import FILE_VARIABLE
from ..deploy.machine.errors import DeployError
from ..proto.errors import KafkaError
from ..schemas.registry_client import RegistrySettings
from ..transport.keepalive import enable_keepalive
from .chosen_cluster import has_running_broker, own_cluster_at
from .chosen_registry import RegistryUrl, registry_settings
from .terminal.output import (
    GIVEN_SERVERS,
    PROFILE,
    BootstrapServers,
    client_errors,
    connected_admin,
    reachable_servers,
    say,
)

_LOOPBACK: Final = ("127.0.0.1", "localhost", "::1")
_ANYWHERE: Final = ("0.0.0.0", "::")
_REGISTRY_S_MAX: Final = 5.0
"""The timeout for the registry. It is shorter than for commands, because people expect a page quickly."""


def console(
    context: typer.Context,
    bootstrap_servers: BootstrapServers = None,
    registry_url: RegistryUrl = None,
    host: Annotated[str, typer.Option(help="The address to listen on. By default, only this machine can connect.")] = (
        _LOOPBACK[0]
    ),
    port: Annotated[int, typer.Option(min=0, max=65535, help="The port to listen on; 0: any free one.")] = 8080,
    login: Annotated[
        bool,
        typer.Option(
            "--login", help="Visitors log in as users of the cluster, and have the permissions of those users."
        ),
    ] = False,
    name: Annotated[
        list[str] | None,
        typer.Option(
            "--name", help="A name by which browsers reach the console, if --host is not one. Can be repeated."
        ),
    ] = None,
    proxy: Annotated[
        list[str] | None,
        typer.Option(
            "--proxy",
            help="The address of a proxy in front of the console, which reports the addresses of visitors "
            "(X-Forwarded-For). Can be repeated.",
        ),
    ] = None,
    settings: Annotated[
        Path | None,
        typer.Option(help="A file that names schemas, and says what to hide in records (docs/use/console.md)."),
    ] = None,
    open_browser: Annotated[bool, typer.Option("--open", help="Open it in a browser.")] = False,
) -> None:
    """Show the cluster live in a browser.

    There you can also work with topics, messages, schemas and groups.
    """
    with client_errors():
        servers = _grpc_servers(bootstrap_servers) if login else reachable_servers(bootstrap_servers)
        _serve(
            servers,
            host,
            port,
            _own_folder(servers),
            settings,
            registry=_registry(context, registry_url),
            login=login,
            names=name or [],
            proxies=proxy or [],
            open_browser=open_browser,
        )


def _grpc_servers(bootstrap_servers: str | None) -> str | None:
    """Returns the gRPC addresses of these servers. A shared console has no user with which it could try them."""
    from ..client.network.kafka_port import grpc_servers

    has_tls = _without_user()["security_protocol"] == "SASL_SSL"
    return bootstrap_servers and (grpc_servers(bootstrap_servers, has_tls=has_tls) or bootstrap_servers)


def _registry(context: typer.Context, url: str | None) -> RegistrySettings | None:
    try:
        settings = registry_settings(url, context.meta.get(GIVEN_SERVERS), context.meta.get(PROFILE))
    except ValueError as error:
        raise DeployError(str(error)) from None
    return settings and replace(settings, timeout_s=_REGISTRY_S_MAX)


def _own_folder(servers: str | None) -> Path | None:
    """Returns the folder of the cluster here if it runs at these addresses. Only its nodes can be broken on purpose."""
    cluster = own_cluster_at(servers) if servers else None
    return cluster.layout.folder if cluster is not None and has_running_broker(cluster) else None


def _serve(
    servers: str | None,
    host: str,
    port: int,
    folder: Path | None,
    settings_file: Path | None,
    *,
    login: bool,
    names: list[str],
    open_browser: bool,
    proxies: Sequence[str] = (),
    registry: RegistrySettings | None = None,
) -> None:
    try:
        import uvicorn

        from ..console.app import CONNECTIONS_MAX, make_app
        from ..console.local_nodes import FolderNodes
        from ..console.records.contents import Contents
        from ..console.records.masks import idle_mask_notices
        from ..console.records.settings import ConsoleSettings, ConsoleSettingsError
        from ..console.server import Server
        from ..console.visitors import Visitors
        from ..transport.http_limits import HttpLimits
    except ModuleNotFoundError as error:
        raise DeployError(f"the console needs the package {error.name}: {install_advice('klamm[console]')}") from None
    settings: dict[str, Any] = {} if servers is None else {"bootstrap_servers": servers}
    if login:
        settings |= _without_user()
    nodes = None if folder is None else FolderNodes(folder)
    try:
        contents = Contents(None if settings_file is None else ConsoleSettings.load(settings_file), registry)
    except ConsoleSettingsError as error:
        raise DeployError(str(error)) from error
    except OSError as error:
        raise DeployError(f"a file for the registry's TLS cannot be used: {error}") from None
    if contents.masks and not login:  # a shared console has no user with which it could list the topics
        with suppress(KafkaError), connected_admin(servers) as admin:
            for notice in idle_mask_notices(contents.masks, admin.list_topics()):
                say(f"klamm: {notice}", sys.stderr)
    visitors = Visitors(settings, nodes, with_login=login, contents=contents)
    with listen(host, port) as listening:
        port = listening.getsockname()[1]
        shown = "localhost" if host in _ANYWHERE else host
        address = f"http://{f'[{shown}]' if ':' in shown else shown}:{port}/"
        query = "" if login else f"?token={visitors.token}"
        print(f"The console is at {address}{query}\nCtrl-C ends it.", flush=True)
        if host not in _LOOPBACK and not proxies:
            say(
                "klamm: the console does not encrypt its traffic. If other machines can reach it, put a TLS proxy in "
                "front of it, and name that with --proxy",
                sys.stderr,
            )
        if open_browser:
            webbrowser.open(address if login else f"{address}?token={visitors.ticket()}")
        config = uvicorn.Config(
            make_app(visitors, [*_LOOPBACK, "[::1]", host, *names]),
            http=HttpLimits(CONNECTIONS_MAX).protocol(),
            ws="none",
            log_level="warning",
            access_log=False,
            use_colors=False,  # the command would print their codes as text
            # Localhost is not trusted by default: any local user could forge an address.
            forwarded_allow_ips=list(proxies),
            server_header=False,
            timeout_graceful_shutdown=1,
        )
        Server(config, visitors).run(sockets=[listening])


def listen(host: str, port: int) -> socket.socket:
    """Opens the console's listening socket.

    :raises DeployError: another program listens there
    """
    try:
        listening = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        raise DeployError(
            f"port {port} is in use, perhaps by another console; choose another port with --port, such as --port 0"
        ) from None
    enable_keepalive(listening)
    return listening


def _without_user() -> dict[str, Any]:
    """Returns the security settings in the file that KLAMM_CLIENT_CONFIG names, except for who logs in."""
    from ..client.security import settings_in_file

    settings = settings_in_file()
    if not str(settings.get("security_protocol", "")).startswith("SASL"):
        raise DeployError(
            "--login needs a cluster whose clients log in; name a file with security_protocol=SASL_SSL in "
            f"{FILE_VARIABLE}"
        )
    return {key: value for key, value in settings.items() if not key.startswith("sasl_plain_")}
