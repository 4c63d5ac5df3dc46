"""Serializes and deserializes single records as the SDK's clients do, without a cluster."""

import asyncio
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from klamm.client import ConsumerRecord
from klamm.client.consume.config import consumer_config
from klamm.client.produce.config import producer_config


def raw_record(value: bytes | None, key: bytes | None = None, headers: Any = None) -> ConsumerRecord:
    """Returns the record at offset 137 of orders-1."""
    return ConsumerRecord("orders", 1, 0, 137, 0, 0, key, value, headers, None, -1, -1, -1)


def write(value: Any, key: Any = None, headers: Any = None, **arguments: Any) -> ConsumerRecord:
    """Returns the record that a producer with these arguments would send."""
    key, value, headers = producer_config(arguments).serializer.serialize("orders", key, value, headers)
    return raw_record(value, key, headers)


def read(record: ConsumerRecord, **arguments: Any) -> ConsumerRecord:
    """Returns the record as a consumer with these arguments would."""
    return consumer_config(arguments).deserializer.deserialize(record)


def read_async(record: ConsumerRecord, **arguments: Any) -> ConsumerRecord:
    """Like `read`, on an event loop."""
    return asyncio.run(consumer_config(arguments).deserializer.deserialize_async(record))


@contextmanager
def canned_registry(
    status: int | None, body: str, by_path: Mapping[str, tuple[int, str]] | None = None
) -> Iterator[str]:
    """Yields the URL of a server that always gives this response. Without a status, it hangs up instead.

    :param by_path: other statuses and bodies for some paths
    """

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path = self.path.partition("?")[0]
            own_status, own_body = (by_path or {}).get(path, (status, body))
            if own_status is not None:
                self.send_response_only(own_status)
                self.end_headers()
                self.wfile.write(own_body.encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
