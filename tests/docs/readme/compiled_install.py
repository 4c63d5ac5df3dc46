"""The compiled install of docs/install.md, in a new environment. `.ci/run compiled` runs it."""

from __future__ import annotations

from pathlib import Path

import pytest
from docs.readme.terminal import Terminal
from harness.samples import sample

pytestmark = pytest.mark.timeout(900)

WHERE_THE_CHECK_IS = "from klamm.proto.records import check; print(check.__file__)"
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
    assert Path(terminal.python(WHERE_THE_CHECK_IS).strip()).suffix == ".so"
    terminal.python(FAILOVER)
