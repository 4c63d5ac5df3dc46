"""Bounds on progress (rules 31 to 35), which hold during the whole run and not only after it.

Each module lists what its part of the cluster has yet to do, as waits. A wait counts only while everything that it
needs is healthy (`health.py`), and must then end within its bound (`bounds.py`). Each part relies on the one before:
controllers, partitions, coordinators. So no bound has to allow for a delay that an earlier one limits.
"""

from itertools import chain
from typing import TYPE_CHECKING

from klamm.controller.raft.core import RaftCore
from klamm.controller.session_driver import SessionDriver
from simulator.oracles.progress.bounds import Bounds
from simulator.oracles.progress.controllers import ControllerProgress
from simulator.oracles.progress.coordinators import CoordinatorProgress
from simulator.oracles.progress.health import Health
from simulator.oracles.progress.partitions import PartitionProgress
from simulator.oracles.progress.status import StatusProgress
from simulator.oracles.progress.waits import Waits

if TYPE_CHECKING:
    from simulator.oracles import Oracles
    from simulator.oracles.hooks import Hooks


class ProgressOracle:
    """Call `check` regularly, and right after each fault."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        world, report = oracles.world, oracles.findings.report
        bounds = Bounds(world)
        self._oracles = oracles
        self._waits = Waits(report)
        self._health = health = Health(world, hooks, oracles.decay)
        self._controllers = ControllerProgress(world, health, bounds, report)
        hooks.after(RaftCore, "hand_over", lambda _, core, *__: self._controllers.hand_over_began(core))
        self._partitions = PartitionProgress(world, health, self._controllers, bounds)
        hooks.after(
            SessionDriver, "became_active", lambda _, driver, *__: self._partitions.activated(driver._machine.image)
        )
        self._status = StatusProgress(world, health, self._controllers, bounds)
        self._coordinators = CoordinatorProgress(world, hooks, health, self._partitions, oracles.transactions, bounds)

    def check(self) -> None:
        """Reports everything that takes too long."""
        self._health.look()
        self._controllers.look()
        image = self._oracles.metadata.image
        waits = chain(self._controllers.waits(), self._partitions.waits(image), self._coordinators.waits(image))
        self._waits.check(chain(waits, self._status.waits()), self._oracles.now_s)
