"""The health check of the container asks /readyz."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from klamm.deploy.image import health


class Node(BaseHTTPRequestHandler):
    """Ready or not."""

    status = 200

    def do_GET(self) -> None:
        self.send_response(self.status if self.path == "/readyz" else 404)
        self.end_headers()
        self.wfile.write(b"two replicas are behind\n")

    def log_message(self, *arguments: object) -> None:
        """Prints nothing."""


@pytest.fixture
def port() -> Iterator[int]:
    with HTTPServer(("127.0.0.1", 0), Node) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(("status", "code"), [(200, 0), (503, 1)])
def test_a_container_is_healthy_when_its_node_is_ready(
    port: int, status: int, code: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(Node, "status", status)
    monkeypatch.setenv("KAFKA_HTTP_LISTENER", f"0.0.0.0:{port}")
    assert health.main() == code
    assert capsys.readouterr().out == "two replicas are behind\n"


@pytest.mark.parametrize(("roles", "code"), [("broker,controller", 1), ("controller", 0)])
def test_the_registry_beside_a_broker_must_be_ready_too(
    roles: str, code: int, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KAFKA_HTTP_LISTENER", f"0.0.0.0:{port}")
    monkeypatch.setenv("KAFKA_PROCESS_ROLES", roles)
    monkeypatch.setenv("KLAMM_REGISTRY", "true")
    monkeypatch.setenv("SCHEMA_REGISTRY_HTTP_LISTENER", "0.0.0.0:1")
    assert health.main() == code


def test_a_node_that_cannot_be_asked_is_no_reason_to_restart_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KAFKA_HTTP_LISTENER", "none")
    assert health.main() == 0


def test_it_needs_no_package() -> None:
    """Docker runs the file every few seconds, so it should start in no time."""
    program = f"import runpy, sys; runpy.run_path({str(Path(health.__file__))!r}); print('klamm' in sys.modules)"
    assert subprocess.run([sys.executable, "-IS", "-c", program], capture_output=True, check=True).stdout == b"False\n"
