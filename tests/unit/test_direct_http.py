"""Requests to Klamm's own nodes ignore the proxy of the environment."""

import urllib.request
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from types import SimpleNamespace

import pytest
from klamm.console.local_nodes import _replicas_at
from klamm.testing.container import _missing

LAYOUT = SimpleNamespace(metrics_headers={"Authorization": "Bearer token"})


@contextmanager
def server():
    """Yields its URL, and the paths that were requested."""
    paths = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            paths.append(self.path)
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as listener:
        Thread(target=listener.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{listener.server_port}", paths
        finally:
            listener.shutdown()


@pytest.mark.parametrize("ask", [lambda url: _replicas_at(url, LAYOUT), _missing], ids=["metrics", "readiness"])
def test_a_node_is_asked_directly(ask, monkeypatch):
    with server() as (node, at_node), server() as (proxy, at_proxy):
        monkeypatch.setenv("http_proxy", proxy)
        monkeypatch.delenv("no_proxy", raising=False)
        monkeypatch.delenv("NO_PROXY", raising=False)
        monkeypatch.setattr(urllib.request, "_opener", None)  # it remembers the environment of its first use
        ask(f"{node}/path")
    assert (at_node, at_proxy) == (["/path"], [])
