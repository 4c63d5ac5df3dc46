"""`python -m klamm.deploy.node.launcher DESCRIPTOR`: starts nodes as forks of itself.

Most of the processor time of a node's start goes into importing its modules. This process imports them once for all
nodes of a cluster, and the nodes share the memory. LocalCluster and `klamm up` start it (`deploy/machine/launcher.py`)
and send their orders through the socket DESCRIPTOR. It ends when the other end is closed; its nodes go on.

The first nodes get only what they need to become ready. If more clusters may follow, the launcher then imports what the
requests of clients need, and later nodes have that from the start. Between its steps it reports the exits of nodes.
After `IDLE_SECONDS_MAX` without work it gives its memory back: it becomes `exit_reporter.py`, and takes no more orders.

A node must not notice that it is a fork. It gets the session, folder, environment, arguments and files of its order,
and inherits everything else from the program that started the launcher. What a process draws at random must differ
between nodes: Python's `random` seeds itself again in a fork, and ids come from the kernel. Only the seed of `hash()`
is the same in all nodes, so their sets of strings have the same order.

gRPC does not survive a fork. Its modules can be imported here, but no channel and no server is ever created. They would
start threads, and with more than one thread the launcher refuses to fork.
"""

from __future__ import annotations

import gc
import importlib
import os
import select
import socket
import sys
from collections import deque
from collections.abc import Iterator
from typing import Final, Literal, NoReturn

from ...cluster.process.deferred_import import defer_imports
from ..machine.launch_order import ENDED, IMPORT_AHEAD, REFUSED, STARTED, LaunchOrder, write_status
from ..machine.reaper import process_start_time
from . import exit_reporter
from .branch import Branch
from .dataclass_cache import DataclassCache
from .module_bundle import ModuleBundle
from .node_imports import import_ahead, import_package, import_program, import_shared
from .shown_arguments import show_arguments

assert sys.platform == "linux"  # for mypy: on other systems no launcher is started

_CONTROLLER: Final = "klamm.controller"
_OF_TEST_CLUSTERS: Final = "klamm.broker.faults"
IDLE_SECONDS_MAX: Final = 10.0
"""A new launcher takes about half a second, so tests that are this slow hardly notice it."""
PROGRAM_AT: Final = 3
"""Where the program is in the command line: python -P -m PROGRAM ..."""

Received = tuple[LaunchOrder, tuple[int, int, int]]
"""An order with the descriptors of stdout, stderr and the status pipe."""


