"""Checks that a stopping broker hands over its partitions first: rule 26.

When a broker closes its logs, the controllers have removed it from every ISR that has other members. There are two
exceptions: a broker that could not reach the controllers for as long as it may wait, and a leader whose followers in
the ISR are all stopping too, because none of them may take over.
"""

from collections.abc import Callable
from typing import Any

from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.membership.lifecycle import BrokerLifecycle
from klamm.cluster.image import MetadataImage
from klamm.proto.identifiers import BrokerId
from simulator.oracles.breach import Report
from simulator.oracles.hooks import Hooks
from simulator.oracles.sight import current_node_id


class DepartureOracle:
    """After `listen` it sees each broker that stops."""

    def __init__(self, report: Report, image: Callable[[], MetadataImage]) -> None:
        self._report = report
        self._image = image
        self._gave_up: set[int] = set()

    def listen(self, hooks: Hooks) -> None:
        """Wraps controlled shutdown and the closing of logs."""
        hooks.around(BrokerLifecycle, "controlled_shutdown", self._hand_over)
        hooks.around(LogDirs, "shutdown", self._shut_down)

    async def _hand_over(self, hand_over: Callable[..., Any], lifecycle: BrokerLifecycle, timeout_ms: int) -> bool:
        broker_id = current_node_id()
        self._gave_up.discard(broker_id)
        done = bool(await hand_over(lifecycle, timeout_ms))
        if not done:
            self._gave_up.add(broker_id)
        return done

    async def _shut_down(self, shut_down: Callable[..., Any], manager: LogDirs, **named: Any) -> bool:
        broker_id = current_node_id()
        if named.get("clean") and named.get("broker_epoch") is not None and broker_id not in self._gave_up:
            self._check(broker_id, int(named["broker_epoch"]))
        self._gave_up.discard(broker_id)
        return bool(await shut_down(manager, **named))

    def _check(self, broker_id: int, broker_epoch: int) -> None:
        image = self._image()
        registered = image.brokers.get(BrokerId(broker_id))
        if registered is None or registered.broker_epoch != broker_epoch:
            return
        for topic, partition in image.partitions():
            others = [member for member in partition.isr if member != broker_id]
            are_others_stopping = all(image.brokers[member].in_controlled_shutdown for member in others)
            is_last_leader = partition.leader == broker_id and are_others_stopping
            if broker_id in partition.isr and others and not is_last_leader:
                self._report(
                    26,
                    f"broker {broker_id} stops in good order and is in the ISR {list(partition.isr)} of "
                    f"{topic.name}-{partition.partition}, which broker {partition.leader} leads",
                )
                return
