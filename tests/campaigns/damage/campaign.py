"""The fault and the checker of the damage campaign.

Each round damages the files of one or two brokers, so the third has an intact copy of everything. The next round
begins with the logs that this one has repaired.
"""

import asyncio
import re
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from klamm.deploy.machine.errors import NodeStartError
from klamm.deploy.machine.layout import NodeSpec
from klamm.deploy.machine.polling import poll
from klamm.operations.verify.cluster import verify

from campaigns.cluster.cluster import BROKERS, Cluster, ClusterSettings
from campaigns.damage.disk_faults import copy_folder, damage, damage_last_summary
from campaigns.damage.workload import COMPACTED, PARTITIONS, WAIT_SECONDS_MAX, DamageWorkload
from campaigns.faults.injector import Injection
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import OneAtATime
from campaigns.runner import Campaign
from campaigns.workload import Checker, say

_RACKS: Final = ("rack-1", "rack-2", "rack-3")
_SETTINGS: Final = {
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",  # to read each replica
    "log.cleaner.backoff.ms": "500",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
}


def _damage_files(fault: Injection[DamageWorkload]) -> None:
    """Damages the files of brokers while they run or while they are down."""
    cluster, random = fault.cluster, fault.random
    victims = random.sample(cluster.layout.brokers, random.choice((1, 2, 2)))
    old_copies = {broker: fault.workload.options.folder / f"old-copy-{broker.node_id}" for broker in victims}
    for broker, old_copy in old_copies.items():
        copy_folder(broker.data_folder, old_copy)
    fault.workload.write()
    _await_no_problem(lambda: _unequal_logs(cluster))  # the broker that is spared must have every record
    down = _bring_down(fault, victims)
    for broker, old_copy in old_copies.items():
        if random.random() < 0.5 and (description := damage_last_summary(broker.data_folder, old_copy, random)):
            fault.begin(broker.name, description)
        for _ in range(random.randint(1, 3)):
            if broker.data_folder.exists():
                fault.begin(broker.name, damage(broker.data_folder, old_copy, random, is_running=broker not in down))
    if not down and random.random() < 0.3:
        down = _bring_down(fault, victims)
    for broker in random.sample(down, len(down)):
        _start(fault, broker)
        time.sleep(random.choice((0, 0, 0, 1, 4)))  # part of the fault: the other brokers return late


def _bring_down(fault: Injection[DamageWorkload], victims: Sequence[NodeSpec]) -> Sequence[NodeSpec]:
    """Kills or stops no broker, the victims, or all brokers. Returns those that are down."""
    cluster, random = fault.cluster, fault.random
    down = random.choice(((), victims, cluster.layout.brokers, cluster.layout.brokers))
    kills = random.random() < 0.5
    for broker in random.sample(down, len(down)):
        fault.say(f"{broker.name} is {'killed' if kills else 'stopped'}")
        (cluster.kill if kills else cluster.stop_node)(broker)
    return down


def _start(fault: Injection[DamageWorkload], broker: NodeSpec) -> None:
    """A broker refuses a folder whose owner it cannot tell. It then gets an empty folder, as its message asks."""
    fault.say(f"{broker.name} is started")
    try:
        fault.cluster.spawn([broker])
    except NodeStartError as error:
        if "meta.properties" not in str(error) or "Traceback" in str(error):
            raise
        fault.say(f"{broker.name} refuses its meta.properties, and gets an empty folder")
        fault.cluster.remove_data(broker)
        fault.cluster.spawn([broker])


class DamageChecker(Checker[DamageWorkload]):
    """After each round, the cluster must repair itself, and each replica must serve exactly what was acknowledged."""

    def after_round(self) -> None:
        workload = self.workload
        for step in workload.random.sample([workload.write, workload.check], 2):
            step()
        _await_no_problem(self._what_verify_finds)
        _await_no_problem(lambda: "; ".join(self.cluster.status_problems()))
        _await_no_problem(lambda: _unequal_logs(self.cluster))
        for rack in _RACKS:
            workload.check(rack)

    def _what_verify_finds(self) -> str:
        verification = asyncio.run(verify(bootstrap_servers=self.cluster.layout.bootstrap_servers))
        if verification.ok:
            return ""
        self._restart_if_asked()
        return f"klamm verify finds {verification.to_json()}"

    def _restart_if_asked(self) -> None:
        """A log fails if its files vanish in the middle of a change. The status then asks for a restart."""
        for problem in self.cluster.status_problems():
            if found := re.search(r"on broker-(\d+): The log has failed", problem):
                broker = self.cluster.layout.node(found[1])
                say(f"{broker.name} is restarted, because the status says: {problem}")
                self.cluster.stop_node(broker)
                self.cluster.spawn([broker])
                self.cluster.await_unfenced(broker)
                return


def _await_no_problem(problem: Callable[[], str]) -> None:
    if not poll(lambda: not problem(), deadline=time.monotonic() + WAIT_SECONDS_MAX) and (text := problem()):
        raise AssertionError(f"after {WAIT_SECONDS_MAX} s: {text}")


def _unequal_logs(cluster: Cluster) -> str:
    """Compares the files themselves. All replicas of a topic without compaction must have the same bytes."""
    partitions = cluster.partitions()
    for topic, number in PARTITIONS:
        if (topic, number) not in partitions or len(partitions[topic, number].isr) < BROKERS:
            return f"not all replicas of {topic}-{number} are in sync"
        folders = [broker.data_folder / f"{topic}-{number}" for broker in cluster.layout.brokers]
        if topic != COMPACTED and len(set(map(_read_segments, folders))) > 1:
            return f"the segments of {topic}-{number} differ between the brokers"
    return ""


def _read_segments(folder: Path) -> bytes | None:
    try:
        return b"".join(path.read_bytes() for path in sorted(folder.glob("*.log")))
    except FileNotFoundError:  # a segment is being replaced
        return None


DAMAGE: Final = Campaign(
    summary="files of brokers are damaged, deleted or replaced by old copies",
    cluster=ClusterSettings(controllers=1, broker_config=_SETTINGS, racks=_RACKS),
    workload=DamageWorkload,
    faults=(FaultKind("damage-files", _damage_files),),
    schedule=OneAtATime(),
    checker=DamageChecker,
    rounds=20,
    rounds_per_cluster=5,  # each round reads everything that the cluster has
    allows_logged_errors=True,  # a broker logs why a log has failed, or why it refuses its folder
)
