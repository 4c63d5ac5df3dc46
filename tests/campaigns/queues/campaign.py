"""The faults and the checker of the queues campaign."""

import signal
from typing import Final

from klamm.client import Consumer, TopicPartition
from klamm.client.reading import read_records
from klamm.deploy.machine.layout import NodeSpec

from campaigns.cluster.cluster import ClusterSettings
from campaigns.faults.injector import Injection
from campaigns.faults.nodes import a_leader, disconnected, hit, killed, paused, stopped, the_active_controller
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import OneAtATime
from campaigns.queues.journal import LATER, events_of, violations
from campaigns.queues.worker import LOCK_MS
from campaigns.queues.workload import DEAD_LETTERS, GROUP, QueueWorkload
from campaigns.runner import Campaign
from campaigns.workload import Checker

_SECONDS: Final = (0.5, 2.5 * LOCK_MS / 1000)  # some faults last longer than a lock
_BROKER_CONFIG: Final = {
    "group.share.min.record.lock.duration.ms": str(LOCK_MS),
    # A killed worker keeps its partition until its session ends, and each new coordinator starts that time again.
    "group.share.min.session.timeout.ms": "6000",
    "group.share.session.timeout.ms": "6000",
    "group.share.min.heartbeat.interval.ms": "1000",
    "group.share.heartbeat.interval.ms": "1000",
}


class QueueChecker(Checker[QueueWorkload]):
    """Every job must be done in time or be a dead letter, and no record may return after an acknowledged accept."""

    def before_stop(self) -> None:
        workload, dead_letters = self.workload, set[str]()
        with Consumer(
            **self.cluster.connection("klamm"), auto_offset_reset="earliest", isolation_level="read_uncommitted"
        ) as consumer:
            consumer.assign([TopicPartition(DEAD_LETTERS, 0)])
            ends = consumer.end_offsets(consumer.assignment())
            read_records(consumer, ends, lambda record: dead_letters.add(record.value.decode()))
        events = [event for path in workload.journals for event in events_of(path.stem, path.read_text())]
        counts = self.report.counts
        counts.update({"jobs": len(workload.jobs), "dead letters": len(dead_letters)})
        counts.update(f"{each.what} {each.worker.partition('-')[0]}" for each in events if each.what != "done")
        counts["delayed jobs"] = sum(job.startswith(LATER) for job in workload.jobs)
        accepted = {(each.job, each.place) for each in events if each.what == "accepted"}
        counts["jobs doubled in the ladder"] = len(accepted) - len({job for job, _ in accepted})
        self.report.problems += violations(workload.jobs, dead_letters, events, workload.clock_steps)


def _the_coordinator(fault: Injection[QueueWorkload]) -> NodeSpec:
    address = fault.workload.admin.describe_share_groups([GROUP])[GROUP].coordinator
    return next(node for node in fault.cluster.layout.brokers if node.address == address)


def _choose_worker(fault: Injection[QueueWorkload]) -> str:
    library = fault.random.choice(sorted(fault.workload.workers))
    worker = fault.workload.workers[library]
    assert worker.running_pid(), f"{worker.name} has failed; see {worker.errors}"
    fault.begin(worker.name)
    return library


def kill_worker(fault: Injection[QueueWorkload]) -> None:
    library = _choose_worker(fault)
    fault.workload.workers[library].kill()
    fault.workload.start_worker(library)


def _pause_worker(fault: Injection[QueueWorkload]) -> None:
    process = fault.workload.workers[_choose_worker(fault)].popen
    process.send_signal(signal.SIGSTOP)
    fault.wait()
    process.send_signal(signal.SIGCONT)


QUEUES: Final = Campaign(
    summary="workers share a queue while they and the nodes fail",
    cluster=ClusterSettings(broker_config=_BROKER_CONFIG),
    workload=QueueWorkload,
    faults=(
        FaultKind("kill-coordinator", hit(_the_coordinator, killed), _SECONDS),
        FaultKind("kill-leader", hit(a_leader, killed), _SECONDS),
        FaultKind("pause-leader", hit(a_leader, paused), _SECONDS),
        FaultKind("disconnect-leader", hit(a_leader, disconnected), _SECONDS),
        FaultKind("restart-leader", hit(a_leader, stopped), _SECONDS),
        FaultKind("kill-active-controller", hit(the_active_controller, killed), _SECONDS),
        FaultKind("kill-worker", kill_worker),
        FaultKind("pause-worker", _pause_worker, _SECONDS),
    ),
    schedule=OneAtATime(),
    checker=QueueChecker,
)
