"""`python -m klamm.deploy.node --config F`: a broker and a controller in one process.

node/process/node_main.py describes the process.
"""

import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from ...base.operating_system import USE_WSL

if sys.platform == "win32":  # before the other imports, which fail there
    sys.exit(USE_WSL)

from ...broker import __main__ as broker
from ...cluster.security.scram_credential import ScramCredential
from ...controller import __main__ as controller
from ...controller import first_users
from ...node.process.allocator import keep_freed_memory
from ...node.process.memory_limit import fit_into_memory_limit
from ...node.process.node_main import argument_parser, run_process, serve
from .config import CombinedConfig


def main() -> int:
    """Runs the node; returns the exit code."""
    parser = argument_parser("Run a Klamm broker and a controller in one process.")
    parser.add_argument(
        "--new-quorum",
        action="store_true",
        help="only for the first start of a new quorum: format the data folder of the controller if it is empty",
    )
    parser.add_argument("--log-dir-lost", action="store_true", help=broker.LOG_DIR_LOST_HELP)
    parser.add_argument("--testing", type=Path, metavar="SOCKET", help=broker.TESTING_HELP)
    first_users.add_option(parser)
    given = parser.parse_args()
    users = first_users.parse_users(parser, given.add_scram)
    run = partial(
        run_node, new_quorum=given.new_quorum, users=users, log_dir_lost=given.log_dir_lost, testing=given.testing
    )
    load = CombinedConfig.load if given.testing is None else partial(broker.load_for_testing, CombinedConfig.load)
    return run_process("node", given, load, run)


def exit_code_of(error: Exception) -> int | None:
    """Returns the exit code that the failed role has for this error."""
    return controller.exit_code_of(error) or broker.exit_code_of(error)


async def run_node(
    config: CombinedConfig,
    *,
    new_quorum: bool = False,
    users: Sequence[ScramCredential] = (),
    log_dir_lost: bool = False,
    testing: Path | None = None,
    on_ready: Callable[[], None] | None = None,
    other_processes: int = 0,
) -> int:
    """Runs the node on this loop; returns the exit code.

    `other_processes` is the number of processes that share its memory limit, not counting its workers.
    """
    from .combined import CombinedNode

    fit_into_memory_limit(brokers=config.broker.num_workers, other_processes=other_processes)
    keep_freed_memory()
    node = CombinedNode(config, new_quorum=new_quorum, first_users=users, log_dir_lost=log_dir_lost, testing=testing)
    return await serve("node", config, node, exit_code_of, failure_event="node_failed", on_ready=on_ready)


if __name__ == "__main__":
    sys.exit(main())
