"""Runs a node that is expected to exit with an error."""

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryFile
from threading import Timer

from harness.waiting import WAIT_S
from klamm.deploy.machine.launcher import LAUNCHER
from klamm.deploy.machine.node_process import node_environment


def run_node(program: str, config: Path) -> subprocess.CompletedProcess[str]:
    """Runs `python -m program` until it ends, and kills it after `WAIT_S`.

    While a cluster runs, the node starts as a fork, like those of the cluster: its imports would take most of its time.
    """
    command = [sys.executable, "-P", "-m", program, "--config", str(config)]
    with TemporaryFile() as log:
        node = LAUNCHER.start(command, config.parent, node_environment({}), log)
        if node is None:  # this system cannot fork it
            return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)
        assert node.stdout is not None
        timer = Timer(WAIT_S, node.kill)
        timer.start()
        with node.stdout as output:
            said = output.read().decode()
        code = node.wait()
        timer.cancel()
        log.seek(0)
        return subprocess.CompletedProcess(command, code, said, log.read().decode())
