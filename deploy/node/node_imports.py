"""What the launcher imports for its nodes: first what they need to become ready, and later what they use then."""

from __future__ import annotations

import contextlib
import functools
import importlib
import os
import pkgutil
import sys
from collections.abc import Collection, Iterator
from types import SimpleNamespace
from typing import Final

from ...cluster.process.deferred_import import import_deferred, importable_later

SERVERS: Final = {
    "klamm.controller": "klamm.controller.server",
    "klamm.broker": "klamm.broker.server",
    "klamm.deploy.node": "klamm.deploy.node.combined",
    "klamm.registry": "klamm.registry.server",
}
"""The programs of nodes, and what each of them imports when it has read its configuration."""
OF_ALL_NODES: Final = (
    "encodings.ascii",
    "encodings.idna",  # Python imports it when it looks up the first host
    "grpc._utilities",  # gRPC imports it for the first service
    "klamm.cluster.image",
    "klamm.cluster.process.file_system",
    "klamm.cluster.process.node_main",
    "klamm.cluster.process.standard_services",
    "klamm.cluster.topic_config",
    "klamm.proto.controller_pb2_grpc",
    "klamm.transport.channels",
)
"""Most of what both brokers and controllers import."""
OF_PROTOBUF_ALONE: Final = ("google.protobuf.internal.python_message", "google.protobuf.text_format")
"""Protobuf imports them, but uses them only without its C extension, or to show a message."""
AT_FIRST_USE: Final = ("klamm.proto.records.codec", "grpc._channel", "encodings.utf_16_be")
"""What a broker imports when it serves its first clients, besides the routes of their requests."""
BY_SETTINGS: Final = (
    "klamm.broker.kafka.sasl_login",
    "klamm.broker.kafka.tls_acceptor",
    "klamm.broker.rpc.login_guard",
    "klamm.broker.security.cluster_secret",
    "klamm.broker.security.login_token",
    "klamm.broker.security.sasl.mechanisms",
    "klamm.broker.workers.processes",
    "klamm.transport.tls.pem",
)
"""What a broker imports at its start if it has logins, TLS or workers."""


def import_shared() -> None:
    """Imports what all kinds of nodes need."""
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")  # as node_main.py does before it imports gRPC
    with contextlib.suppress(ImportError):
        importlib.import_module("uvloop")
    _import_crc32c()
    for name in OF_PROTOBUF_ALONE:
        with contextlib.suppress(ImportError):
            importable_later(name)
    for name in OF_ALL_NODES:
        importlib.import_module(name)
    _rehearse_start()


@functools.cache
def _rehearse_start() -> None:
    """Fills caches that each node would fill again, such as those of regular expressions."""
    from ...cluster.process.node_main import argument_parser

    argument_parser("").parse_args(["--config", "none", "--log-level", "INFO"])


def _import_crc32c() -> None:
    """To learn its own version, the package imports a parser for e-mail and more, in a twentieth of a node's start."""
    if "importlib.metadata" not in sys.modules:
        sys.modules["importlib.metadata"] = SimpleNamespace(version=lambda _: "")  # type: ignore[assignment]
        try:
            with contextlib.suppress(ImportError, AttributeError):  # another version needs more, and gets it later
                importlib.import_module("crc32c")
        finally:
            del sys.modules["importlib.metadata"]


def import_package(name: str) -> None:
    """Imports all modules of a package."""
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
        importlib.import_module(module.name)


def import_program(name: str) -> None:
    """Imports what a node imports until it is ready."""
    if name in SERVERS and SERVERS[name] not in sys.modules:
        import_shared()
        importlib.import_module(SERVERS[name])
    importlib.import_module(f"{name}.__main__")


def import_ahead(programs: Collection[str]) -> Iterator[object]:
    """Imports what nodes of these programs would import later, a few milliseconds of it in each step."""
    yield from map(import_program, programs)
    if SERVERS["klamm.broker"] in sys.modules:
        from ...broker.kafka.route import usual_routes

        yield from import_deferred()
        yield from map(importlib.import_module, (*AT_FIRST_USE, *BY_SETTINGS))
        yield from usual_routes()
