"""Clusters on a real ext4 file system that loses power while their clients are being acknowledged."""

import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from harness.loop_disk import LoopDisk, loop_disk_obstacle
from harness.own_network import ENDS_WITH_PARENT, is_in_own_network, ran_in_own_network
from harness.waiting import PROMPT_S, WAIT_MS, WAIT_S, wait_for
from integration.power import clients
from klamm.client import Admin, Consumer, NewTopic, Producer, ShareConsumer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.schemas.registry_client import RegistryClient, RegistrySettings

STEPS_MIN = 30
"""The power fails when every client has had this many acknowledgements."""


def ran_with_own_mounts(request: pytest.FixtureRequest) -> bool:
    if not is_in_own_network() and (reason := loop_disk_obstacle()):
        pytest.skip(reason)
    return ran_in_own_network(request)


@contextmanager
def cluster_on(disk: LoopDisk, nodes: int, **options: object) -> Iterator[LocalCluster]:
    """Syncs the settings of the nodes, as if they were installed long ago. Their data is left to them."""
    with LocalCluster(nodes, nodes, combined=True, data_folder=disk.folder / "cluster", **options) as cluster:
        data_folders = {node.data_folder for node in cluster.layout.nodes}
        for path in cluster.data_folder.rglob("*"):
            if path.is_file() and data_folders.isdisjoint(path.parents):
                with path.open("rb") as file:
                    os.fsync(file.fileno())
        yield cluster


def fail_power(cluster: LocalCluster, disk: LoopDisk) -> None:
    """The nodes stand still first, so that none of them can react to the failure of the disk or of another node."""
    nodes = [*(node.name for node in cluster.layout.brokers), *(node.name for node in cluster.layout.registries)]
    for node in nodes:
        cluster.pause(node)
    disk.fail_power()
    for node in nodes:
        cluster.kill(node)


def values_of(cluster: LocalCluster, topic: str, partition: int = 0) -> list[int]:
    """Returns the committed records of a partition."""
    place = TopicPartition(topic, partition)
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, isolation_level="read_committed") as consumer:
        consumer.assign([place])
        consumer.seek_to_beginning(place)
        end = consumer.end_offsets([place], WAIT_MS)[place]
        values = []
        while consumer.position(place) < end:
            values += [int(record.value) for record in consumer.poll(100).get(place, ())]
        return values


def committed_by(cluster: LocalCluster, group: str) -> int:
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, group_id=group) as consumer:
        return consumer.committed(clients.INPUT, timeout_ms=WAIT_MS) or 0


def jobs_left(cluster: LocalCluster) -> list[int]:
    """Returns the jobs that the queue delivers before a new one."""
    servers = cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers) as producer:
        producer.send("jobs", b"-1").get(WAIT_S)
    left = []
    with ShareConsumer("jobs", group_id="workers", bootstrap_servers=servers) as queue:
        while (job := queue.poll(WAIT_MS)).value != b"-1":
            left.append(int(job.value))
            job.accept()
    return left


