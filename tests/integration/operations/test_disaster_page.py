"""Follows docs/operations/disaster-recovery.md. The steps of `klamm recover` are on another page."""

import re
import shutil
from pathlib import Path

import pytest
from harness.migration import migrate
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S
from klamm.broker.bucket.round_objects import OWNS
from klamm.client import Admin, Producer
from klamm.deploy.local import LocalCluster
from klamm.tables import scan, sink

pytestmark = pytest.mark.timeout(600)


def one_node() -> LocalCluster:
    return LocalCluster(1, 1, combined=True, spare=False)


def run_on(cluster: LocalCluster, commands: str, folder: Path) -> None:
    run_shell(commands, folder, {"KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers})


def run_programs(cluster: LocalCluster, value: bytes, folder: Path) -> None:
    """Writes a record, which the sink must add to its table."""
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", value, partition=0).get(WAIT_S)
    assert sink("orders", folder / "lake", until_end=True, bootstrap_servers=cluster.bootstrap_servers).records == 1


def check_and_go_on(cluster: LocalCluster, folder: Path) -> None:
    run_on(cluster, sample("disaster-check"), folder)
    run_programs(cluster, b"new", folder)
    records = scan("orders", bootstrap_servers=cluster.bootstrap_servers).reader().read_all()
    assert records["_value"].to_pylist() == [b"saved", b"new"]


def test_restore_from_the_bucket(tmp_path: Path) -> None:
    url = (tmp_path / "bucket").as_uri()
    with LocalCluster(3, 3, combined=True, bucket=url, spare=False) as cluster:
        run_programs(cluster, b"saved", tmp_path)
        cluster.stop()
        for node in cluster.layout.nodes:
            shutil.rmtree(node.data_folder)
            (node.data_folder / "lost+found").mkdir(parents=True)  # as on a new disk

        first, *others = dict.fromkeys(node.config_path for node in cluster.layout.nodes)
        names = {"s3://my-bucket/klamm": f"{url} --take-over", "node.properties": first}
        output = run_shell(sample("bucket-restore-first", names), tmp_path)
        [join] = re.findall(r"klamm restore .* --join=\S+", output)
        for config in others:
            assert "--take-over" not in run_shell(join.replace("--config FILE", f"--config {config}"), tmp_path)
        assert "replication factor" not in output
        assert "lost+found" not in output

        # As if the command had been interrupted before its last step.
        [claim] = tmp_path.glob(f"bucket/*/{OWNS}*")
        claim.unlink()
        [finish] = re.findall(r"klamm restore .* --take-over-for=\S+", output)
        run_shell(finish, tmp_path)
        assert claim.exists()

        smaller = run_shell(f"klamm restore {url} --rehearse --folder smaller --brokers 1", tmp_path)
        assert "from 3 to 1" in smaller
        cluster.start()
        check_and_go_on(cluster, tmp_path)


def test_restore_from_a_backup(tmp_path: Path) -> None:
    with one_node() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        run_programs(cluster, b"saved", tmp_path)
        run_on(cluster, sample("backup"), tmp_path)
        run_programs(cluster, b"lost", tmp_path)
        admin.delete_topics(["orders"])
        run_on(cluster, sample("disaster-backup"), tmp_path)
        check_and_go_on(cluster, tmp_path)


def test_fail_over_to_the_standby(tmp_path: Path) -> None:
    with one_node() as standby:
        with one_node() as primary:
            run_programs(primary, b"saved", tmp_path)
            migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers)
            run_programs(primary, b"lost", tmp_path)
        run_on(standby, sample("disaster-standby"), tmp_path)
        check_and_go_on(standby, tmp_path)
