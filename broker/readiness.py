"""Decides whether a broker that serves clients should also count as ready.

After a start, a broker is not ready until its replicas have caught up with their leaders and are repaired. So a rolling
restart only has to wait until each broker is ready. Lag or damage that appears later changes nothing, because the
broker still serves all its other records.
"""

from typing import TYPE_CHECKING, Final

from ..base.clock import Clock
from ..cluster.image import MetadataImage
from .components import BrokerComponents
from .membership.lifecycle import BrokerState
from .settings.config import BrokerConfig
from .workers.no_workers import NoWorkers
from .workers.readiness import why_workers_are_missing

if TYPE_CHECKING:
    from .workers.processes import Workers

CATCH_UP_MS_MAX: Final = 600_000
"""After this time, replicas that lag behind no longer keep the broker from being ready."""


class Readiness:
    """Create it when the broker begins to serve."""

    def __init__(
        self, config: BrokerConfig, components: BrokerComponents, workers: Workers | NoWorkers, clock: Clock
    ) -> None:
        self._config = config
        self._components = components
        self._workers = workers
        self._clock = clock
        self._catch_up_deadline_ms = clock.monotonic_ms() + CATCH_UP_MS_MAX
        self._is_catching_up = True

    def why_not_ready(self) -> str | None:
        """Returns the reason why the broker is not ready, or None if it is."""
        lifecycle = self._components.lifecycle
        image = self._components.metadata.image
        broker_id = self._config.node_id
        if lifecycle.state is not BrokerState.RUNNING:
            return f"the broker's state is: {lifecycle.state.value}"
        if not image.is_active(broker_id):
            return "the controllers have fenced the broker"
        if self._components.isolation.is_isolated():
            return f"the broker is cut off: it has heard no active controller for {lifecycle.heartbeats.silent_s:.0f} s"
        if not self._workers.are_serving:
            return "workers are starting: they load their logs or wait for the controllers"
        if reason := why_workers_are_missing(image, broker_id, self._config.worker_ids):
            return reason
        if self._is_catching_up and (reason := self._why_not_caught_up(image)):
            return reason
        self._is_catching_up = False
        return None

    def _why_not_caught_up(self, image: MetadataImage) -> str | None:
        if self._clock.monotonic_ms() >= self._catch_up_deadline_ms:
            return None
        own_ids = {self._config.node_id, *self._config.worker_ids}
        behind = sum(
            len(own_ids.intersection(partition.replicas).difference(partition.isr))
            for _, partition in image.partitions()
        )
        if behind:
            return f"{behind} replicas have yet to catch up with their leaders"
        if damaged := self._components.replica_manager.partitions.problems.count_under_repair(image):
            return f"{damaged} damaged replicas are being repaired from other brokers"
        if workers := self._workers.behind:
            return f"the worker {min(workers)} has yet to catch up or to repair damage; see `klamm status`"
        return None
