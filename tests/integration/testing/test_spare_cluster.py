"""The cluster that starts ahead: who gets it, and that nothing of it is left."""

import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer
from harness.librdkafka import FREQUENT_METADATA
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, NewTopic
from klamm.deploy import local, spare_cluster
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.launcher import LAUNCHER
from klamm.deploy.machine.reaper import processes_with_token
from klamm.deploy.owned_cluster import OwnedCluster
from klamm.deploy.spare_cluster import VARIABLE, SpareCluster

OWNER = """
import os, sys
from klamm.deploy.local import LocalCluster
from klamm.deploy.spare_cluster import SPARE
with LocalCluster(0, 1):
    spare = SPARE.cluster
if not (fork := os.fork()):
    sys.exit(SPARE.cluster is not None)
assert os.waitpid(fork, 0)[1] == 0
with LocalCluster(0, 1) as cluster:
    assert cluster.layout is spare.layout, "the fork has ended it"
print(spare._token, SPARE.cluster._token, flush=True)
sys.stdin.read()
"""


@pytest.fixture
def spares(monkeypatch: pytest.MonkeyPatch) -> Iterator[SpareCluster]:
    """Those of a new program."""
    own = SpareCluster()
    monkeypatch.setattr(local, "SPARE", own)
    # Not in the environment, which would need a launcher of its own.
    monkeypatch.setattr(spare_cluster, "VARIABLE", f"{VARIABLE}_OF_THIS_TEST")
    monkeypatch.setattr(spare_cluster, "UNUSED_SECONDS_MAX", 600)
    yield own
    own.close()


@pytest.fixture
def temporary() -> Iterator[Path]:
    """A folder for temporary files with a path so long that sockets lie beside the folder of their cluster."""
    with tempfile.TemporaryDirectory(prefix="t" * 42, dir="/tmp") as folder:
        yield Path(folder)


def _spare_after(spares: SpareCluster, brokers: int = 0, **arguments: Any) -> OwnedCluster:
    with LocalCluster(brokers, 1, **arguments):
        assert spares.cluster is not None
        return spares.cluster


def _is_gone(cluster: OwnedCluster) -> bool:
    folder = cluster.layout.folder
    return not processes_with_token(cluster._token) and not list(folder.parent.glob(f"{folder.name}*"))


def test_the_next_cluster_is_the_spare_and_is_as_new(spares: SpareCluster) -> None:
    spare = _spare_after(spares, 2, testing=True)
    with LocalCluster(2, 1, testing=True) as cluster, Admin(**cluster.client_settings("klamm")) as admin:
        assert cluster.layout is spare.layout
        assert [broker.fenced for each in cluster.observer.brokers() for broker in each.brokers] == [False] * 4
        assert not cluster.control.requests()
        assert not admin.list_topics()
        admin.create_topics([NewTopic("orders", 1, 1)])
        assert cluster.leader_of("orders") in (1, 2)
        cluster.kill(2)
        cluster.restart(1)  # it does not wait for the other one, as it did at first
        following = spares.cluster
    assert not processes_with_token(spare._token) and not cluster.data_folder.exists()
    spares.close()
    assert following is not None and _is_gone(following) and _is_gone(spare)


def test_other_clusters_leave_the_spare_alone_until_they_are_repeated(spares: SpareCluster) -> None:
    spare = _spare_after(spares)
    asked_early = LocalCluster(0, 1)
    addresses = asked_early.controller_addresses
    for other in (asked_early, LocalCluster(0, 1, spare=False), LocalCluster(0, 1, settings={"num.partitions": 2})):
        with other:
            assert other.layout is not spare.layout and spares.cluster is spare
    assert asked_early.controller_addresses == addresses
    assert _spare_after(spares, settings={"num.partitions": 2}).layout.controller_config == {"num.partitions": "2"}
    assert _is_gone(spare)


def test_a_spare_does_not_fit_once_the_environment_has_changed(
    spares: SpareCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    spare = _spare_after(spares)
    with monkeypatch.context() as changed:
        changed.setenv("TZ", "Asia/Kathmandu")
        assert spares.take(spare.arguments, 60) is None
    with monkeypatch.context() as changed:
        changed.setattr(tempfile, "tempdir", str(tmp_path))
        assert spares.take(spare.arguments, 60) is None
    assert spares.cluster is spare


@pytest.mark.parametrize("arguments", [{"secure": True}, {"settings": {"ssl.keystore.location": "/keys/broker.pem"}}])
@pytest.mark.usefixtures("spares")
def test_clusters_that_depend_on_the_moment_of_their_start_have_no_spare(arguments: dict[str, Any]) -> None:
    cluster = LocalCluster(1, 1, **arguments)
    assert not spare_cluster.can_be_spare(cluster._arguments)
    cluster.close()


def test_a_spare_that_has_died_is_replaced(spares: SpareCluster) -> None:
    spare = _spare_after(spares)
    spare.await_ready(WAIT_S)
    ((pid, _),) = processes_with_token(spare._token)
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: spare.processes.pid(spare.layout.nodes[0]) is None)
    with LocalCluster(0, 1) as cluster:
        assert cluster.layout is not spare.layout and cluster.active_controller() == "controller-1"
    assert _is_gone(spare)


def test_an_unused_spare_ends(spares: SpareCluster) -> None:
    spare = _spare_after(spares)
    assert spares._spare is not None
    timer = spares._spare.expiry
    timer.function(*timer.args)
    assert spares.cluster is None and _is_gone(spare)


@pytest.mark.parametrize("is_killed", [False, True], ids=["ends", "is killed"])
def test_nothing_is_left_of_a_program_that_forks_and(is_killed: bool, temporary: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-P", "-W", "error::ResourceWarning", "-c", OWNER],
        env={**os.environ, VARIABLE: "1", "TMPDIR": str(temporary)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as owner:
        assert owner.stdout is not None
        tokens = owner.stdout.readline().split()
        if is_killed:
            owner.kill()
        _, errors = owner.communicate()
    assert len(tokens) == 2 and "ResourceWarning" not in errors, errors

    def is_clean() -> bool:
        return not any(map(processes_with_token, tokens)) and not list(temporary.iterdir())

    assert wait_for(is_clean) if is_killed else is_clean()


def test_forked_nodes_import_none_of_our_modules_for_a_usual_test(monkeypatch: pytest.MonkeyPatch) -> None:
    """The launcher has imported them all. Otherwise every cluster of a test run would pay for them again."""
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")  # Python then writes each import to the node's log
    with LocalCluster(1, 1, testing=True, spare=False) as cluster:
        if not LAUNCHER.pids:
            pytest.skip("this system has no launcher")
        servers = {"bootstrap.servers": cluster.kafka_bootstrap_servers}
        producer = Producer(servers)
        producer.produce("orders", b"first")
        assert producer.flush(WAIT_S) == 0
        group = {"group.id": "billing", "auto.offset.reset": "earliest"}
        with closing(Consumer({**servers, **FREQUENT_METADATA, **group})) as consumer:
            consumer.subscribe(["orders"])
            assert consumer.poll(WAIT_S) is not None
        logs = "".join(spec.log_path.read_text() for spec in cluster.layout.members)
    assert not re.findall(r"^import time:.* ((?:klamm|kio|javaproperties)\S*)$", logs, re.MULTILINE)