def work_until_power_fails(cluster: LocalCluster, disk: LoopDisk, output: Path) -> Counter[str]:
    """Starts the cluster again afterwards. Returns the number of acknowledgements that each client has had."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, 1, -1) for name in ("acks-all", "results", "jobs", "reminders")])
        # Only the leader's disk has these records for certain, and another replica might lead after the failure.
        admin.create_topics([NewTopic("acks-1", 1, 1)])
        admin.ensure_queue("workers", topics=["jobs"])
        admin.ensure_delays("reminders")
    arguments = (cluster.bootstrap_servers, cluster.registry_url)

    def acknowledged() -> Counter[str]:
        return Counter(line.split()[0] for line in output.read_text().splitlines())

    def all_are_busy() -> bool:
        assert program.poll() is None, "a client has failed"
        counts = acknowledged()
        return all(counts[name] >= STEPS_MIN for name in clients.clients(*arguments))

    with output.open("wb") as file:
        program = subprocess.Popen([*ENDS_WITH_PARENT, sys.executable, "-P", clients.__file__, *arguments], stdout=file)
    try:
        wait_for(all_are_busy)
        wait_for(lambda: values_of(cluster, "reminders"))
        assert all_are_busy()
        fail_power(cluster, disk)
    finally:
        program.kill()
        program.wait()
    disk.reboot()
    cluster.start()
    return acknowledged()


def assert_counts_up(values: list[int], acknowledged: int) -> None:
    """The step that was under way may have happened too."""
    assert values == list(range(len(values)))
    assert len(values) in (acknowledged, acknowledged + 1)


@pytest.mark.parametrize("nodes", [1, 3])
def test_nothing_that_was_acknowledged_is_lost(request: pytest.FixtureRequest, tmp_path: Path, nodes: int) -> None:
    if ran_with_own_mounts(request):
        return
    with LoopDisk(tmp_path) as disk, cluster_on(disk, nodes, registry=True) as cluster:
        acknowledged = work_until_power_fails(cluster, disk, tmp_path / "acknowledged")

        assert_counts_up(values_of(cluster, "acks-all"), acknowledged["acks-all"])
        assert_counts_up(values_of(cluster, "acks-1"), acknowledged["acks-1"])
        assert committed_by(cluster, "readers") - acknowledged["commit"] in (0, 1)

        with Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="service") as successor:
            successor.init_transactions()  # ends the transaction that was open
        results = values_of(cluster, "results")
        assert_counts_up(results, acknowledged["transaction"])
        assert committed_by(cluster, "service") == len(results)

        assert_counts_up(values_of(cluster, "jobs"), acknowledged["job"])
        assert jobs_left(cluster) in ([], [acknowledged["job"]])

        registry = RegistryClient(RegistrySettings(url=cluster.registry_url))
        for number in range(acknowledged["schema"]):
            assert registry.get(f"/subjects/item-{number}/versions/1")["schema"] == clients.schema_of(number)

        wait_for(lambda: set(values_of(cluster, "reminders")) >= set(range(acknowledged["delay"])))


def test_the_same_power_failure_loses_records_if_the_brokers_do_not_sync(
    request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    if ran_with_own_mounts(request):
        return
    no_syncs = {"log.flush.interval.messages": 9223372036854775807}
    with LoopDisk(tmp_path) as disk, cluster_on(disk, 1, registry=True, broker_config=no_syncs) as cluster:
        acknowledged = work_until_power_fails(cluster, disk, tmp_path / "acknowledged")

        assert len(values_of(cluster, "acks-all")) < acknowledged["acks-all"]
        assert len(values_of(cluster, "acks-1")) < acknowledged["acks-1"]


def test_partitions_get_leaders_although_one_machine_stays_dead(request: pytest.FixtureRequest, tmp_path: Path) -> None:
    """Replicas that may have lost records would wait five minutes for the third."""
    if ran_with_own_mounts(request):
        return
    assignments = {0: [1, 2, 3], 1: [2, 3, 1], 2: [3, 1, 2]}
    with LoopDisk(tmp_path) as disk, cluster_on(disk, 3) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", replica_assignments=assignments)])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for number in range(10):
                for partition in assignments:
                    producer.send("orders", b"%d" % number, partition=partition).get(WAIT_S)

        fail_power(cluster, disk)
        disk.reboot()
        with ThreadPoolExecutor() as threads:  # neither gets ready without the other's controller
            list(threads.map(cluster.start_node, (1, 2)))

        wait_for(lambda: all(cluster.leader_of("orders", each) in (1, 2) for each in assignments), timeout_s=PROMPT_S)
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for partition in assignments:
                producer.send("orders", b"10", partition=partition).get(WAIT_S)
                assert values_of(cluster, "orders", partition) == list(range(11))
