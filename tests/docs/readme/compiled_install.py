"""The compiled install of docs/install.md, in a new environment. `.ci/run compiled` runs it."""

import sys
import sysconfig
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest
from docs.readme.terminal import Terminal
from harness.samples import sample

pytestmark = pytest.mark.timeout(900)

UV = Path(sys.executable).with_name("uv")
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
    earlier = terminal.clone / f"build/lib.{sysconfig.get_platform()}-{sys.implementation.cache_tag}/klamm/proto"
    earlier.mkdir(parents=True)
    (earlier / f"errors{EXTENSION_SUFFIXES[0]}").write_text("An earlier build has left this, and it cannot be loaded.")
    terminal.enter_new_project()
    output, version = map(terminal.run, sample("compiled-install").splitlines())
    assert "Successfully installed" in output and version.endswith(" (compiled)\n")
    assert Path(terminal.python(WHERE_THE_CHECK_IS).strip()).suffix == ".so"
    terminal.python(FAILOVER)


@pytest.mark.parametrize("installer", ["pip install --no-cache-dir", f"{UV} pip install --no-cache"], ids=["pip", "uv"])
def test_a_plain_install_compiles_if_it_can(terminal: Terminal, installer: str) -> None:
    install = sample("compiled-install").splitlines()[0].replace("KLAMM_COMPILE=1 pip install", installer)
    for compiler, build in (("false", "pure Python"), ("cc", "compiled")):
        terminal.enter_new_project()
        terminal.run("rm -rf /path/to/klamm/compiled/v*/")
        terminal.run(f"CC={compiler} {install}")
        assert terminal.run("klamm --version").endswith(f" ({build})\n")
