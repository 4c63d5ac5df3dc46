"""How the process of a broker, a controller or a combined node starts and ends.

It prints one line on stdout when it serves, `READY node=broker-1 pid=... grpc=host:port ... version=... build=...`.
Its log goes to stderr.
SIGTERM and SIGINT stop it in order. SIGHUP makes it look at once for new certificates. SIGUSR1 logs what it holds
(`census.py`). If the nodes talk through sockets on one machine, SIGUSR2 closes its connections to the others.

Exit codes: 0 stopped in order; 1 failed, and another start may help; 2 the configuration or a data folder needs a
human. In the last two cases the end of stderr says why.
"""

import argparse
import asyncio
import logging
import os
import platform
import signal
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol

import uvloop

from ... import __version__
from ...base.background import keep_running, start_task, watch_failures
from ...base.build_info import BUILD, VERSION_LINE
from ...proto.errors import KafkaConfigurationError
from ...transport.local_sockets import cut_self_off
from ...transport.node_network import NodeNetwork
from ...transport.tls.certificates import watch_all
from ..monitoring.config import MonitoringConfig
from ..monitoring.http_listener import Monitored
from ..monitoring.monitor import Monitor
from ..problems import Problems
from ..settings.node_config import Address
from .allocator import return_freed_memory
from .census import log_census
from .checks import process_checks, start_checks
from .failed_tasks import FailedTasks
from .garbage import GarbageCollector
from .grpc_threads import read_without_pool
from .log_format import log_to_stderr, print_error, report_to_starter
from .loopback_names import warn_of_loopback_names
from .pauses import PAUSES
from .process_watch import ProcessWatch

logger = logging.getLogger(__name__)

STOPPED: Final = 0
FAILED: Final = 1
NEEDS_A_HUMAN: Final = 2
_LOOK_SECONDS: Final = 0.05
_TASK_OF_A_CALL: Final = "_schedule_rpc_coro"
_CALLS_END_S_MAX: Final = 1.0
_VERSION_FIELDS: Final = f"version={__version__} build={BUILD}"


class Node(Monitored, Protocol):
    """The broker, controller or combined node that a process runs on its event loop."""

    async def start_or_stop(self) -> object | None:
        """Returns the addresses where it serves, whose text goes into the READY line; None if it was told to stop
        first.
        """

    def request_stop(self) -> None:
        """Ends `wait_for_stop`."""

    async def wait_for_stop(self) -> None:
        """Returns when a stop was asked for.

        :raises Exception: the failure that ended the node's work.
        """

    async def stop(self) -> None:
        """Stops in order, also after a start that failed half-way."""

    @property
    def problems(self) -> Problems | None:
        """The list in which the problems of the whole process are reported, or None if there is none."""

    @property
    def failure(self) -> Exception | None:
        """The error that stopped the node, or that occurred while it was stopping."""

    @property
    def left_logs_open(self) -> bool:
        """True if a stop in order could not close the logs."""


class NodeConfig(Protocol):
    """The part of a configuration that every node has."""

    @property
    def node_id(self) -> int: ...

    @property
    def monitoring(self) -> MonitoringConfig: ...

    @property
    def network(self) -> NodeNetwork:
        """The way to the other nodes."""

    @property
    def listen_addresses(self) -> tuple[Address, ...]:
        """Where the node listens for clients and other nodes."""

    @property
    def remarks(self) -> tuple[str, ...]:
        """The lines to log about the configuration file."""


type ExitCodeOf = Callable[[Exception], int | None]
"""Gives the exit code for an error whose message tells an operator enough; None for a bug, which needs a traceback."""


_LACKS_ZSTD: Final = (
    "this Python was built without its module _zstd, which Klamm needs. Use a Python from your distribution, "
    "python.org or uv, or install libzstd-dev (libzstd-devel, or zstd from Homebrew) and build Python again"
)


def argument_parser(description: str) -> argparse.ArgumentParser:
    """Returns a parser with the options that every node has."""
    parser = argparse.ArgumentParser(prog="klamm node start", description=description)
    parser.add_argument("--config", required=True, type=Path, metavar="F", help="the configuration file")
    parser.add_argument("--log-level", default="INFO", choices=("DEBUG", "INFO", "WARNING", "ERROR"))
    parser.add_argument("--version", action="version", version=VERSION_LINE)
    return parser


def run_process[Config: NodeConfig](
    role: str,
    given: argparse.Namespace,
    load: Callable[[Path], Config],
    run: Callable[[Config], Coroutine[Any, Any, int]],
) -> int:
    """Reads the configuration, then runs the node until it ends; returns the exit code. `role` is "broker" or the like.

    `run` should import the server itself: then a mistake in the configuration is reported at once, and gRPC finds its
    environment set.
    """
    try:
        import compression.zstd  # noqa: F401 - only the coordinators would notice, at their first write
    except ImportError:
        print_error(f"{role}: {_LACKS_ZSTD}")
        return NEEDS_A_HUMAN
    try:
        config = load(given.config)
    except KafkaConfigurationError as error:
        print_error(f"{role}: {given.config}: {error}")
        return NEEDS_A_HUMAN
    log_to_stderr(f"{role}-{config.node_id}", given.log_level)
    logger.info("node_starting %s python=%s config=%s", _VERSION_FIELDS, platform.python_version(), given.config)
    for remark in config.remarks:
        logger.warning("%s: %s", given.config, remark)
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")  # the node reports broken connections itself
    import grpc  # only now: it reads that variable when it is imported

    read_without_pool(os.environ, grpc.__version__)
    return run_to_the_end(run(config))


