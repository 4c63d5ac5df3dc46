"""A LocalCluster whose nodes are `fake_node.py` processes, for tests of the launcher alone."""

import sys
from collections.abc import Mapping
from pathlib import Path

from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.layout import NodeSpec

FAKE_NODE = Path(__file__).parent / "fake_node.py"


def fake_command(spec: NodeSpec, *, new_quorum: bool) -> list[str]:
    """The command that starts a fake node in place of a real one."""
    command = [sys.executable, "-I", "-S", str(FAKE_NODE), "--config", str(spec.config_path)]
    return [*command, "--new-quorum"] if new_quorum else command


def fake_cluster(
    brokers: int = 2,
    controllers: int = 1,
    *,
    data_folder: Path | None = None,
    broker_config: Mapping[str, str] | None = None,
    controller_config: Mapping[str, str] | None = None,
) -> LocalCluster:
    """Returns a cluster that has not started. Start it with wait=False, because fake nodes answer no calls."""
    return LocalCluster(
        brokers,
        controllers,
        data_folder=data_folder,
        broker_config=broker_config,
        controller_config=controller_config,
        command=fake_command,
    )
