"""A bug in a background task stops no node, but the log and the status name it."""

import os
from pathlib import Path

import pytest
from harness.raw_client import node_log
from harness.waiting import wait_for
from klamm.client import Problem
from klamm.deploy.local import LocalCluster

# Every process of the cluster imports this. It makes the pauses of two tasks fail.
BUG = """
import asyncio

real_sleep = asyncio.sleep

async def sleep(*arguments):
    if asyncio.current_task().get_name() in ("cut-off-watch", "leader-balance"):
        raise ZeroDivisionError
    return await real_sleep(*arguments)

asyncio.sleep = sleep
"""


def test_a_broker_and_a_controller_report_their_tasks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sitecustomize.py").write_text(BUG)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    cluster = LocalCluster(brokers=1, controllers=1)

    def faults_naming(task: str) -> list[Problem]:
        return [fault for fault in cluster.describe().reported.faults if task in fault.message]

    try:
        cluster.start(wait=False)  # it never becomes healthy
        for node, task in (("broker-1", "cut-off-watch"), ("controller-1", "leader-balance")):
            (fault,) = wait_for(lambda task=task: faults_naming(task))
            assert fault.kind == "task_failed"
            assert (fault.controller_id is None) == (node == "broker-1")
            wait_for(lambda node=node: node_log(cluster, node).count("\nZeroDivisionError") > 1)
            assert cluster.is_running(node)
    finally:
        cluster.close()
