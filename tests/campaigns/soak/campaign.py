"""The soak runs all workloads for a long time, injects a fault each minute, and looks for leaks.

No fault restarts the first broker, the first controller or the first registry, so that a slow leak adds up there.
"""

from collections.abc import Callable
from copy import copy
from dataclasses import replace
from typing import Any, Final

from klamm.deploy.machine.layout import NodeSpec

from campaigns.clients.workload import CLUSTER, KILL_CLIENT
from campaigns.faults.injector import Injection
from campaigns.faults.nodes import a_broker, hit, killed, paused, stopped, the_active_controller
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import OneAtATime
from campaigns.queues.campaign import QUEUES, kill_worker
from campaigns.runner import Campaign
from campaigns.soak.checker import RESTART_BROKER, SoakChecker
from campaigns.soak.churn import EXPIRING_BROKER
from campaigns.soak.tables import SNAPSHOT_ENTRIES, TAIL_RECORDS
from campaigns.soak.workload import SoakWorkload

_DOWN_S: Final = (1.0, 15.0)  # the longer ones outlast some topics
_PAUSED_S: Final = (0.5, 8.0)
_BROKER_CONFIG: Final = {
    **CLUSTER.broker_config,
    **QUEUES.cluster.broker_config,
    **EXPIRING_BROKER,
    "log.cleaner.backoff.ms": "5000",
    "log.cleaner.delete.retention.ms": "120000",
    "offsets.topic.segment.bytes": "65536",
    "transaction.state.log.segment.bytes": "65536",
    # The producers of the history write so rarely that they would be forgotten within a minute.
    "producer.id.expiration.ms": "120000",
}
_CONTROLLER_CONFIG: Final = {
    "leader.imbalance.check.interval.seconds": "20",  # or the first broker would soon lead everything
    "metadata.snapshot.entries.max": str(SNAPSHOT_ENTRIES),
    "metadata.tail.records.max": str(TAIL_RECORDS),
}


def _a_later_broker(fault: Injection[Any]) -> NodeSpec:
    return fault.random.choice(fault.cluster.layout.brokers[1:])


def _a_later_controller(fault: Injection[Any]) -> NodeSpec:
    """The active one, unless that is the first."""
    later, active = fault.cluster.layout.controllers[1:], fault.cluster.observer.active_controller()
    return fault.random.choice([node for node in later if node.name == active] or later)


def _in_queue(inject: Callable[[Injection[Any]], None]) -> Callable[[Injection[SoakWorkload]], None]:
    def inject_there(fault: Injection[SoakWorkload]) -> None:
        of_queue: Injection[Any] = copy(fault)
        of_queue.workload = fault.workload.queue
        inject(of_queue)

    return inject_there


def _kill_registry(fault: Injection[SoakWorkload]) -> None:
    registry = fault.workload.registry
    index = fault.random.randrange(1, len(registry.instances))
    fault.begin(registry.instances[index].name)
    registry.restart(index)


SOAK: Final = Campaign(
    summary="all workloads run under a fault each minute, and nothing may leak",
    cluster=replace(CLUSTER, broker_config=_BROKER_CONFIG, controller_config=_CONTROLLER_CONFIG),
    workload=SoakWorkload,
    faults=(
        FaultKind(RESTART_BROKER, hit(_a_later_broker, stopped), _DOWN_S),
        FaultKind("kill-broker", hit(_a_later_broker, killed), _DOWN_S, weight=2),
        FaultKind("pause-broker", hit(a_broker, paused), _PAUSED_S),
        FaultKind("kill-controller", hit(_a_later_controller, killed), _DOWN_S),
        FaultKind("pause-active-controller", hit(the_active_controller, paused), _PAUSED_S),
        FaultKind("kill-registry", _kill_registry),
        FaultKind("kill-worker", _in_queue(kill_worker)),
        replace(KILL_CLIENT, weight=1),
    ),
    schedule=OneAtATime(every_s=60.0),
    checker=SoakChecker,
    minutes=5,
    workers=2,
    pace_ms=1_000,
    prefers_secure=True,
)
