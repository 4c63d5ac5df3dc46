"""A cluster of an earlier build becomes one of this build, node by node, and goes back, while every client works.

At the end it becomes one of this build permanently, the upgrade is finalized, and every node restarts once more.
Once, brokers and controllers share their processes, and once they do not.

    .ci/run upgrade

The earlier build is the previous release (earlier_build.py). The variable BEFORE names another commit.

No acked record is lost, duplicated or reordered, committed offsets stay, and no client drops a record. A transaction is
open during each exchange, and ends as its producer wants, and the retry of a job is on its way. The `klamm` commands
of both builds, with their SDKs, read and back up the mixed cluster and the upgraded one.

pytest does not find this file by itself, because it installs the earlier build first.
"""

import os
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pytest
from benchmarks.builds import PURE, python_of
from contract.client_load import Load
from contract.earlier_build import earlier_build
from contract.kafka_clients import NEVER_FENCED_ALIVE
from contract.open_transactions import OpenTransactions
from contract.share_consumers import accept, send, worker
from contract.waiting_retries import TOPIC, WaitingRetries
from harness.klamm_command import run_klamm
from harness.waiting import COMMAND_TIMEOUT_S, WAIT_MS, WAIT_S
from klamm.client import Admin, NewTopic, ShareConsumer
from klamm.cluster.features import METADATA_VERSION
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.layout import NodeSpec
from klamm.deploy.machine.node_process import node_command

ROOT = Path(__file__).parents[2]
EXPECTED_NOTICES = {"upgrade_not_finalized"}
COMBINED = (1, 2, 3) * 3
"""The nodes to exchange: there, back, and there again."""
SEPARATE = (
    *(f"controller-{number}" for number in (1, 2, 3)),
    *(f"broker-{number}" for number in (1, 2, 3)),
    *("controller-3", "broker-3") * 2,
)
"""Controllers first, as the documentation says. One of each kind goes back and comes again."""

pytestmark = pytest.mark.timeout(1200)


class Versions:
    """Which Python runs each node: that of the earlier build, or this one."""

    def __init__(self, before: Path) -> None:
        self.before = before
        self.old: set[int | str] = {*COMBINED, *SEPARATE}

    def __call__(self, spec: NodeSpec, *, new_quorum: bool) -> Sequence[str]:
        """The command line of the node, as LocalCluster asks for it."""
        command = node_command(spec, new_quorum=new_quorum)
        if (spec.node_id if spec.is_combined else spec.name) not in self.old:
            return command
        return [str(self.before), *command[1:]]


@pytest.fixture(scope="module")
def before() -> Path:
    commit = os.environ.get("BEFORE") or earlier_build(ROOT)
    print(f"The earlier build is {commit}", flush=True)
    return python_of(commit, PURE, ROOT)


def exchange(cluster: LocalCluster, node: int | str) -> None:
    """Restarts a node as the documentation says: the next one follows when all is well again."""
    cluster.stop_node(node, timeout_s=WAIT_S)
    cluster.start_node(node)
    cluster.wait_until(lambda: cluster.describe().healthy, timeout_s=WAIT_S, what="a healthy cluster")


def check_notices(cluster: LocalCluster) -> None:
    """An operator would act on any other notice, although nothing is wrong."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        notices = admin.describe_cluster().problems.notices
    assert [notice for notice in notices if notice.kind not in EXPECTED_NOTICES] == []


def check_both_commands(cluster: LocalCluster, before: Path, jobs: list[bytes], folder: Path) -> None:
    """Neither build takes a retry for an event, and this one continues the backup of the earlier one."""

    def klamm(python: Path, *arguments: str | Path) -> bytes:
        command = [python, "-P", "-m", "klamm.cli", *arguments, "--bootstrap-servers", cluster.bootstrap_servers]
        return subprocess.check_output(command, timeout=COMMAND_TIMEOUT_S)

    for python in (before, Path(sys.executable)):
        assert klamm(python, "consume", TOPIC, "--offset", "start:end").splitlines() == jobs
        klamm(python, "backup", folder, "--topic", TOPIC)


def join_queue(cluster: LocalCluster) -> ShareConsumer:
    return ShareConsumer("jobs", group_id="jobs", bootstrap_servers=cluster.bootstrap_servers)


def finalize(cluster: LocalCluster) -> None:
    """Finalizes between two new topics, so that the controllers store one at each level, if there is a new one."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("jobs", 1, 3)])
        admin.update_features(METADATA_VERSION)
        assert admin.describe_cluster().metadata_version == METADATA_VERSION
        admin.create_topics([NewTopic("finalized", 1, 3)])


def check_the_finalized_cluster(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        assert admin.describe_cluster().metadata_version == METADATA_VERSION
        assert {"jobs", "finalized"} <= set(admin.list_topics())
    cluster.wait_until(lambda: cluster.describe().healthy, timeout_s=WAIT_S, what="a healthy cluster")
    verified = run_klamm("verify", "--bootstrap-servers", cluster.bootstrap_servers)
    assert verified.returncode == 0, verified.stdout + verified.stderr


def check_share_groups(cluster: LocalCluster) -> None:
    """The SDK takes one job, and confluent-kafka the next two. No broker was restarted since the level was raised."""
    servers = cluster.kafka_bootstrap_servers
    with join_queue(cluster) as queue:
        send(servers, "jobs", [0])
        job = queue.poll(WAIT_MS)
        assert job is not None and job.value == b"0"
        job.accept().get()
    send(servers, "jobs", [1, 2])
    with closing(worker(servers, "jobs")) as consumer:
        assert accept(consumer, 2) == [1, 2]


@pytest.mark.parametrize("nodes", [COMBINED, SEPARATE], ids=["combined", "separate"])
def test_nodes_are_exchanged_one_by_one_and_back(before: Path, nodes: Sequence[int | str], tmp_path: Path) -> None:
    versions = Versions(before)
    is_combined = nodes is COMBINED
    with (
        LocalCluster(
            combined=is_combined, over_tcp=True, controller_config=NEVER_FENCED_ALIVE, command=versions
        ) as cluster,
        Load(cluster) as load,
    ):
        load.wait_for_progress()
        transactions = OpenTransactions(cluster)
        retries = WaitingRetries(cluster)
        for count, node in enumerate(nodes, 1):
            versions.old ^= {node}
            with transactions.one(), retries.one():
                exchange(cluster, node)
            print(f"node {node} is {'old' if node in versions.old else 'new'}", flush=True)
            load.wait_for_progress()
            check_notices(cluster)
            if count in (len(nodes) - 1, len(nodes)):  # one node is old, and then none
                check_both_commands(cluster, before, retries.jobs, tmp_path / f"backup-{count}")
        finalize(cluster)
        load.wait_for_progress()
        check_share_groups(cluster)
        for node in dict.fromkeys(nodes):  # each one opens what it has stored at both levels
            with transactions.one(), retries.one():
                exchange(cluster, node)
            load.wait_for_progress()
        transactions.check()
        load.stop_and_check()
        check_the_finalized_cluster(cluster)
        for producer in load.producers:
            assert not producer.doubtful, f"the producer of {producer.topic} gave up {len(producer.doubtful)} records"
