"""A proxy that makes an HTTP server as slow as a distant one."""

import select
import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress


class SlowProxy(socketserver.ThreadingTCPServer):
    """Each request waits for `delay_s` before the server gets it. The delay can be changed at any time."""

    daemon_threads = True
    request_queue_size = 128
    delay_s = 0.0

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self._port = port
        self.url = f"http://127.0.0.1:{self.server_address[1]}"

    def finish_request(self, request: socket.socket | tuple[bytes, socket.socket], client_address: object) -> None:
        assert isinstance(request, socket.socket)
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._port)) as server:
            for each in (request, server):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            last = server
            while data := (sender := select.select([request, server], [], [])[0][0]).recv(1 << 20):
                if sender is request and last is server:  # a new request begins
                    time.sleep(self.delay_s)
                (server if sender is request else request).sendall(data)
                last = sender


@contextmanager
def slow_proxy(port: int) -> Iterator[SlowProxy]:
    """Runs one for the server at this port."""
    with SlowProxy(port) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
