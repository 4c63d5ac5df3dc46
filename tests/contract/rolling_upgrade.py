"""A cluster of an earlier build becomes one of this build, node by node, and goes back, while every client works.

At the end it becomes one of this build permanently, and metadata.version is raised. Once, brokers and controllers share
their processes, and once they do not.

    BEFORE=<commit> .venv/bin/pytest tests/contract/rolling_upgrade.py

No acked record is lost, doubled or reordered, committed offsets stay, and no client gives up a record. A transaction is
open during each exchange, and ends as its producer wants. If the earlier build has no share groups, they are refused
clearly until the level is raised; then they work. pytest does not find this file by itself, because it installs the
earlier build first.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import closing, nullcontext
from pathlib import Path

import pytest
from benchmarks.builds import PURE, python_of
from contract.client_load import SECONDS_MAX, Load
from contract.kafka_clients import NEVER_FENCED_ALIVE
from contract.open_transactions import OpenTransactions
from contract.share_consumers import accept, send, worker
from klamm.client import Admin, NewTopic, ShareConsumer
from klamm.cluster.features import METADATA_LEVEL_MAX, has_share_groups
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.layout import NodeSpec
from klamm.deploy.machine.node_process import node_command
from klamm.proto.errors import UnsupportedVersionError

ROOT = Path(__file__).parents[2]
BEFORE = os.environ["BEFORE"]
COMBINED = (1, 2, 3) * 3
"""The nodes to exchange: there, back, and there again."""
SEPARATE = (
    *(f"controller-{number}" for number in (1, 2, 3)),
    *(f"broker-{number}" for number in (1, 2, 3)),
    *("controller-3", "broker-3") * 2,
)
"""Controllers first, as the documentation says. One of each kind goes back and comes again."""
NEW_KEYS = ("http.listener", "config.strict.enable")
"""Settings that a LocalCluster gives to its nodes, and that earlier builds may not know."""

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1200)]


class Versions:
    """Which Python runs each node: that of the earlier build, or this one."""

    def __init__(self, before: Path) -> None:
        self.before = before
        settings = before.parents[2] / "source" / "docs" / "reference" / "configuration.md"
        self._unknown_keys = tuple(key for key in NEW_KEYS if key not in settings.read_text(encoding="utf-8"))
        self.have_transactions = (before.parents[2] / "source" / "broker" / "transactions").is_dir()
        self.old: set[int | str] = {*COMBINED, *SEPARATE}

    def __call__(self, spec: NodeSpec, *, new_quorum: bool) -> Sequence[str]:
        """The command line of the node, as LocalCluster asks for it."""
        command = node_command(spec, new_quorum=new_quorum)
        if (spec.node_id if spec.is_combined else spec.name) not in self.old:
            return command
        lines = spec.config_path.read_text(encoding="utf-8").splitlines(keepends=True)
        config = spec.config_path.with_name("old.properties")
        known = [line for line in lines if not line.startswith(self._unknown_keys)]
        config.write_text("".join(known), encoding="utf-8")
        replaced = {sys.executable: str(self.before), str(spec.config_path): str(config)}
        return [replaced.get(part, part) for part in command]


@pytest.fixture(scope="module")
def before() -> Path:
    return python_of(BEFORE, PURE, ROOT)


def exchange(cluster: LocalCluster, node: int | str) -> None:
    """Restarts a node as the documentation says: the next one follows when all is well again."""
    cluster.stop_node(node, timeout_s=SECONDS_MAX)
    cluster.start_node(node)
    cluster.wait_until(lambda: cluster.describe().healthy, timeout_s=SECONDS_MAX, what="a healthy cluster")


def join_queue(cluster: LocalCluster) -> ShareConsumer:
    return ShareConsumer("jobs", group_id="jobs", bootstrap_servers=cluster.bootstrap_servers)


def raise_the_level(cluster: LocalCluster) -> None:
    """Until then, a client that wants a share group is told what to do."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("jobs", 1, 3)])
        if not has_share_groups(admin.describe_cluster().metadata_version):
            with pytest.raises(UnsupportedVersionError, match="klamm features upgrade"):
                join_queue(cluster)
            with pytest.raises(UnsupportedVersionError, match="klamm features upgrade"):
                admin.list_share_group_offsets("jobs")
        admin.update_features(METADATA_LEVEL_MAX)
        assert admin.describe_cluster().metadata_version == METADATA_LEVEL_MAX


def check_share_groups(cluster: LocalCluster) -> None:
    """The SDK takes one job, and confluent-kafka the next two. No broker was restarted since the level was raised."""
    servers = cluster.kafka_bootstrap_servers
    with join_queue(cluster) as queue:
        send(servers, "jobs", [0])
        job = queue.poll(int(SECONDS_MAX * 1000))
        assert job is not None and job.value == b"0"
        job.accept().get()
    send(servers, "jobs", [1, 2])
    with closing(worker(servers, "jobs")) as consumer:
        assert accept(consumer, 2) == [1, 2]


@pytest.mark.parametrize("nodes", [COMBINED, SEPARATE], ids=["combined", "separate"])
def test_nodes_are_exchanged_one_by_one_and_back(before: Path, nodes: Sequence[int | str]) -> None:
    versions = Versions(before)
    is_combined = nodes is COMBINED
    with (
        LocalCluster(
            combined=is_combined, over_tcp=True, controller_config=NEVER_FENCED_ALIVE, command=versions
        ) as cluster,
        Load(cluster) as load,
    ):
        load.wait_for_progress()
        transactions = OpenTransactions(cluster) if versions.have_transactions else None
        for node in nodes:
            versions.old ^= {node}
            with nullcontext() if transactions is None else transactions.one():
                exchange(cluster, node)
            print(f"node {node} is {'old' if node in versions.old else 'new'}", flush=True)
            load.wait_for_progress()
        raise_the_level(cluster)
        load.wait_for_progress()
        check_share_groups(cluster)
        # The builds before transactions have none. They are there once every broker could register what it serves.
        transactions = transactions or OpenTransactions(cluster)
        with transactions.one():
            load.wait_for_progress()
        transactions.check()
        load.stop_and_check()
        for producer in load.producers:
            assert not producer.doubtful, f"the producer of {producer.topic} gave up {len(producer.doubtful)} records"
