"""`klamm restore URL` with real processes and a bucket in a folder (rules B13 and B14)."""

import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from harness.s3_servers import running
from harness.samples import sample
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import Admin, Consumer, NewTopic, Producer, ShareConsumer
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.standing_cluster import StandingCluster
from klamm.proto.errors import ProducerFencedError
from klamm.proto.identifiers import TopicPartition

URL = "s3://my-bucket/klamm"
LAST_UPLOADED = -5
ORDERS = TopicPartition("orders", 0)


def _klamm(*arguments: object, code: int = 0) -> str:
    command = [sys.executable, "-c", "from klamm.cli.app import main; main()", *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def _follow(commands: str) -> str:
    return "".join(_klamm(*shlex.split(line)[1:]) for line in commands.splitlines())


def _values(servers: str, count: int) -> list[tuple[int, bytes]]:
    with Consumer(bootstrap_servers=servers, isolation_level="read_committed", consumer_timeout_ms=WAIT_MS) as consumer:
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 0)
        return [(record.offset, record.value) for _, record in zip(range(count), consumer, strict=False)]


def _write(servers: str, value: bytes) -> None:
    with Producer(bootstrap_servers=servers) as producer:
        producer.send("orders", value).get(timeout=WAIT_S)


@pytest.mark.job("main-paths")
@pytest.mark.rules("B14")
def test_a_cluster_comes_back_without_its_disks_and_aborts_what_was_open() -> None:
    settings = {"transaction.state.log.num.partitions": 1, "offsets.topic.num.partitions": 1}
    with LocalCluster(brokers=1, controllers=1, combined=True, bucket=True, settings=settings, spare=False) as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics([NewTopic("orders", 1, 1)])
        with Producer(bootstrap_servers=servers, transactional_id="shop") as producer:
            producer.init_transactions()
            producer.begin_transaction()
            producer.send("orders", b"committed")
            producer.send_offsets_to_transaction({ORDERS: 1}, "billing")
            producer.commit_transaction()
            producer.begin_transaction()
            producer.send("orders", b"open").get(timeout=WAIT_S)
            cluster.stop()
            output = cluster.restore_from_bucket()
            with pytest.raises(ProducerFencedError):
                producer.commit_transaction()
        _write(servers, b"new")
        with Admin(bootstrap_servers=servers) as admin:
            (restore,) = admin.describe_topics(["orders"])[0].restores
            assert f"orders: 0={restore.ends[0]}" in output
            assert _values(servers, 2) == [(0, b"committed"), (restore.ends[0] + 1, b"new")]  # after the abort marker
            assert admin.list_consumer_group_offsets("billing")[ORDERS].offset == 1


