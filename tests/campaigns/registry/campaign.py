"""The faults and the final check of the registry campaign."""

import signal
from random import Random
from typing import Final

from harness.registry_model import Register
from klamm.client import Consumer, TopicPartition

from campaigns.cluster.cluster import ClusterSettings
from campaigns.faults.injector import Injection
from campaigns.faults.nodes import a_broker, a_leader, hit, killed
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import OneAtATime
from campaigns.registry.workload import (
    INSTANCES,
    SUBJECTS,
    TOMBSTONE_RETENTION_S,
    TOPIC,
    WAIT_SECONDS_MAX,
    RegistryWorkload,
    request_for,
)
from campaigns.runner import Campaign
from campaigns.workload import Checker

_PAUSE_S: Final = 2.0 * TOMBSTONE_RETENTION_S  # so long that the instance misses deletes and their tombstones, too


class RegistryChecker(Checker[RegistryWorkload]):
    """After compaction, every instance must have the final state, even a new one, and must reuse no schema id."""

    def after_round(self) -> None:
        super().after_round()
        self.workload.await_writes()
        if not self.report.counts["compacted"]:  # once the writers have stopped, there may be nothing to remove
            self.cluster.wait_until(self._count_compacted, timeout_s=WAIT_SECONDS_MAX, what="compaction")

    def before_stop(self) -> None:
        workload, random = self.workload, Random(self.workload.options.seed)
        self.cluster.wait_until(self._count_compacted, timeout_s=WAIT_SECONDS_MAX, what="compaction")
        workload.restart(0)
        for instance in workload.instances:
            workload.urls = [instance.url]
            seen = [workload.read(random, subject) for subject in SUBJECTS]
            assert seen == workload.models, f"{instance.name} has {seen}, but the writers left {workload.models}"
        workload.urls = [workload.instances[0].url]
        for subject in SUBJECTS:
            step = Register(f"the last of {subject}")
            workload.check_id(subject, workload.repeat(random, *request_for(subject, step))["id"], step.text)
        self.report.counts["ids"] = len(workload.texts)
        for instance in workload.instances:
            log = instance.errors.read_text()
            assert "Traceback" not in log, f"there is a traceback in {instance.errors}"
            self.report.counts["reloads"] += log.count("registry_reloads")

    def _count_compacted(self) -> int:
        partition = TopicPartition(TOPIC, 0)
        with Consumer(
            **self.cluster.connection("klamm"), auto_offset_reset="earliest", isolation_level="read_uncommitted"
        ) as consumer:
            consumer.assign([partition])
            end, left = consumer.end_offsets([partition])[partition], 0
            while consumer.position(partition) < end:
                left += sum(each.offset < end for each in consumer.poll(500).get(partition, ()))
        self.report.counts["records"], self.report.counts["compacted"] = end, end - left
        return end - left


def _await_writes(fault: Injection[RegistryWorkload]) -> None:
    fault.workload.await_writes()


def _kill_instance(fault: Injection[RegistryWorkload]) -> None:
    index = fault.random.randrange(INSTANCES)
    fault.begin(fault.workload.instances[index].name)
    fault.workload.restart(index)


def _pause_instance(fault: Injection[RegistryWorkload]) -> None:
    index, urls = fault.random.randrange(INSTANCES), fault.workload.urls
    instance = fault.workload.instances[index]
    fault.begin(instance.name)
    urls[index] = urls[index - 1]  # the writers continue with the other instances
    instance.popen.send_signal(signal.SIGSTOP)
    fault.wait()
    instance.popen.send_signal(signal.SIGCONT)
    urls[index] = instance.url


REGISTRY: Final = Campaign(
    summary="schema registries write while they and their brokers fail",
    cluster=ClusterSettings(controllers=1, broker_config={"log.cleaner.backoff.ms": "200"}),
    workload=RegistryWorkload,
    faults=(
        FaultKind("kill-leader", hit(a_leader, killed, during=_await_writes)),
        FaultKind("kill-broker", hit(a_broker, killed, during=_await_writes)),
        FaultKind("kill-instance", _kill_instance, weight=2),
        FaultKind("pause-instance", _pause_instance, (_PAUSE_S, _PAUSE_S)),
    ),
    schedule=OneAtATime(),
    checker=RegistryChecker,
)
