"""The file that Apache Kafka comes with starts a node, with the commands of docs/reference/configuration.md."""

import shlex
import subprocess
from pathlib import Path

from confluent_kafka import Producer
from harness.free_ports import free_range
from harness.klamm_command import KLAMM
from harness.samples import run_shell, sample
from harness.server_properties import SERVER_PROPERTIES
from harness.waiting import WAIT_S


def test_kafkas_own_file_starts_a_node(tmp_path: Path) -> None:
    port = free_range(101)  # the node puts GRPC 100 ports above Kafka's
    text = SERVER_PROPERTIES.replace(":9092", f":{port}").replace(":9093", f":{port + 1}")
    text = text.replace("/tmp/kraft-combined-logs", str(tmp_path / "data"))
    (tmp_path / "server.properties").write_text(f"{text}http.listener=none\n")
    prepare, start = sample("kafka-server-properties").splitlines()
    run_shell(prepare, tmp_path)
    with subprocess.Popen([KLAMM, *shlex.split(start)[1:]], cwd=tmp_path, stdout=subprocess.PIPE, text=True) as node:
        try:
            assert node.stdout is not None and any(line.startswith("READY") for line in node.stdout)
            errors: list[object] = []
            producer = Producer({"bootstrap.servers": f"localhost:{port}"})
            producer.produce("orders", b"1", on_delivery=lambda error, _: errors.append(error))
            assert producer.flush(WAIT_S) == 0 and errors == [None]
        finally:
            node.kill()
