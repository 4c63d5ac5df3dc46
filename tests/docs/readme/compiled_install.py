"""The compiled install of docs/install.md, in a new environment. `.ci/run compiled` runs it.

With `COMPILED_COPY=folder` the compiled package is copied there, so that its tests need not compile it again.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from docs.readme.terminal import Terminal
from harness.samples import sample

pytestmark = pytest.mark.timeout(4_200)

WHERE_THE_HANDLER_IS = "from klamm.broker.kafka.handlers import produce; print(produce.__file__)"
FAILOVER = """
from klamm.client import Producer
from klamm.testing import LocalCluster

with LocalCluster(brokers=3, controllers=3) as cluster:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", b"first").get()
    old = cluster.leader_of("orders", 0)
    cluster.kill(old)
    cluster.wait_until(lambda: cluster.leader_of("orders", 0) not in (old, None))
"""


def test_the_compiled_install_gives_a_cluster_that_survives_a_failover(terminal: Terminal) -> None:
    terminal.enter_new_project()
    output, version = map(terminal.run, sample("compiled-install").splitlines())
    assert "Successfully installed" in output and version.endswith(" (compiled)\n")
    handler = Path(terminal.python(WHERE_THE_HANDLER_IS).strip())
    assert handler.suffix == ".so"
    terminal.python(FAILOVER)

    if copy := os.environ.get("COMPILED_COPY"):
        installed = handler.parents[4]
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(installed / "klamm", Path(copy, "klamm"))
        for library in installed.glob("klamm__mypyc*.so"):
            shutil.copy(library, copy)
