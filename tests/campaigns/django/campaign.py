"""The faults and the checker of the django campaign.

Faults of different kinds overlap. Only one worker is down at a time, because ticks are left out while none runs.
"""

from typing import Final

from campaigns.cluster.cluster import ClusterSettings
from campaigns.django.rules import counts, violations
from campaigns.django.workload import WEBS, WORKERS, DjangoWorkload
from campaigns.faults.injector import CLAIM_SECONDS_MAX, Injection, Skipped
from campaigns.faults.nodes import a_leader, hit, killed
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import Overlapping
from campaigns.runner import Campaign
from campaigns.workload import Checker

_DOWN_SECONDS: Final = (0.5, 4.0)


class DjangoChecker(Checker[DjangoWorkload]):
    """Committed tasks and ticks must succeed, no other task may run, and each repeated run needs a reason."""

    def before_stop(self) -> None:
        history = self.workload.history()
        self.report.counts.update(counts(history))
        self.report.problems += violations(history)


def _kill_web(fault: Injection[DjangoWorkload]) -> None:
    name = fault.random.choice(WEBS)
    with fault.testbed.exclusive(name, CLAIM_SECONDS_MAX):
        fault.begin(name)
        fault.workload.kill(name)
        fault.wait()
        fault.workload.start_web(name)


def _kill_worker(fault: Injection[DjangoWorkload]) -> None:
    name = fault.random.choice(WORKERS)
    with fault.testbed.exclusive("the workers", CLAIM_SECONDS_MAX):
        fault.begin(name)
        fault.workload.kill(name)
        fault.wait()
        fault.workload.start_worker(name)


def _kill_child(fault: Injection[DjangoWorkload]) -> None:
    """Kills a child that is running a task, or any child if all are idle."""
    workload = fault.workload
    with fault.testbed.exclusive("the workers", CLAIM_SECONDS_MAX):
        children = [child for name in WORKERS for child in workload.children(name)]
        if not children:
            raise Skipped("no worker has a child")
        busy_pids = workload.busy_pids()
        busy = [child for child in children if child.pid in busy_pids]
        child = fault.random.choice(busy or children)
        fault.begin(f"process {child.pid}", "busy" if busy else "idle")
        workload.kill_child(child)


def _kill_broker(fault: Injection[DjangoWorkload]) -> None:
    """Kills one broker at a time, because a worker that starts needs a cluster that works."""
    with fault.testbed.exclusive("the brokers"):
        hit(a_leader, killed)(fault)
        fault.cluster.await_healthy()


DJANGO: Final = Campaign(
    summary="a Django site runs tasks while its web processes, workers and brokers are killed",
    cluster=ClusterSettings(),
    workload=DjangoWorkload,
    faults=(
        FaultKind("kill-web", _kill_web, _DOWN_SECONDS),
        FaultKind("kill-worker", _kill_worker, _DOWN_SECONDS),
        FaultKind("kill-child", _kill_child),
        FaultKind("kill-broker", _kill_broker, _DOWN_SECONDS),
    ),
    schedule=Overlapping(),
    checker=DjangoChecker,
    minutes=2,
)
