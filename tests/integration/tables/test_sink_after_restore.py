"""A table has records that a restore loses, and new records get their offsets (rule 51)."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from harness.sink_lake import SinkLake
from harness.waiting import WAIT_S, wait_for
from klamm.client import Producer, errors
from klamm.deploy.local import LocalCluster
from klamm.tables import scan, sink
from klamm.tables.iceberg import SinkError
from klamm.tables.iceberg.catalog import open_catalog


def test_a_sink_of_the_old_cluster_is_refused_even_at_the_same_offset(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.commit({"n": 0})
    old_table = lake.open().main
    lake.restore(1)
    with pytest.raises(SinkError, match="another cluster"):
        old_table.commit(None, {0: 1}, {0: 5})
    assert lake.open().main.offsets() == {0: 1}


def test_a_rollback_to_before_a_restore_lowers_the_offsets_again(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.commit({"n": 0}, {"n": 1})
    before = lake.table().current_snapshot().snapshot_id
    lake.restore(1)
    lake.commit({"n": 2}, {"n": 3})
    assert lake.open().main.offsets() == {0: 3}
    lake.table().manage_snapshots().rollback_to_snapshot(before).commit()
    assert lake.open().main.offsets() == {0: 1}


def test_a_table_that_is_behind_the_restored_end_keeps_its_offset(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.commit({"n": 0})
    lake.restore(5)
    assert lake.open().main.offsets() == {0: 1}


def test_running_sinks_continue_and_old_scans_fail_after_a_restore_from_the_bucket(tmp_path: Path) -> None:
    def write(*values: bytes) -> None:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for value in values:
                producer.send("orders", value, partition=0).get(WAIT_S)

    def values_in(lake: Path) -> list[bytes]:
        return sorted(open_catalog(lake).load_table("default.orders").scan().to_arrow()["_value"].to_pylist())

    def wait_for_value(value: bytes) -> None:
        wait_for(lambda: any(run.done() for run in runs) or all(value in values_in(lake) for lake in lakes))

    stop = threading.Event()
    with LocalCluster(1, 1, combined=True, spare=False, bucket=True) as cluster, ThreadPoolExecutor(2) as threads:
        write(b"kept")
        cluster.stop()
        bucket = Path(cluster.bucket_url.removeprefix("file://"))
        saved_bucket = shutil.copytree(bucket, tmp_path / "bucket")
        cluster.start()

        lakes: dict[Path, dict[str, Any]] = {
            tmp_path / "sdk": {"bootstrap_servers": cluster.bootstrap_servers},
            tmp_path / "kafka": {"kafka": {"bootstrap.servers": cluster.kafka_bootstrap_servers}},
        }
        runs = []
        try:
            for lake, connection in lakes.items():
                sink("orders", lake, until_end=True, **connection)
                runs.append(threads.submit(sink, "orders", lake, every_s=0.5, stop=stop, **connection))
            write(b"lost")
            wait_for_value(b"lost")
            scans = [scan("orders", raw=True, **connection) for connection in lakes.values()]

            cluster.kill(1)
            shutil.rmtree(bucket)
            shutil.move(saved_bucket, bucket)
            cluster.restore_from_bucket()
            write(b"new 1", b"new 2")
            wait_for_value(b"new 2")
        finally:
            stop.set()
        for run in runs:
            run.result()
        for old_scan in scans:
            with pytest.raises(errors.OffsetOutOfRangeError, match="restore"):
                next(old_scan.reader())

    for lake in lakes:
        assert values_in(lake) == [b"kept", b"lost", b"new 1", b"new 2"]
