"""The programs of the rows "registry" and "schemas". Each prints what the function of its name returns.

python registry_load.py cluster REGISTRIES
python registry_load.py schemas COUNT TURNS EMPTY_HANDLER_PORT
python registry_load.py serve PORT
"""

from __future__ import annotations

import itertools
import json
import selectors
import socket
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from klamm.deploy.local import LocalCluster
    from klamm.deploy.machine.layout import NodeSpec

HOST = "127.0.0.1"
CONNECTIONS = 16
LOOK_UP_SECONDS = 2


def cluster(registries: int) -> Iterator[float]:
    """Yields the seconds until a new cluster is ready and its registry has a schema, for two clusters in turn."""
    for _ in range(2):
        began = time.perf_counter()
        from klamm.deploy.local import LocalCluster  # the first cluster pays for this import

        with LocalCluster(registry=registries, spare=False) as local:
            for spec in local.layout.registries:
                _register(spec.port, 0, field_count=0)
            yield time.perf_counter() - began


def schemas(count: int, turns: int, empty_handler_port: int) -> Iterator[float]:
    """Yields four numbers for each turn: the seconds to start a registry without and with schemas, and the look-ups per
    second of the empty handler and of the registry.
    """
    from klamm.deploy.local import LocalCluster

    new_cluster = partial(LocalCluster, 1, 1, combined=True, registry=True, command=_without_launcher, spare=False)
    with new_cluster() as empty, new_cluster() as full:
        port = full.layout.registries[0].port
        with ThreadPoolExecutor(4) as pool:
            assert sorted(pool.map(partial(_register, port), range(count))) == list(range(1, count + 1))
        for _ in range(turns):
            yield from (_start_seconds(each) for each in (empty, full))
            yield from (_look_ups_per_second(each, count) for each in (empty_handler_port, port))


def _without_launcher(spec: NodeSpec, *, new_quorum: bool) -> list[str]:
    """Starts a new process, as `klamm registry` does, and not a fork that has imported its modules already."""
    from klamm.deploy.machine.node_process import node_command

    return ["env", *node_command(spec, new_quorum=new_quorum)]


def _register(port: int, number: int, field_count: int = 10) -> int:
    """Registers a new schema, and returns its id."""
    fields = [{"name": f"field_{each}", "type": "long"} for each in range(field_count)]
    body = json.dumps({"schema": json.dumps({"type": "record", "name": f"Event{number}", "fields": fields})})
    head = f"POST /subjects/events-{number}-value/versions HTTP/1.1\r\nHost: localhost\r\n"
    with socket.create_connection((HOST, port)) as connection:
        connection.sendall(
            f"{head}Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        return int(json.loads(_read_response(connection).partition(b"\r\n\r\n")[2])["id"])


def _start_seconds(local: LocalCluster) -> float:
    local.stop_node("registry-1")
    began = time.perf_counter()
    local.start_node("registry-1")
    return time.perf_counter() - began


def _look_ups_per_second(port: int, ids: int) -> float:
    """Each connection has one request in flight. A client library would be slower than the server."""
    requests = itertools.cycle(b"GET /schemas/ids/%d HTTP/1.1\r\nHost: localhost\r\n\r\n" % (n + 1) for n in range(ids))
    with selectors.DefaultSelector() as selector:
        for _ in range(CONNECTIONS):
            connection = socket.create_connection((HOST, port))
            connection.sendall(next(requests))
            selector.register(connection, selectors.EVENT_READ, connection)
        count, began = 0, time.perf_counter()
        while (elapsed := time.perf_counter() - began) < LOOK_UP_SECONDS:
            for key, _ in selector.select():
                _read_response(key.data)
                key.data.sendall(next(requests))
                count += 1
        for key in selector.get_map().values():
            key.data.close()
    return count / elapsed


def _read_response(connection: socket.socket) -> bytes:
    """Reads a successful response whose body is a JSON object."""
    response = b""
    while not response.endswith(b"}"):
        received = connection.recv(65536)
        assert received, "the server has closed the connection"
        response += received
    assert response.startswith(b"HTTP/1.1 200"), response
    return response


def serve(port: int) -> None:
    """Serves an empty Starlette handler behind the registry's own listener, until the process is killed."""
    import asyncio

    import uvloop
    from klamm.registry.listener import Listeners
    from klamm.registry.settings import RegistrySettings
    from starlette.applications import Starlette
    from starlette.requests import Request
    from starlette.responses import Response
    from starlette.routing import Route

    async def empty(_: Request) -> Response:
        return Response(b"{}", media_type="application/json")

    async def run() -> None:
        listeners = Listeners(RegistrySettings.from_properties({"listeners": f"http://{HOST}:{port}"}))
        listeners.hold()
        listeners.serve(Starlette(routes=[Route("/schemas/ids/{id}", empty)]))
        print("ready", flush=True)
        await asyncio.Event().wait()

    uvloop.run(run())


if __name__ == "__main__":
    action, *numbers = sys.argv[1:]
    if action == "serve":
        serve(int(numbers[0]))
    else:
        print(*{"cluster": cluster, "schemas": schemas}[action](*map(int, numbers)))