def run_to_the_end(main: Coroutine[Any, Any, int]) -> int:
    """Runs a node on a new event loop, which is closed only after gRPC has finished the calls of its servers."""
    with asyncio.Runner(loop_factory=uvloop.Loop) as runner:
        return runner.run(_with_its_calls(main))


async def _with_its_calls(main: Coroutine[Any, Any, int]) -> int:
    code = await main
    # `Server.stop` returns before the tasks of the cancelled calls have ended. If the closing loop cancels one of them
    # just after its method has returned, gRPC prints a stack trace.
    calls = [task for task in asyncio.all_tasks() if getattr(task.get_coro(), "__name__", "") == _TASK_OF_A_CALL]
    if calls:
        await asyncio.wait(calls, timeout=_CALLS_END_S_MAX)
    return code


async def serve(
    role: str,
    config: NodeConfig,
    node: Node,
    exit_code_of: ExitCodeOf,
    *,
    failure_event: str,
    on_ready: Callable[[], None] | None = None,
    show_failed_tasks: Callable[[Sequence[str]], None] = lambda _: None,
) -> int:
    """Runs the node on this loop until it is told to stop, or fails; returns the exit code. A failure that needs a
    traceback is logged as `failure_event`. `on_ready` is called once /readyz says so, too. A node without a list
    of problems passes `show_failed_tasks`, which gets the names of the tasks that have failed lately.
    """
    failed_tasks = FailedTasks(show_failed_tasks)
    collector = GarbageCollector(PAUSES)
    with watch_failures(asyncio.get_running_loop(), failed_tasks.note), collector.installed():
        return await _serve(role, config, node, exit_code_of, failure_event, on_ready, failed_tasks, collector)


async def _serve(
    role: str,
    config: NodeConfig,
    node: Node,
    exit_code_of: ExitCodeOf,
    failure_event: str,
    on_ready: Callable[[], None] | None,
    failed_tasks: FailedTasks,
    collector: GarbageCollector,
) -> int:
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, node.request_stop)
    loop.add_signal_handler(signal.SIGUSR1, log_census)
    if config.network.socket_dir is not None:
        loop.add_signal_handler(signal.SIGUSR2, cut_self_off, config.network.socket_dir)
    look_at_certificates = asyncio.Event()
    if not os.isatty(0):  # on a terminal, this signal means that the terminal was closed
        loop.add_signal_handler(signal.SIGHUP, look_at_certificates.set)
    tasks = [
        keep_running(partial(watch_all, look_at_certificates), name="watch-certificates"),
        start_task(
            warn_of_loopback_names(config.listen_addresses, lambda: node.not_ready() is None), name="check-host-names"
        ),
        keep_running(return_freed_memory, name="return-freed-memory"),
    ]
    code = STOPPED
    refusal = None
    node_id = config.node_id
    monitor = Monitor(config.monitoring, node)
    try:
        await monitor.start()
        addresses = await node.start_or_stop()
        if addresses is not None:
            collector.started()
            tasks.append(keep_running(collector.watch_young_objects, name="watch-young-objects"))
            process_watch = ProcessWatch()
            tasks.append(keep_running(process_watch.run, name="process-watch"))
            if node.problems is not None:
                tasks += start_checks(node.problems, process_checks(process_watch, failed_tasks))
            http = f" http={monitor.address}" if monitor.address else ""
            report_to_starter(f"READY node={role}-{node_id} pid={os.getpid()} {addresses}{http} {_VERSION_FIELDS}")
            if on_ready is not None:
                tasks.append(start_task(_call_when_ready(node, on_ready), name="call-when-ready"))
            await node.wait_for_stop()
    except Exception as error:  # the outermost frame of the process
        known = exit_code_of(error)
        if known is None:
            logger.critical("%s node=%d", failure_event, node_id, exc_info=True)
        elif isinstance(error, KafkaConfigurationError):
            refusal = error  # people look for it in the last line; other errors cannot wait, as the stop may then hang
        else:
            print_error(f"{role} {node_id}: {error}")
        code = FAILED if known is None else known
    try:
        await node.stop()
        await monitor.stop()
    finally:
        if refusal is not None:
            print_error(f"{role} {node_id}: {refusal}")
    for task in tasks:
        task.cancel()
    if code == STOPPED and node.failure is not None:
        logger.critical("%s_while_stopping node=%d", failure_event, node_id, exc_info=node.failure)
        code = exit_code_of(node.failure) or FAILED
    return code or (FAILED if node.left_logs_open else STOPPED)


async def _call_when_ready(node: Node, on_ready: Callable[[], None]) -> None:
    while node.not_ready() is not None:  # noqa: ASYNC110 - a node can be asked, but does not tell
        await asyncio.sleep(_LOOK_SECONDS)
    on_ready()
