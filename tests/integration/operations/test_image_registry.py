"""The image's entry point runs a registry beside its node, and one alone with the variables of Confluent's image."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx
import psutil
from harness.waiting import WAIT_S, wait_for
from klamm.deploy.image import health


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


@contextmanager
def container(folder: Path, variables: dict[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    """Runs the entry point, with a folder of its own in place of /dev/shm/klamm, and stops it as Docker does."""
    folder.mkdir()
    environment = os.environ | variables | {"KLAMM_RUN_FOLDER": str(folder / "run")}
    command = [sys.executable, "-P", "-m", "klamm.deploy.image"]
    with (
        (folder / "log").open("w") as log,
        subprocess.Popen(command, env=environment, stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.terminate()
            code = process.wait()
            print((folder / "log").read_text())
    assert code == 0


def is_healthy(variables: dict[str, str]) -> bool:
    return subprocess.run([sys.executable, "-IS", health.__file__], env=variables, capture_output=True).returncode == 0


def registry_beside(node: subprocess.Popen[bytes]) -> psutil.Process:
    (child,) = (each for each in psutil.Process(node.pid).children() if "klamm.deploy.image.registry" in each.cmdline())
    return child


def test_both_registries_serve_the_same_schemas(tmp_path: Path) -> None:
    kafka, grpc, published, controller, *http, beside, alone = free_ports(9)
    of_node = {
        "KAFKA_LISTENERS": f"KAFKA://127.0.0.1:{kafka},GRPC://127.0.0.1:{grpc}",
        # As with testcontainers: only Docker would serve this port, and only outside of the container.
        "KAFKA_ADVERTISED_LISTENERS": f"KAFKA://localhost:{kafka},GRPC://localhost:{published}",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": f"1@127.0.0.1:{controller}",
        "KAFKA_HTTP_LISTENER": f"127.0.0.1:{http[0]}",
        "KAFKA_LOG_DIRS": str(tmp_path / "data"),
        "KLAMM_REGISTRY": "true",
        "SCHEMA_REGISTRY_LISTENERS": f"http://127.0.0.1:{beside}",
        "SCHEMA_REGISTRY_HTTP_LISTENER": f"127.0.0.1:{http[1]}",
    }
    of_registry = {
        "SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS": f"PLAINTEXT://127.0.0.1:{kafka}",
        "SCHEMA_REGISTRY_HOST_NAME": "schema-registry",
        "SCHEMA_REGISTRY_DEBUG": "true",
        "SCHEMA_REGISTRY_LISTENERS": f"http://127.0.0.1:{alone}",
        "SCHEMA_REGISTRY_HTTP_LISTENER": f"127.0.0.1:{http[2]}",
    }
    with container(tmp_path / "node", of_node) as node, container(tmp_path / "registry", of_registry):
        wait_for(lambda: is_healthy(of_node) and is_healthy(of_registry))
        body = {"schemaType": "JSON", "schema": '{"type":"string"}'}
        made = httpx.post(f"http://127.0.0.1:{alone}/subjects/orders-value/versions", json=body, timeout=WAIT_S).json()
        read = httpx.get(f"http://127.0.0.1:{beside}/schemas/ids/{made['id']}", timeout=WAIT_S).json()
        assert read["schema"] == body["schema"]
        registry_beside(node).kill()
        wait_for(lambda: "is started again" in (tmp_path / "node" / "log").read_text())
        wait_for(lambda: is_healthy(of_node))
        child = registry_beside(node)
    assert not child.is_running()
    assert "SCHEMA_REGISTRY_DEBUG has no effect" in (tmp_path / "registry" / "log").read_text()
