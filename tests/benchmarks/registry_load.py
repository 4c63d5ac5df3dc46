"""The programs of the schema registry's rows (compare/rows_registry.py). Each prints its figures.

registry_load.py cluster 0|1                 seconds for two clusters in turn, with 1 until a schema is registered
registry_load.py ask PORT IDS SECONDS        look-ups by id per second
registry_load.py serve PORT                  an empty Starlette handler, behind the registry's own listener
"""

from __future__ import annotations

import itertools
import selectors
import socket
import sys
import time

CONNECTIONS = 16
REGISTRATION = b'{"schema": "{\\"type\\":\\"record\\",\\"name\\":\\"Order\\",\\"fields\\":[]}"}'


def cluster_seconds(instances: int) -> float:
    """From before the import."""
    began = time.perf_counter()
    from klamm.deploy.local import LocalCluster

    with LocalCluster(registry=instances, spare=False) as cluster:
        for spec in cluster.layout.registries:
            with socket.create_connection((spec.host, spec.port)) as connection:
                head = b"POST /subjects/orders-value/versions HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n"
                connection.sendall(head % len(REGISTRATION) + b"Content-Type: application/json\r\n\r\n" + REGISTRATION)
                assert _is_whole(_read(connection), connection)
        return time.perf_counter() - began


def look_ups_per_second(port: int, ids: int, seconds: float) -> float:
    """Each connection has one request under way. A client library would be slower than the server."""
    requests = itertools.cycle(b"GET /schemas/ids/%d HTTP/1.1\r\nHost: localhost\r\n\r\n" % (n + 1) for n in range(ids))
    with selectors.DefaultSelector() as selector:
        for _ in range(CONNECTIONS):
            connection = socket.create_connection(("127.0.0.1", port))
            connection.sendall(next(requests))
            selector.register(connection, selectors.EVENT_READ, connection)
        count, began = 0, time.perf_counter()
        while (elapsed := time.perf_counter() - began) < seconds:
            for key, _ in selector.select():
                assert _is_whole(_read(key.data), key.data)
                key.data.sendall(next(requests))
                count += 1
    return count / elapsed


def _read(connection: socket.socket) -> bytes:
    received = connection.recv(65536)
    assert received, "the server has closed the connection"
    return received


def _is_whole(response: bytes, connection: socket.socket) -> bool:
    """Reads the rest of a response, whose body is a JSON object. True if its status is 200."""
    while not response.endswith(b"}"):
        response += _read(connection)
    return response.startswith(b"HTTP/1.1 200")


def serve(port: int) -> None:
    """Until it is killed."""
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
        listeners = Listeners(RegistrySettings.from_properties({"listeners": f"http://127.0.0.1:{port}"}))
        listeners.hold()
        listeners.serve(Starlette(routes=[Route("/schemas/ids/{id}", empty)]))
        print("ready", flush=True)
        await asyncio.Event().wait()

    uvloop.run(run())


def main() -> None:
    """What the first argument says."""
    what, number, *rest = sys.argv[1:]
    if what == "serve":
        serve(int(number))
    elif what == "ask":
        print(look_ups_per_second(int(number), int(rest[0]), float(rest[1])))
    else:
        print(cluster_seconds(int(number)), cluster_seconds(int(number)))


if __name__ == "__main__":
    main()
