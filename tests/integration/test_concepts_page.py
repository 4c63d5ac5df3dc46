"""The commands of docs/concepts.md print what the page shows."""

from __future__ import annotations

import itertools
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from harness.klamm_command import KLAMM
from harness.repository import ROOT
from harness.waiting import wait_for
from klamm.client import Admin, Producer
from klamm.deploy.local import LocalCluster

pytestmark = pytest.mark.integration

PAGE = (ROOT / "docs" / "concepts.md").read_text(encoding="utf-8")
BLOCKS = re.findall(r"```(?:shell|text)\n(.*?)```", PAGE, re.DOTALL)


def output_of(commands: str, cluster: LocalCluster) -> str:
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    env = {**os.environ, "PATH": path, "KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}
    command, folder = ["bash", "-ec", commands], cluster.data_folder  # the repository may have a cluster of its own
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env=env, cwd=folder)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_records_with_the_same_key_are_read_in_order(klamm_clean_cluster: LocalCluster) -> None:
    commands, shown = BLOCKS[:2]
    lines = output_of(commands, klamm_clean_cluster).splitlines()
    assert lines[0].startswith("Created topic visits with 3 partitions")
    # The partitions are fetched from different brokers, so their order can differ.
    assert sorted(lines[1:]) == shown.splitlines()


def test_the_table_of_replicas_has_these_columns(klamm_clean_cluster: LocalCluster) -> None:
    commands, shown = next(pair for pair in itertools.pairwise(BLOCKS) if "describe" in pair[0])
    output = output_of(f"klamm topics create visits --partitions 3; {commands}", klamm_clean_cluster)
    assert shown.splitlines()[0] in output.splitlines()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_consumer_whose_terminal_is_closed_leaves_its_group(
    klamm_cluster: LocalCluster, klamm_topic: str, number: signal.Signals
) -> None:
    servers = klamm_cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers) as producer, Admin(bootstrap_servers=servers) as admin:
        producer.send(klamm_topic, b"home").get()
        command = [str(KLAMM), "consume", klamm_topic, "--group", klamm_topic, "--from-beginning"]
        with subprocess.Popen([*command, "--bootstrap-servers", servers], stdout=subprocess.PIPE) as consumer:
            assert consumer.stdout is not None
            try:
                assert wait_for(lambda: klamm_topic in [group.group_id for group in admin.list_consumer_groups()])
                assert wait_for(lambda: admin.describe_consumer_groups([klamm_topic])[klamm_topic].members)
                consumer.send_signal(number)
                consumer.send_signal(number)  # `timeout` and shells send it twice
                assert consumer.wait(30) == 0
            finally:
                consumer.kill()
        assert not admin.describe_consumer_groups([klamm_topic])[klamm_topic].members
