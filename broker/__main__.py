"""`python -m klamm.broker --config F`: one broker (node/process/node_main.py describes the process)."""

import argparse
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from ..base.operating_system import USE_WSL

if sys.platform == "win32":  # before the other imports, which fail there
    sys.exit(USE_WSL)

from ..node.process.allocator import keep_freed_memory
from ..node.process.log_format import report_logs_loaded, report_to_starter, report_waiting
from ..node.process.memory_limit import fit_into_memory_limit
from ..node.process.memory_scale import MEMORY_SCALE
from ..node.process.node_main import FAILED, NEEDS_A_HUMAN, NodeConfig, argument_parser, run_process, serve
from ..proto.errors import InconsistentClusterIdError, KafkaConfigurationError, KafkaError
from ..proto.identifiers import BrokerId
from .log.errors import LogDirectoryError
from .settings.config import BrokerConfig
from .workers.errors import WorkerError

LOG_DIR_LOST_HELP = "start with an empty log directory, even if the lost one held the last copy of some records"
TESTING_HELP = "only for test clusters: take faults and commands from the control server at this Unix socket"


def main() -> int:
    """Runs the broker; returns the exit code."""
    parser = argument_parser("Run a Klamm broker.")
    parser.add_argument("--log-dir-lost", action="store_true", help=LOG_DIR_LOST_HELP)
    parser.add_argument("--testing", type=Path, metavar="SOCKET", help=TESTING_HELP)
    parser.add_argument("--worker", type=int, help=argparse.SUPPRESS)  # a broker starts its workers with it
    parser.add_argument("--buffer-factor", type=float, default=1.0, help=argparse.SUPPRESS)  # for workers, too
    given = parser.parse_args()
    if given.worker is not None:
        return _run_worker(given)
    load = BrokerConfig.load if given.testing is None else partial(load_for_testing, BrokerConfig.load)
    return run_process("broker", given, load, partial(run, log_dir_lost=given.log_dir_lost, testing=given.testing))


def load_for_testing[Config: NodeConfig](load: Callable[[Path], Config], path: Path) -> Config:
    """Loads the configuration of a node that was started with `--testing`.

    :raises KafkaConfigurationError: the node has certificates for other nodes, as one of a real cluster does
    """
    config = load(path)
    if config.network.certificates is not None or config.network.protections:
        raise KafkaConfigurationError(
            "--testing is refused, because this node has certificates for NODES, like one of a real cluster; leave the "
            "option out, or start a test cluster with `klamm up --testing`"
        )
    return config


def _run_worker(given: argparse.Namespace) -> int:
    from .workers.orders import CAUGHT_UP, Orders

    MEMORY_SCALE.factor = given.buffer_factor
    orders = Orders(sys.stdin.fileno())
    return run_process(
        "broker",
        given,
        lambda _: BrokerConfig.from_properties(orders.properties).of_worker(BrokerId(given.worker)),
        partial(
            run,
            log_dir_lost=given.log_dir_lost,
            testing=given.testing,
            on_ready=partial(report_to_starter, CAUGHT_UP),
            may_register=orders.wait_until_allowed_to_register,
        ),
    )


def exit_code_of(error: Exception) -> int | None:
    """Returns the exit code for an error, or None if the error is not an expected one.

    Another start would end in the same way if the log folder is damaged, or another broker's or cluster's. What the
    system refuses may be allowed by then, and another process that uses the folder may have ended.
    """
    if isinstance(error, WorkerError):
        return NEEDS_A_HUMAN if error.needs_a_human else FAILED
    if isinstance(error, LogDirectoryError):
        return FAILED if isinstance(error.__cause__, OSError) else NEEDS_A_HUMAN
    if isinstance(error, (InconsistentClusterIdError, KafkaConfigurationError)):
        return NEEDS_A_HUMAN
    return FAILED if isinstance(error, (KafkaError, OSError)) else None


async def run(
    config: BrokerConfig,
    *,
    log_dir_lost: bool = False,
    testing: Path | None = None,
    on_ready: Callable[[], None] | None = None,
    may_register: Callable[[], Awaitable[object]] | None = None,
    other_processes: int = 0,
) -> int:
    """Runs the broker on this loop; returns the exit code.

    `other_processes` is the number of processes that share its memory limit, not counting its workers.
    """
    from .server import BrokerServer

    if config.worker_of is None:
        fit_into_memory_limit(brokers=config.num_workers, other_processes=other_processes)
    keep_freed_memory()
    server = BrokerServer(
        config,
        on_progress=report_logs_loaded,
        on_waiting=report_waiting,
        log_dir_lost=log_dir_lost,
        may_register=may_register,
        testing=testing,
    )
    return await serve("broker", config, server, exit_code_of, failure_event="broker_failed", on_ready=on_ready)


if __name__ == "__main__":
    sys.exit(main())