def test_the_command_restores_on_separate_machines_and_into_a_smaller_local_cluster(tmp_path: Path) -> None:
    url, folder = (tmp_path / "bucket").as_uri(), tmp_path / "restored"
    settings = {"log.retention.check.interval.ms": 1_000}
    with LocalCluster(brokers=2, controllers=3, combined=True, bucket=url, settings=settings, spare=False) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", 1, 2)])
            admin.ensure_queue("workers", topics=["orders"])
        for value in (b"done", b"waits"):
            _write(cluster.bootstrap_servers, value)
        with ShareConsumer("orders", group_id="workers", bootstrap_servers=cluster.bootstrap_servers) as worker:
            job = worker.poll(WAIT_MS)
            assert job is not None
            with job:
                assert job.record.value == b"done"
        cluster.stop()

        first, *others = dict.fromkeys(spec.config_path for spec in cluster.layout.nodes)
        assert "have data" in _klamm("restore", url, "--config", first, code=1)
        assert "no complete restore point" in _klamm(
            "restore", url, "--folder", folder, "--at", "2001-01-01T00:00Z", code=1
        )
        try:
            output = _follow(sample("bucket-restore", {URL: url, "restored": folder, "2030": "2100"}))
            assert "with --secure" in output
            (copy_id,) = re.findall(r"--take-over-for=([\w-]+)", output)
            assert f"under {copy_id}/" in output
            assert _values(StandingCluster.load(folder).layout.bootstrap_servers, 2) == [(0, b"done"), (1, b"waits")]
        finally:
            _klamm("down", "--folder", folder)
        assert "several clusters" in _klamm("restore", url, "--folder", tmp_path / "third", code=1)

        (old_id,) = re.findall(
            r"cluster.id=(.+)", (cluster.layout.brokers[0].data_folder / "meta.properties").read_text()
        )
        for spec in cluster.layout.nodes:
            shutil.rmtree(spec.data_folder)
        names = {URL: url, "node.properties": first, "--broker 3": f"--cluster={old_id}"}
        (new_id,) = re.findall(r"--join=(\S+)", _follow(sample("bucket-restore-first", names)))
        for config in others:
            _follow(sample("bucket-restore-others", {URL: url, "node.properties": config, "NEW_ID": new_id}))
        cluster.start()
        cluster.wait_until(lambda: cluster.describe().healthy)
        _follow(sample("bucket-take-over", {URL: url, "node.properties": first, "NEW_ID": new_id}))
        with ShareConsumer("orders", group_id="workers", bootstrap_servers=cluster.bootstrap_servers) as worker:
            job = worker.poll(WAIT_MS)
            assert job is not None and job.record.value == b"waits"
        assert old_id in _klamm("restore", url, "--list", f"--cluster={new_id}")


def test_a_check_and_a_rehearsal_leave_the_bucket_as_it_was(tmp_path: Path) -> None:
    def files() -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in bucket.rglob("*")}

    bucket = tmp_path / "bucket"
    folder = tmp_path / "copy"
    url = bucket.as_uri()
    with LocalCluster(brokers=1, controllers=1, combined=True, bucket=url, spare=False) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            tiered = {"remote.storage.enable": "true", "local.retention.ms": "1"}
            admin.create_topics([NewTopic("orders", 1, 1, {}, tiered)])
            _write(cluster.bootstrap_servers, b"history")
            cluster.wait_until(lambda: admin.list_offsets({ORDERS: LAST_UPLOADED})[ORDERS] is not None)
        cluster.stop()
    before = files()

    assert "--max-age" not in _follow(sample("bucket-check", {URL: url}))
    assert "can be restored" in _klamm("restore", url, "--check")
    assert "--max-age" in _klamm("restore", url, "--check", "--max-age=1ms", code=1)
    try:
        assert "orders" in _follow(sample("bucket-rehearse", {"rehearsal": folder, URL: url}))
        assert _values(StandingCluster.load(folder).layout.bootstrap_servers, 1) == [(0, b"history")]
    finally:
        _klamm("down", "--folder", folder)
    assert any(folder.glob("bucket/*/rounds/round-*"))
    _klamm("clean", "--folder", folder, "--yes")
    assert not folder.exists()
    assert files() == before

    (history,) = bucket.glob("*/logs/*/*/*")
    history.unlink()
    assert "orders-0" in _klamm("restore", url, "--check", code=1)


def test_a_secure_local_cluster_is_restored_from_an_s3_server(tmp_path: Path) -> None:
    folder = tmp_path / "restored"
    with running("garage", tmp_path) as server:
        settings = server.settings("backup")
        with LocalCluster(brokers=1, controllers=1, combined=True, settings=settings, spare=False) as cluster:
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                admin.create_topics([NewTopic("orders", 1, 1)])
            _write(cluster.bootstrap_servers, b"kept")
            cluster.stop()
        url = settings.pop("remote.log.storage.url")
        options = [f"--setting={name}={value}" for name, value in settings.items()]
        _klamm("restore", url, "--folder", folder, "--brokers", 1, "--secure", *options)
        try:
            _klamm("up", "--folder", folder)
            with pytest.MonkeyPatch.context() as patch:
                patch.setenv("KLAMM_FOLDER", str(folder))
                assert "kept" in _klamm("consume", "orders", "--from-beginning", "--exit-at-end")
        finally:
            _klamm("down", "--folder", folder)
