"""A real node with two workers and two log directories: replicas move while a client writes, and a disk goes away."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.free_ports import free_range
from harness.klamm_command import run_klamm
from harness.samples import sample
from harness.waiting import wait_for
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition

MOVED = TopicPartition("t", 0)


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[str]:
    port, config = free_range(3), tmp_path / "node.properties"
    folders = {"/disk1/klamm": tmp_path / "a", "/disk2/klamm": tmp_path / "b", "/var/lib/klamm": tmp_path}
    config.write_text(
        f"node.id=1\nnum.workers=2\ncontroller.quorum.voters=1@127.0.0.1:{port + 2}\n"
        f"listeners=GRPC://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 2}\n" + sample("several-disks", folders)
    )
    command = [sys.executable, "-P", "-m", "klamm.deploy.node", "--config", str(config), "--new-quorum"]
    with (
        (tmp_path / "log").open("wb") as log,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log) as node,
    ):
        try:
            assert node.stdout is not None
            assert any(line.startswith(b"READY") for line in node.stdout), (tmp_path / "log").read_text()
            yield f"127.0.0.1:{port}"
        finally:
            node.terminate()


@pytest.mark.rules("46")
def test_replicas_move_under_a_writer_and_outlast_their_old_disk(servers: str, tmp_path: Path) -> None:
    def klamm(*arguments: str) -> str:
        done = run_klamm(*arguments, "--bootstrap-servers", servers, is_known=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        wait_for(lambda: len(admin.describe_log_dirs()) == 2)
        admin.create_topics([NewTopic("t", replica_assignments={0: [1], 1: [1001]})])
        values: list[bytes] = []

        def write() -> None:
            values.append(b"%d " % len(values) * 1_000)
            assert producer.send("t", values[-1], partition=0).get().offset == len(values) - 1

        write()
        producer.send("t", b"of the worker", partition=1).get()
        assert admin.alter_replica_log_dirs(1, {MOVED: f"{tmp_path}/b"}) == {MOVED: None}
        wait_for(lambda: write() or MOVED in admin.describe_log_dirs()[1][1].log_sizes)
        here = {"orders:0": "t:1", "--broker 2": "--broker 1001", "/disk2/klamm": f"{tmp_path}/b/worker.1"}
        klamm(*sample("move-to-disk", here).split()[1:])

        (tmp_path / "a").rename(tmp_path / "unmounted")
        wait_for(lambda: admin.describe_log_dirs()[1][0].failure is not None)
        write()
        disks = json.loads(klamm("broker", "disks", "--json"))
        assert [list(each["log_sizes"]) for each in disks] == [[], ["t-0"], [], ["t-1"]]
        assert "failed" in klamm(*sample("broker-disks").split()[1:])
    with Consumer(bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        consumer.assign([MOVED])
        assert [next(consumer).value for _ in values] == values