class Launcher:
    """Takes orders until their socket is closed."""

    def __init__(self, owner: socket.socket, *, can_fork: bool) -> None:
        self._owner = owner
        self._can_fork = can_fork
        self._poll = select.poll()  # unlike epoll it has no descriptor, which a fork would inherit
        self._poll.register(owner, select.POLLIN)
        self._nodes: dict[int, tuple[int, int]] = {}  # pid and status pipe, by pidfd
        self._branches: dict[int, tuple[Branch, list[int]]] = {}  # with the status pipes of its nodes, by descriptor
        self._waiting: deque[Received | Literal["import ahead"]] = deque()
        self._has_owner = True
        self._cache = DataclassCache()
        self._cache.install()
        self._bundle = ModuleBundle()
        self._bundle.install()
        self._programs: set[str] = set()  # of all orders so far
        self._steps_ahead: Iterator[object] | None = None

    def run(self) -> LaunchOrder | None:
        """Returns None when there are no more orders. In each forked process it returns the order for it."""
        while self._has_owner:
            if self._waiting and self._steps_ahead is None:
                if (own := self._serve()) is not None:
                    self._close_others()
                    _become(own[0], *own[1])
                    return own[0]
            elif events := self._poll.poll(1000 * IDLE_SECONDS_MAX if self._steps_ahead is None else 0):
                for descriptor, _ in events:
                    self._attend(descriptor)
            elif self._steps_ahead is not None:
                self._take_step_ahead()
            elif not self._branches:
                self._retire()
        return None

    def _retire(self) -> NoReturn:
        """An order that is on its way loses its status pipe, so its node is started without a launcher."""
        self._owner.close()
        for _, status_fd in self._nodes.values():
            os.set_inheritable(status_fd, True)
        nodes = [f"{pid}:{status_fd}" for pid, status_fd in self._nodes.values()]
        os.execv(sys.executable, [sys.executable, "-IS", exit_reporter.__file__, *nodes])

    def _attend(self, descriptor: int) -> None:
        if descriptor in self._nodes:
            self._collect(descriptor)
        elif descriptor in self._branches:
            self._adopt(descriptor)
        else:
            self._receive()

    def _receive(self) -> None:
        try:
            received = LaunchOrder.receive(self._owner)
        except ConnectionError:
            received = None
        if received is None:
            self._has_owner = False
        else:
            self._waiting.append(received)

    def _serve(self) -> Received | None:
        """Carries out the oldest order. Returns None, except in a new node."""
        received = self._waiting.popleft()
        if received == IMPORT_AHEAD:
            self._steps_ahead = import_ahead(self._programs)
            self._poll.unregister(self._owner)  # the next nodes should have all of it
            return None
        together = [received]
        try:
            is_first = _program_of(received) not in self._programs
            self._prepare_fork(received[0])
            if is_first and _program_of(received) == _CONTROLLER:
                together += self._next_controllers()
            own = self._fork(received) if len(together) == 1 else self._fork_by_branch(together)
        except Exception as error:  # noqa: BLE001 - whatever it is, a plain start shows it better
            own = None
            for _, (_, _, status_fd) in together:
                _refuse(status_fd, repr(error))
        if own is None:
            for _, (stdout, stderr, _) in together:
                os.close(stdout)
                os.close(stderr)
            self._save_caches()
        return own

    def _take_step_ahead(self) -> None:
        assert self._steps_ahead is not None
        try:
            next(self._steps_ahead)
        except Exception:  # noqa: BLE001 - the end of the steps, or an error that the node shows if it needs the module
            self._steps_ahead = None
            self._poll.register(self._owner, select.POLLIN)
            self._save_caches()

    def _save_caches(self) -> None:
        self._cache.save()
        self._bundle.save()

    def _prepare_fork(self, order: LaunchOrder) -> None:
        """:raises Exception: the node must be started without a launcher"""
        if not self._can_fork:
            raise RuntimeError("this system does not let a process change its arguments")
        self._import_for(order)
        _check_threads()
        os.close(os.pidfd_open(os.getpid()))  # where it is forbidden, the end of a node would not be noticed
        gc.freeze()  # a collection in a node would write to all these objects, and so copy their pages

    def _fork(self, received: Received) -> Received | None:
        if (pid := os.fork()) == 0:
            return received
        self._watch(pid, received[1][2])
        return None

    def _next_controllers(self) -> Iterator[Received]:
        """Takes the orders for controllers that are next, as far as they have arrived."""
        arrived = select.poll()
        arrived.register(self._owner, select.POLLIN)
        while self._has_owner and arrived.poll(0):
            self._receive()
        while self._waiting and (one := self._waiting[0]) != IMPORT_AHEAD and _program_of(one) == _CONTROLLER:
            self._waiting.popleft()
            yield one

    def _fork_by_branch(self, together: list[Received]) -> Received | None:
        def prepare() -> None:
            import_program(_CONTROLLER)
            _check_threads()
            self._save_caches()

        branch = Branch()
        number = branch.fork(len(together), prepare)
        if number is None:
            self._branches[branch.descriptor] = branch, [status_fd for _, (_, _, status_fd) in together]
            self._poll.register(branch.descriptor, select.POLLHUP)
            return None
        own = together.pop(number)
        self._waiting.extend(together)  # for `_close_others`
        return own

    def _adopt(self, descriptor: int) -> None:
        self._poll.unregister(descriptor)
        branch, status_fds = self._branches.pop(descriptor)
        pids = branch.adopt()
        for pid, status_fd in zip(pids, status_fds, strict=False):
            self._watch(pid, status_fd)
        for status_fd in status_fds[len(pids) :]:
            _refuse(status_fd, "the launcher's branch has failed")

    def _watch(self, pid: int, status_fd: int) -> None:
        pidfd = os.pidfd_open(pid)
        self._nodes[pidfd] = pid, status_fd
        self._poll.register(pidfd, select.POLLIN)

    def _close_others(self) -> None:
        """In a new node: closes what belongs to the launcher and to other nodes."""
        self._owner.close()
        self._bundle.remove()
        others = [*self._nodes, *(status_fd for _, status_fd in self._nodes.values()), *self._branches]
        others += [status_fd for _, status_fds in self._branches.values() for status_fd in status_fds]
        others += [descriptor for each in self._waiting if each != IMPORT_AHEAD for descriptor in each[1]]
        for descriptor in others:
            os.close(descriptor)

    def _import_for(self, order: LaunchOrder) -> None:
        """The modules of the first controllers are imported on another core, while the launcher goes on to the brokers:
        a single one does so itself, and several share a branch."""
        program = order.command[PROGRAM_AT]
        if program == _CONTROLLER and program not in self._programs:
            import_shared()
        else:
            import_program(program)
        if "--testing" in order.command and _OF_TEST_CLUSTERS not in sys.modules:
            import_package(_OF_TEST_CLUSTERS)
        self._programs.add(program)

    def _collect(self, pidfd: int) -> None:
        pid, status_fd = self._nodes.pop(pidfd)
        self._poll.unregister(pidfd)
        os.close(pidfd)
        _, status = os.waitpid(pid, 0)
        write_status(status_fd, ENDED, os.waitstatus_to_exitcode(status))
        os.close(status_fd)


def _program_of(received: Received) -> str:
    return received[0].command[PROGRAM_AT]


def _check_threads() -> None:
    if (threads := len(os.listdir("/proc/self/task"))) != 1:
        raise RuntimeError(f"the launcher has {threads} threads")


def _refuse(status_fd: int, reason: str) -> None:
    write_status(status_fd, REFUSED, reason.replace("\n", " "))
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
