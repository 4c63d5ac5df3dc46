"""The modules that the launcher imports before it forks a node, so that no node has to import them itself."""

import functools
import importlib
import os
import pkgutil
from typing import Final

SERVERS: Final = {
    "klamm.controller": "klamm.controller.server",
    "klamm.broker": "klamm.broker.server",
    "klamm.deploy.node": "klamm.deploy.node.combined",
    "klamm.registry": "klamm.registry.server",
}
"""Each node program, with the module that it imports after it has read its configuration."""
_PROGRAMS_WITH_A_BROKER: Final = ("klamm.broker", "klamm.deploy.node")
_LATE_IMPORTS_OF_NODES: Final = (
    "encodings.ascii",
    "encodings.idna",  # Python imports it when it looks up the first host
    "encodings.utf_8_sig",
    "grpc._utilities",  # gRPC imports it for the first service
    "javaproperties",
)
_LATE_IMPORTS_OF_BROKERS: Final = (
    # for the first clients
    "encodings.utf_16_be",
    "grpc._channel",
    "klamm.proto.records.codec",
    # for logins, TLS and workers
    "klamm.broker.kafka.sasl_login",
    "klamm.broker.kafka.tls_acceptor",
    "klamm.broker.rpc.login_guard",
    "klamm.broker.security.cluster_secret",
    "klamm.broker.security.login_token",
    "klamm.broker.security.sasl.mechanisms",
    "klamm.broker.workers.processes",
    "klamm.transport.tls.pem",
)


@functools.cache
def import_program(name: str, *, testing: bool) -> None:
    """Imports what a node of this program needs to start and to serve the usual requests.

    With `testing`, this includes the modules that inject faults.
    """
    if name in SERVERS:
        os.environ.setdefault("GRPC_VERBOSITY", "ERROR")  # as node_main.py does before it imports gRPC
        for module in (SERVERS[name], *_LATE_IMPORTS_OF_NODES):
            importlib.import_module(module)
    if name in _PROGRAMS_WITH_A_BROKER:
        from ...broker.kafka.route import import_usual_routes

        for module in _LATE_IMPORTS_OF_BROKERS:
            importlib.import_module(module)
        import_usual_routes()
        if testing:
            _import_package("klamm.broker.faults")
    importlib.import_module(f"{name}.__main__")


def _import_package(name: str) -> None:
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
        importlib.import_module(module.name)
