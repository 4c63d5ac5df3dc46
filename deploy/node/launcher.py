"""`python -m klamm.deploy.node.launcher DESCRIPTOR`: starts nodes as forks of itself.

Most of the processor time of a node's start goes into importing its modules. This process imports them once for all
nodes of a cluster, and the nodes share the memory. LocalCluster and `klamm up` start it (`deploy/machine/launcher.py`)
and send their orders through the socket DESCRIPTOR. It ends when the other end is closed; its nodes go on.

The first nodes get only what they need to become ready. If more clusters may follow, the launcher then imports what the
requests of clients need, and later nodes have that from the start. Between its steps it reports the exits of nodes.

A node must not notice that it is a fork. It gets the session, folder, environment, arguments and files of its order,
and inherits everything else from the program that started the launcher. What a process draws at random must differ
between nodes: Python's `random` seeds itself again in a fork, and ids come from the kernel. Only the seed of `hash()`
is the same in all nodes, so their sets of strings have the same order.

gRPC does not survive a fork. Its modules can be imported here, but no channel and no server is ever created. They would
start threads, and with more than one thread the launcher refuses to fork.
"""

from __future__ import annotations

import contextlib
import functools
import gc
import importlib
import os
import pkgutil
import select
import socket
import sys
from collections.abc import Collection, Iterator
from types import SimpleNamespace
from typing import Final

from ...cluster.process.deferred_import import defer_imports, import_deferred, importable_later
from ..machine.launch_order import ENDED, IMPORT_AHEAD, REFUSED, STARTED, LaunchOrder, write_status
from ..machine.reaper import process_start_time
from .dataclass_cache import DataclassCache
from .shown_arguments import show_arguments

assert sys.platform == "linux"  # for mypy: on other systems no launcher is started

SERVERS: Final = {
    "klamm.controller": "klamm.controller.server",
    "klamm.broker": "klamm.broker.server",
    "klamm.deploy.node": "klamm.deploy.node.combined",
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
    "klamm.proto.transport.channels",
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
    "klamm.proto.transport.tls.pem",
)
"""What a broker imports at its start if it has logins, TLS or workers."""
_CONTROLLER: Final = "klamm.controller"
_OF_TEST_CLUSTERS: Final = "klamm.broker.testing"
PROGRAM_AT: Final = 3
"""Where the program is in the command line: python -P -m PROGRAM ..."""


