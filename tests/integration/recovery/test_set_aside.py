"""An operator gets back, with the `klamm` command, the records that an unclean election has cost."""

import json
from pathlib import Path

import pytest
from harness.klamm_command import run_klamm
from integration.acked_records import wait_for_isr
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster


@pytest.mark.rules("36")
def test_records_lost_by_an_unclean_election_are_listed_exported_and_dropped() -> None:
    with LocalCluster(brokers=2, controllers=1) as cluster:

        def klamm(*arguments: str, answer: str = "") -> str:
            servers = {"KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}
            done = run_klamm(*arguments, answer=answer, environment=servers)
            assert done.returncode == 0, done.stderr
            return done.stdout

        configs = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", 1, 2, {0: [1, 2]}, configs)])
        klamm("produce", "orders", answer="on both\n")
        cluster.stop_node(2)
        klamm("produce", "orders", answer="on one\nand another\n")
        cluster.stop_node(1)
        cluster.start_node(2)
        wait_for_isr(cluster, "orders", [2])
        cluster.start_node(1)
        wait_for_isr(cluster, "orders", [1, 2])

        [entry] = json.loads(klamm("set-aside", "list", "--json"))
        assert (entry["broker_id"], entry["first_offset"], entry["end_offset"]) == (1, 1, 3)
        exported = [json.loads(line) for line in klamm("set-aside", "export", entry["name"]).splitlines()]
        assert [(record["offset"], record["value"]) for record in exported] == [(1, "on one"), (2, "and another")]
        klamm("dump-log", f"{entry['path']}/{1:020d}.log")
        klamm("set-aside", "export", entry["name"], "--to-topic", "orders")
        assert klamm("consume", "orders", "--from-beginning", "--exit-at-end") == "on both\non one\nand another\n"
        klamm("set-aside", "drop", entry["name"], "--yes")
        assert not Path(entry["path"]).exists()
