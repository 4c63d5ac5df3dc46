"""`python -m klamm.deploy.node.launcher DESCRIPTOR`: starts nodes as forks of itself.

Most of the processor time of a node's start goes into importing its modules. This process imports them once for all
nodes of a cluster, and the nodes share the memory. LocalCluster and `klamm up` start it (`deploy/machine/launcher.py`)
and send their orders through the socket DESCRIPTOR. It ends when the other end is closed; its nodes go on.

Before it forks the first node of a program, the launcher imports everything that such a node usually needs
(`node_imports.py`). It also reports the exit codes of its nodes. After `IDLE_SECONDS_MAX` without work it frees its
memory: it replaces itself with `exit_reporter.py`, and takes no more orders.

A node must not notice that it is a fork. It gets the session, folder, environment, arguments and files of its order,
and inherits everything else from the program that started the launcher. What a process draws at random must differ
between nodes: Python's `random` seeds itself again in a fork, and ids come from the kernel. Only the seed of `hash()`
is the same in all nodes, so their sets of strings have the same order.

gRPC does not survive a fork. Its modules can be imported here, but no channel and no server is ever created. They would
start threads, and with more than one thread the launcher refuses to fork.
"""

import ctypes
import gc
import importlib
import os
import select
import socket
import sys
from typing import Final, NoReturn

from ..machine.launch_order import ENDED, REFUSED, STARTED, LaunchOrder, write_status
from ..machine.reaper import process_start_time
from . import exit_reporter
from .node_imports import import_program
from .shown_arguments import show_arguments

assert sys.platform == "linux"  # for mypy: on other systems no launcher is started

IDLE_SECONDS_MAX: Final = 10.0
"""A new launcher takes about a second to start, which matters little to tests that pause for this long."""
PROGRAM_AT: Final = 3
"""Where the program is in the command line: python -P -m PROGRAM ..."""
_SYS_PIDFD_OPEN: Final = 434


class Launcher:
    """Takes orders until their socket is closed."""

    def __init__(self, owner: socket.socket, *, can_fork: bool) -> None:
        self._owner = owner
        self._can_fork = can_fork
        self._poll = select.poll()  # unlike epoll it has no descriptor, which a fork would inherit
        self._poll.register(owner, select.POLLIN)
        self._nodes: dict[int, tuple[int, int]] = {}  # pid and status pipe, by pidfd

    def run(self) -> LaunchOrder | None:
        """Returns None when there are no more orders. In each forked process it returns the order for it."""
        while True:
            if not (events := self._poll.poll(1000 * IDLE_SECONDS_MAX)):
                self._retire()
            for descriptor, _ in events:
                if descriptor in self._nodes:
                    self._report_exit(descriptor)
                elif (received := self._receive()) is None:
                    return None
                elif self._fork(received[0], *received[1]):
                    return received[0]

    def _receive(self) -> tuple[LaunchOrder, tuple[int, int, int]] | None:
        try:
            return LaunchOrder.receive(self._owner)
        except ConnectionError:
            return None

    def _fork(self, order: LaunchOrder, stdout: int, stderr: int, status_fd: int) -> bool:
        """Starts a node, or refuses to. Returns True in the new node, and False in the launcher."""
        pid = None
        try:
            self._prepare_fork(order)
            if pid := os.fork():
                self._watch(pid, status_fd)
        except Exception as error:  # noqa: BLE001 - the node is then started without a launcher, which shows the error
            write_status(status_fd, REFUSED, repr(error).replace("\n", " "))
            os.close(status_fd)
        if pid == 0:
            self._close_inherited()
            _become(order, stdout, stderr, status_fd)
            return True
        os.close(stdout)
        os.close(stderr)
        return False

    def _prepare_fork(self, order: LaunchOrder) -> None:
        """Imports the node's program, and checks that forking is safe.

        :raises Exception: the node must be started without a launcher
        """
        if not self._can_fork:
            raise RuntimeError("this system does not let a process change its arguments")
        import_program(order.command[PROGRAM_AT], testing="--testing" in order.command)
        if (threads := len(os.listdir("/proc/self/task"))) != 1:
            raise RuntimeError(f"the launcher has {threads} threads")
        os.close(_pidfd_open(os.getpid()))  # where this is forbidden, the end of a node would not be noticed
        gc.freeze()  # a collection in a node would write to all these objects, and so copy their pages

    def _watch(self, pid: int, status_fd: int) -> None:
        pidfd = _pidfd_open(pid)
        self._nodes[pidfd] = pid, status_fd
        self._poll.register(pidfd, select.POLLIN)

    def _close_inherited(self) -> None:
        """Closes, in a new node, the descriptors that belong to the launcher and to other nodes."""
        self._owner.close()
        for pidfd, (_, status_fd) in self._nodes.items():
            os.close(pidfd)
            os.close(status_fd)

    def _report_exit(self, pidfd: int) -> None:
        pid, status_fd = self._nodes.pop(pidfd)
        self._poll.unregister(pidfd)
        os.close(pidfd)
        _, status = os.waitpid(pid, 0)
        write_status(status_fd, ENDED, os.waitstatus_to_exitcode(status))
        os.close(status_fd)

    def _retire(self) -> NoReturn:
        """Becomes `exit_reporter.py`. If an order is on its way, its node is started without a launcher."""
        self._owner.close()
        for _, status_fd in self._nodes.values():
            os.set_inheritable(status_fd, True)
        nodes = [f"{pid}:{status_fd}" for pid, status_fd in self._nodes.values()]
        os.execv(sys.executable, [sys.executable, "-IS", exit_reporter.__file__, *nodes])


def main() -> int:
    """Runs the launcher, and in each forked process its node; returns the exit code."""
    gc.disable()  # imports leave little garbage, and looking for it takes a tenth of their time
    can_fork = show_arguments(sys.orig_argv, os.environ)  # tried before the imports, which would be in vain
    order = Launcher(socket.socket(fileno=int(sys.argv[1])), can_fork=can_fork).run()
    if order is None:
        return 0
    gc.enable()
    program = importlib.import_module(f"{order.command[PROGRAM_AT]}.__main__")
    sys.orig_argv = list(order.command)
    sys.argv = [str(program.__file__), *order.command[PROGRAM_AT + 1 :]]
    code: int = program.main()
    return code


def _pidfd_open(pid: int) -> int:
    """Returns a descriptor that becomes readable when the process ends.

    A Python that was built for old kernels, such as that of conda-forge, has no `os.pidfd_open`.

    :raises OSError: the kernel is too old, or a sandbox forbids the call
    """
    libc = ctypes.CDLL(None, use_errno=True)
    pidfd: int = libc.syscall(ctypes.c_long(_SYS_PIDFD_OPEN), ctypes.c_long(pid), ctypes.c_long(0))
    if pidfd < 0:
        raise OSError(ctypes.get_errno(), "pidfd_open has failed")
    return pidfd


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