class Launcher:
    """Takes orders until their socket is closed."""

    def __init__(self, owner: socket.socket, *, can_fork: bool) -> None:
        self._owner = owner
        self._can_fork = can_fork
        self._poll = select.poll()  # unlike epoll it has no descriptor, which a fork would inherit
        self._poll.register(owner, select.POLLIN)
        self._nodes: dict[int, tuple[int, int]] = {}  # pid and status pipe, by pidfd
        self._cache = DataclassCache()
        self._cache.install()
        self._programs: set[str] = set()  # of all orders so far
        self._steps_ahead: Iterator[object] | None = None

    def run(self) -> LaunchOrder | None:
        """Returns None when there are no more orders. In each forked process it returns the order for it."""
        while True:
            events = self._poll.poll(None if self._steps_ahead is None else 0)
            if not events:
                self._take_step_ahead()
            for descriptor, _ in events:
                if descriptor in self._nodes:
                    self._collect(descriptor)
                    continue
                try:
                    received = LaunchOrder.receive(self._owner)
                except ConnectionError:
                    return None
                if received is None:
                    return None
                if received == IMPORT_AHEAD:
                    self._steps_ahead = import_ahead(self._programs)
                    self._poll.unregister(self._owner)  # the next nodes should have all of it
                    continue
                order, (stdout, stderr, status_fd) = received
                if self._fork(order, status_fd):
                    _become(order, stdout, stderr, status_fd)
                    return order
                os.close(stdout)
                os.close(stderr)
                self._cache.save()

    def _take_step_ahead(self) -> None:
        assert self._steps_ahead is not None
        try:
            next(self._steps_ahead)
        except Exception:  # noqa: BLE001 - the end of the steps, or an error that the node shows if it needs the module
            self._steps_ahead = None
            self._poll.register(self._owner, select.POLLIN)
            self._cache.save()

    def _fork(self, order: LaunchOrder, status_fd: int) -> bool:
        """Returns True in the new process, and False in this one."""
        try:
            if not self._can_fork:
                raise RuntimeError("this system does not let a process change its arguments")
            self._import_for(order)
            threads = len(os.listdir("/proc/self/task"))
            if threads != 1:
                raise RuntimeError(f"the launcher has {threads} threads")
            os.close(os.pidfd_open(os.getpid()))  # where it is forbidden, the end of a node would not be noticed
            gc.freeze()  # a collection in a node would write to all these objects, and so copy their pages
            pid = os.fork()
        except Exception as error:  # noqa: BLE001 - whatever it is, a plain start shows it better
            write_status(status_fd, REFUSED, repr(error).replace("\n", " "))
            os.close(status_fd)
            return False
        if pid == 0:
            self._owner.close()
            for pidfd, (_, other) in self._nodes.items():
                os.close(pidfd)
                os.close(other)
            return True
        pidfd = os.pidfd_open(pid)
        self._nodes[pidfd] = pid, status_fd
        self._poll.register(pidfd, select.POLLIN)
        return False

    def _import_for(self, order: LaunchOrder) -> None:
        """The first controller imports its own modules, on another core, while the launcher goes on to the brokers."""
        program = order.command[PROGRAM_AT]
        if program == _CONTROLLER and program not in self._programs:
            import_shared()
        else:
            import_program(program)
        if "--testing" in order.command and _OF_TEST_CLUSTERS not in sys.modules:
            _import_package(_OF_TEST_CLUSTERS)
        self._programs.add(program)

    def _collect(self, pidfd: int) -> None:
        pid, status_fd = self._nodes.pop(pidfd)
        self._poll.unregister(pidfd)
        os.close(pidfd)
        _, status = os.waitpid(pid, 0)
        write_status(status_fd, ENDED, os.waitstatus_to_exitcode(status))
        os.close(status_fd)


def main() -> int:
    """Runs the launcher, and in each forked process its node; returns the exit code."""
    gc.disable()  # imports leave little garbage, and looking for it takes a tenth of their time
    can_fork = show_arguments(sys.orig_argv, os.environ)  # tried before the imports, which would be in vain
    defer_imports()
    order = Launcher(socket.socket(fileno=int(sys.argv[1])), can_fork=can_fork).run()
    if order is None:
        return 0
    import_program(order.command[PROGRAM_AT])
    gc.freeze()
    gc.enable()
    program = importlib.import_module(f"{order.command[PROGRAM_AT]}.__main__")
    sys.orig_argv = list(order.command)
    sys.argv = [str(program.__file__), *order.command[PROGRAM_AT + 1 :]]
    code: int = program.main()
    return code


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

    argument_parser("", "").parse_args(["--config", "none", "--log-level", "INFO"])
    process_start_time(os.getpid())


def _import_crc32c() -> None:
    """To learn its own version, the package imports a parser for e-mail and more, in a twentieth of a node's start."""
    if "importlib.metadata" not in sys.modules:
        sys.modules["importlib.metadata"] = SimpleNamespace(version=lambda _: "")  # type: ignore[assignment]
        try:
            with contextlib.suppress(ImportError, AttributeError):  # another version needs more, and gets it later
                importlib.import_module("crc32c")
        finally:
            del sys.modules["importlib.metadata"]


def _import_package(name: str) -> None:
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


def _become(order: LaunchOrder, stdout: int, stderr: int, status_fd: int) -> None:
    """Makes this fork the process that the command line of the order would have started."""
    os.setsid()
    os.dup2(stdout, 1)
    os.dup2(stderr, 2)
    os.close(stdout)
    os.close(stderr)
    for name in os.environ.keys() - order.environment.keys():
        del os.environ[name]
    os.environ.update(order.environment.items() - os.environ.items())
    if not show_arguments(order.command, order.environment):
        os._exit(1)
    os.chdir(order.folder)
    if not write_status(status_fd, STARTED, f"{os.getpid()} {process_start_time(os.getpid())}"):
        os._exit(0)  # the owner has ended, and its reaper may have looked for this process too early
    os.close(status_fd)


if __name__ == "__main__":
    sys.exit(main())
