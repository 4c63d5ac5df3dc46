"""A registry gives no lost schema id again, even if the backup lacked its topic (rule 51)."""

from __future__ import annotations

import json
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S
from klamm.client import Producer
from klamm.deploy.local import LocalCluster


def register(registry_url: str, schema: str) -> int:
    body = json.dumps({"schema": json.dumps(schema)}).encode()
    url = f"{registry_url}/subjects/orders-value/versions"
    with urlopen(Request(url, body, {"Content-Type": "application/json"})) as response:
        return int(json.load(response)["id"])


@pytest.mark.rules("51")
def test_a_registry_that_is_newer_than_the_backup_gives_no_id_again(tmp_path: Path) -> None:
    with LocalCluster(1, 1, combined=True) as lost:
        with Producer(bootstrap_servers=lost.bootstrap_servers) as producer:
            producer.send("orders", b"order").get(WAIT_S)
        assert run_klamm("backup", str(tmp_path), "--bootstrap-servers", lost.bootstrap_servers).returncode == 0
        lost_id = register(lost.add_registry(), "string")

    with LocalCluster(1, 1, combined=True) as restored:
        assert run_klamm("restore", str(tmp_path), "--bootstrap-servers", restored.bootstrap_servers).returncode == 0
        assert register(restored.add_registry(), "long") > lost_id
