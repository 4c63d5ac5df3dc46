"""The faults of the chaos campaign. Those of links, disks and clocks need the test network and libfaketime."""

from dataclasses import replace
from typing import Final

from campaigns.chaos.security_changes import SECURITY_CHANGES
from campaigns.clients.checker import HistoryChecker
from campaigns.clients.workload import CLUSTER, KILL_CLIENT, ClientWorkload
from campaigns.faults.hosts import HOST_FAULTS
from campaigns.faults.membership import join_and_leave
from campaigns.faults.nodes import (
    a_broker,
    a_controller,
    a_leader,
    hit,
    kill_all,
    killed,
    paused,
    rolling_restart,
    the_active_controller,
)
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import Overlapping
from campaigns.runner import Campaign

_DOWN_S: Final = (0.2, 8.0)
_PAUSED_S: Final = (0.5, 12.0)

CHAOS: Final = Campaign(
    summary="kills, pauses, broken links, full disks and wrong clocks overlap",
    # A node gives up at its start if it finds no controllers for a minute, or if its disk is full.
    cluster=replace(CLUSTER, own_hosts=True, spare_brokers=2, start_attempts=20),
    workload=ClientWorkload,
    faults=(
        FaultKind("kill-broker", hit(a_broker, killed), _DOWN_S),
        FaultKind("kill-leader", hit(a_leader, killed), _DOWN_S, weight=2),
        FaultKind("kill-controller", hit(a_controller, killed), _DOWN_S),
        FaultKind("kill-active-controller", hit(the_active_controller, killed), _DOWN_S),
        FaultKind("kill-all", kill_all, (0.0, 3.0)),
        FaultKind("rolling-restart", rolling_restart, (0.0, 1.0)),
        FaultKind("pause-broker", hit(a_broker, paused), _PAUSED_S),
        FaultKind("pause-leader", hit(a_leader, paused), _PAUSED_S),
        FaultKind("pause-controller", hit(a_controller, paused), _PAUSED_S),
        FaultKind("add-and-remove-broker", join_and_leave, (2.0, 10.0)),
        KILL_CLIENT,
        *HOST_FAULTS,
        *SECURITY_CHANGES,
    ),
    schedule=Overlapping(),
    checker=HistoryChecker,
    minutes=2,
)
