"""A reader tries the examples of docs/index.md in order. docs/readme/test_install_page.py runs its install command."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from harness.free_ports import free_range
from harness.samples import SDK_SERVERS, run_python, run_shell, sample
from klamm.client import Producer
from klamm.testing import LocalCluster


def test_the_duplicate_is_found_and_the_fix_removes_it(tmp_path: Path) -> None:
    assert len(sample("home-duplicate").splitlines()) == 10
    fix = {"klamm.bootstrap_servers}": 'klamm.bootstrap_servers, "enable.idempotence": True}'}
    (tmp_path / "test_invoices.py").write_text(sample("home-duplicate"))
    (tmp_path / "test_fixed.py").write_text(sample("home-duplicate", fix))
    (tmp_path / "test_orders.py").write_text(sample("home-test"))
    output = run_shell("pytest", tmp_path, exit_code=1)
    assert sample("home-duplicate-output") in output
    assert "FAILED test_invoices.py" in output and "1 failed, 2 passed" in output


def test_the_examples_work_on_one_cluster(tmp_path: Path) -> None:
    first = free_range(16)
    ports = f"--kafka-port {first} --broker-port {first + 3} --controller-port {first + 6} --http-port {first + 9}"
    up = {"--registry": f"--registry --registry-port {first + 15} {ports}"}
    servers = ",".join(f"127.0.0.1:{first + 3 + step}" for step in range(3))
    environment = {"KLAMM_BOOTSTRAP_SERVERS": servers}
    try:
        (tmp_path / "hello.py").write_text(sample("home-sdk"))
        output = run_shell(sample("home-failover", {"klamm up": f"klamm up {ports}"}), tmp_path, environment)
        assert output.endswith(sample("home-failover-output"))

        assert "hello" in run_shell(sample("home-run", up), tmp_path).splitlines()
        assert "offline" in run_shell(sample("home-learn"), tmp_path)

        worker = [sys.executable, "-c", sample("home-jobs")]
        with subprocess.Popen(worker, stdout=subprocess.PIPE, text=True, env=os.environ | environment) as running:
            try:
                assert running.stdout is not None
                assert {running.stdout.readline() for _ in range(2)} == {"hello\n", "still there\n"}
            finally:
                running.kill()

        table = run_python(sample("home-tables", {SDK_SERVERS: servers, "8081": first + 15}), tmp_path)
        assert ["│", "tea", "┆", "5", "│"] in [line.split() for line in table.splitlines()]

        with LocalCluster(brokers=1) as old:
            with Producer(bootstrap_servers=old.bootstrap_servers) as producer:
                producer.send("orders", b"moved").get()
            run_shell(sample("home-migrate", {"kafka1:9092": old.kafka_bootstrap_servers}), tmp_path)
        assert "moved" in run_shell("klamm consume orders --from-beginning --max-messages 1", tmp_path).splitlines()
    finally:
        run_shell("klamm down", tmp_path)
