"""The tools that wait for a service: Confluent's `cub` (`ub` in newer images) and Bitnami's `wait-for-port`."""

import argparse
import socket
import time
from base64 import b64encode
from collections.abc import Callable, Sequence
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final

from ....client.config import parse_bootstrap_servers
from ....kafka_client.connection import connect
from ....proto.errors import NodeNotReadyError
from .options import settings_from

_PAGES: Final = {"sr-ready": "/config", "kr-ready": "/topics", "connect-ready": "/connectors"}
"""The page that a schema registry, a REST proxy or Kafka Connect serves once it is ready."""
_PAUSE_S: Final = 0.5
_RESPONSE_S: Final = 5


def main(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Wait until a service is ready. Times are in seconds."""
    commands = parser.add_subparsers(required=True)
    kafka = commands.add_parser("kafka-ready")
    kafka.add_argument("brokers", type=int)
    kafka.add_argument("-b", "--bootstrap_broker_list", "--bootstrap-servers", dest="bootstrap_server")
    kafka.add_argument("-c", "--config", type=Path, dest="command_config")
    kafka.add_argument("-s", "--security-protocol", "--security")
    kafka.add_argument("-z", "--zookeeper_connect", "--zookeeper-connect", dest="zookeeper")
    kafka.set_defaults(wait=_wait_for_brokers)
    zookeeper = commands.add_parser("zk-ready")
    zookeeper.add_argument("servers")
    zookeeper.set_defaults(wait=lambda given: _wait(_open_port, given))
    for name, page in _PAGES.items():
        service = commands.add_parser(name)
        service.add_argument("host")
        service.add_argument("port", type=int)
        service.add_argument("--username")
        service.add_argument("--password", default="")
        service.set_defaults(wait=lambda given: _wait(_get_page, given), page=page)
    for command in commands.choices.values():
        command.add_argument("timeout", type=int)
    given = parser.parse_args(arguments)
    given.wait(given)


def wait_for_port(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Wait until a port is open."""
    parser.add_argument("port", type=int)
    parser.add_argument("--host", default="localhost")
    parser.add_argument("--state", choices=["inuse"])
    parser.add_argument("--timeout", type=int, default=30, metavar="SECONDS")
    given = parser.parse_args(arguments)
    given.servers = f"{given.host}:{given.port}"
    _wait(_open_port, given)


def _wait_for_brokers(given: argparse.Namespace) -> None:
    settings = settings_from(given, given.security_protocol and {"security.protocol": given.security_protocol})
    with connect(settings, brokers=given.brokers, wait_ms=given.timeout * 1000):
        pass


def _wait(ask: Callable[[argparse.Namespace], None], given: argparse.Namespace) -> None:
    deadline = time.monotonic() + given.timeout
    while True:
        try:
            return ask(given)
        except (OSError, HTTPException) as error:
            if time.monotonic() + _PAUSE_S >= deadline:
                raise NodeNotReadyError(f"not ready after {given.timeout} s: {error}") from None
        time.sleep(_PAUSE_S)


def _open_port(given: argparse.Namespace) -> None:
    socket.create_connection(parse_bootstrap_servers(given.servers.partition("/")[0])[0], _RESPONSE_S).close()


def _get_page(given: argparse.Namespace) -> None:
    with closing(HTTPConnection(given.host, given.port, timeout=_RESPONSE_S)) as connection:
        login = b64encode(f"{given.username}:{given.password}".encode()).decode()
        connection.request("GET", given.page, headers={"Authorization": f"Basic {login}"} if given.username else {})
        status = connection.getresponse().status
    if status // 100 != 2:
        raise HTTPException(f"{given.page} answers with {status}")
