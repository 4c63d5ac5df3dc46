"""A broker and a controller on one event loop, which start and stop in the right order.

The controller starts first, because a broker cannot register without a quorum. The broker stops first, because it needs
a quorum to hand over its leaderships. The controller then stops when no other broker needs it for the same purpose
(`departure.py`).
"""

import asyncio
import logging
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple, override

from ...broker.server import BrokerServer, ServingAt
from ...cluster.security.scram_credential import ScramCredential
from ...controller.raft.durable_files import DurableFiles
from ...controller.server import ControllerServer
from ...node.monitoring.metrics import Family
from ...node.problems import Problems
from ...node.process.file_system import FileSystem
from ...node.process.log_format import report_logs_loaded, report_waiting
from ...node.process.system_clock import SystemClock
from ...node.settings.node_config import Address
from .config import CombinedConfig
from .departure import Need, needed_by

logger = logging.getLogger(__name__)

SERVING_BROKERS_SECONDS: Final = 5.0
"""How long a controller waits for brokers that are still serving, because they may be about to stop, too."""
WITHOUT_MAJORITY_SECONDS: Final = 1.0
"""How long a controller waits if too few others are running. Without a majority it cannot help any broker."""
_POLL_SECONDS: Final = 0.02


class Disks(NamedTuple):
    """Replacements for the file systems of both roles."""

    broker: FileSystem | None
    controller: DurableFiles | None


class NodeServingAt(NamedTuple):
    """The addresses of a combined node on its own machine."""

    controller: Address
    broker: ServingAt

    @override
    def __str__(self) -> str:
        return f"{self.broker} controller={self.controller}"


class CombinedNode:
    """Runs on one event loop: call `start_or_stop`, `wait_for_stop` and then `stop`."""

    def __init__(
        self,
        config: CombinedConfig,
        *,
        new_quorum: bool = False,
        first_users: Sequence[ScramCredential] = (),
        log_dir_lost: bool = False,
        testing: Path | None = None,
        disks: Disks | None = None,
    ) -> None:
        """Creates the node.

        `new_quorum` and `first_users` are for the first start of a new quorum, see ControllerServer. `log_dir_lost` and
        `testing` are those of BrokerServer. `disks` are for simulations.
        """
        self._config = config
        self._new_quorum = new_quorum
        self._first_users = first_users
        self._disks = disks or Disks(None, None)
        self._controller: ControllerServer | None = None
        self._controller_failure: Exception | None = None
        self._broker = BrokerServer(
            config.broker,
            file_system=self._disks.broker,
            on_progress=report_logs_loaded,
            on_waiting=report_waiting,
            log_dir_lost=log_dir_lost,
            testing=testing,
        )

    async def start_or_stop(self) -> NodeServingAt | None:
        """Returns the addresses when the node is ready, or None if it was told to stop before that.

        :raises PortError, DataFolderError: the controller cannot start
        :raises KafkaError, LogDirectoryError: the broker cannot start
        """
        self._broker.claim_folder()  # the controller's folder may be inside it
        self._controller = ControllerServer(
            self._config.controller,
            SystemClock(),
            self._controller_failed,
            new_quorum=self._new_quorum,
            first_users=self._first_users,
            file_system=self._disks.controller,
            with_broker=True,
        )
        await self._controller.start()
        broker = await self._broker.start_or_stop()
        return None if broker is None else NodeServingAt(self._controller.address, broker)

    def _controller_failed(self, error: Exception) -> None:
        if self._controller_failure is None:
            self._controller_failure = error
        self._broker.request_stop()  # a clean stop is possible, because the other controllers are running

    def metrics(self) -> Iterator[Family]:
        """Returns the metrics of both roles."""
        if self._controller is not None:
            yield from self._controller.metrics()
        yield from self._broker.metrics()

    @property
    def problems(self) -> Problems | None:
        """The broker's list, so that the status shows a problem of the whole process once."""
        return self._broker.problems

    def not_ready(self) -> str | None:
        """Returns the reason why one of the roles is not ready, or None."""
        controller = "the controller is starting" if self._controller is None else self._controller.not_ready()
        return controller or self._broker.not_ready()

    @property
    def failure(self) -> Exception | None:
        """The error that ended one of the roles."""
        return self._controller_failure or self._broker.failure

    @property
    def left_logs_open(self) -> bool:
        """See `BrokerServer.left_logs_open`."""
        return self._broker.left_logs_open

    def request_stop(self) -> None:
        self._broker.request_stop()

    async def wait_for_stop(self) -> None:
        """Returns when the node is asked to stop.

        :raises Exception: the error that ended one of the roles
        """
        await self._broker.wait_for_stop()
        if self._controller_failure is not None:
            raise self._controller_failure

    async def stop(self) -> None:
        """Stops both roles in order, even if the start has failed half-way."""
        controller, self._controller = self._controller, None
        if controller is not None and self._controller_failure is not None:
            await controller.stop()  # first, because it cannot help anybody, and others should ask another controller
            controller = None
        await self._broker.stop()
        if controller is not None:
            await self._until_others_can_do_without(controller)
            await controller.stop()

    async def _until_others_can_do_without(self, controller: ControllerServer) -> None:
        config = self._config
        patience_s = {
            Need.SERVING_BROKERS: SERVING_BROKERS_SECONDS,
            Need.STOPPING_BROKERS: config.broker.controlled_shutdown_timeout_ms / 1000,
        }
        now_s = asyncio.get_running_loop().time
        began_s = with_majority_s = now_s()
        logged: Need | None = None
        while (need := needed_by(config.controller.node_id, controller.voters, controller.image)) != Need.NOBODY:
            if controller.reaches_majority:
                with_majority_s = now_s()
            if now_s() - with_majority_s >= WITHOUT_MAJORITY_SECONDS or now_s() - began_s >= patience_s[need]:
                logger.warning("controller_leaves node=%d needed_by=%s", config.controller.node_id, need.name.lower())
                return
            if need is not logged:
                logger.info("controller_stays node=%d needed_by=%s", config.controller.node_id, need.name.lower())
                logged = need
            await asyncio.sleep(_POLL_SECONDS)
