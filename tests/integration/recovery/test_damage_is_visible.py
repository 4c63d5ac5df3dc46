"""With a single replica, damage cannot be repaired. Then no command may call the cluster or the topic healthy."""

import json
from typing import Any

import pytest
from klamm.cli.app import app
from klamm.cli.demo.faults import flip_bit
from klamm.client import Producer
from klamm.deploy.local import LocalCluster
from typer.testing import CliRunner


@pytest.mark.rules("44")
def test_every_command_names_records_that_cannot_be_read() -> None:
    with LocalCluster(brokers=1, controllers=1) as cluster:

        def klamm(*words: str) -> Any:
            return CliRunner().invoke(app, [*words, "--bootstrap-servers", cluster.bootstrap_servers])

        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for _ in range(3):
                producer.send("orders", b"record", partition=0).get()
        assert klamm("verify").exit_code == 0
        assert flip_bit(cluster.layout.node(1).data_folder / "orders-0").base_offset == 1

        verified = klamm("verify", "orders", "--json")
        assert verified.exit_code == 1
        (finding,) = json.loads(verified.stdout)["partitions"][0]["findings"]
        assert (finding["kind"], finding["first_offset"], finding["end_offset"]) == ("damaged", 1, 2)
        cluster.wait_until(lambda: not cluster.describe().healthy)
        status = klamm("status")
        assert status.exit_code == 1 and "orders-0 on broker-1: Offsets 1 to 1 cannot be read" in str(status.exception)
        described = klamm("topics", "describe", "orders").stdout
        assert "topic orders   1 damaged" in described and "orders-0 on broker-1: Offsets 1 to 1" in described
        assert "healthy" not in klamm("topics", "list").stdout
