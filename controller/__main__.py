"""`python -m klamm.controller --config F`: one controller (node/process/node_main.py describes the process)."""

import asyncio
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from ..base.operating_system import USE_WSL
from ..node.problems import Problems

if sys.platform == "win32":  # before the other imports, which fail there
    sys.exit(USE_WSL)

from ..node.process.memory_limit import fit_into_memory_limit
from ..node.process.node_main import FAILED, NEEDS_A_HUMAN, argument_parser, run_process, serve
from ..node.process.system_clock import SystemClock
from ..proto.errors import KafkaConfigurationError
from .config import ControllerConfig
from .first_users import add_option, parse_users
from .raft.contract import DataFolderError

if TYPE_CHECKING:
    from ..cluster.security.scram_credential import ScramCredential
    from ..node.monitoring.metrics import Family
    from .server import ControllerServer


def main() -> int:
    """Runs the controller; returns the exit code."""
    parser = argument_parser("Run a Klamm controller.")
    parser.add_argument(
        "--new-quorum",
        action="store_true",
        help="only for the first start of a new quorum: format the data folder if it is empty",
    )
    add_option(parser)
    given = parser.parse_args()
    start = partial(run, new_quorum=given.new_quorum, first_users=parse_users(parser, given.add_scram))
    return run_process("controller", given, ControllerConfig.load, start)


def exit_code_of(error: Exception) -> int | None:
    """Returns the exit code for an expected error.

    A restart does not help a data folder that cannot be trusted, or wrong settings. A host name may be known, and a
    port free, by the next start.
    """
    if isinstance(error, (DataFolderError, KafkaConfigurationError)):
        return NEEDS_A_HUMAN
    return FAILED if isinstance(error, OSError) else None


async def run(
    config: ControllerConfig,
    *,
    new_quorum: bool = False,
    first_users: Sequence[ScramCredential] = (),
    on_ready: Callable[[], None] | None = None,
) -> int:
    """Runs the controller on this loop; returns the exit code."""
    fit_into_memory_limit(brokers=0, other_processes=1)
    controller = _Controller(config, new_quorum=new_quorum, first_users=first_users)
    return await serve(
        "controller", config, controller, exit_code_of, failure_event="controller_failed", on_ready=on_ready
    )


class _Controller:
    """The controller as a `Node`: its start is quick, so a request to stop waits until it has finished."""

    left_logs_open: Final = False

    def __init__(self, config: ControllerConfig, *, new_quorum: bool, first_users: Sequence[ScramCredential]) -> None:
        self._config = config
        self._new_quorum = new_quorum
        self._first_users = first_users
        self._server: ControllerServer | None = None
        self._stop = asyncio.Event()
        self.failure: Exception | None = None

    async def start_or_stop(self) -> str:
        from .server import ControllerServer

        self._server = ControllerServer(
            self._config, SystemClock(), self._fail, new_quorum=self._new_quorum, first_users=self._first_users
        )
        await self._server.start()
        if self.failure is not None:
            raise self.failure
        return f"grpc={self._server.address}"

    def metrics(self) -> Iterable[Family]:
        return () if self._server is None else self._server.metrics()

    @property
    def problems(self) -> Problems | None:
        """The controller's list of problems, or None early in its start."""
        return None if self._server is None else self._server.problems

    def not_ready(self) -> str | None:
        return "the controller is starting" if self._server is None else self._server.not_ready()

    def _fail(self, error: Exception) -> None:
        self.failure = self.failure or error
        self._stop.set()

    def request_stop(self) -> None:
        self._stop.set()

    async def wait_for_stop(self) -> None:
        await self._stop.wait()
        if self.failure is not None:
            raise self.failure

    async def stop(self) -> None:
        if self._server is not None:
            await self._server.stop()


if __name__ == "__main__":
    sys.exit(main())
