"""Checks an installed wheel: `python check_install.py compiled`, or `pure`. It needs nothing but Klamm.

`make wheels` and cibuildwheel run it for each wheel, and tests/smoke/test_build.py runs it for the build under test.
"""

import subprocess
import sys
from itertools import islice
from pathlib import Path
from typing import Final
from urllib.request import ProxyHandler, build_opener

import psutil
from klamm.client import Consumer, Producer
from klamm.testing import LocalCluster

VALUES: Final = [b"%d" % number for number in range(100)]


def check(build: str) -> None:
    """Starts a cluster and uses it.

    :raises AssertionError: it does not work, or the command or a node runs the other build
    """
    klamm = Path(sys.executable).with_name("klamm")
    version = subprocess.check_output([klamm, "--version"], text=True)
    assert f"({build}" in version, version
    assert "ExecStart=" in subprocess.check_output([klamm, "node", "sample", "systemd"], text=True)
    with LocalCluster() as cluster:
        _write_and_read(cluster.bootstrap_servers)
        for url in cluster.metrics_urls:
            with build_opener(ProxyHandler({})).open(f"{url}?name[]=klamm_build_info", timeout=60) as page:
                metric = page.read().decode()
            assert f'build="{build}"' in metric, f"{url}: {metric}"
        if sys.platform == "linux":  # psutil has no memory maps on macOS
            for node in ("broker-1", "broker-2", "broker-3"):
                mapped = [each.path for each in psutil.Process(cluster.pid_of(node)).memory_maps()]
                assert any("all__mypyc" in path for path in mapped) == (build == "compiled"), node


def _write_and_read(servers: str) -> None:
    with Producer(bootstrap_servers=servers) as producer:
        for sent in [producer.send("orders", value, partition=0) for value in VALUES]:
            sent.get()
    with Consumer(
        "orders", bootstrap_servers=servers, auto_offset_reset="earliest", consumer_timeout_ms=60_000
    ) as read:
        assert [record.value for record in islice(read, len(VALUES))] == VALUES


if __name__ == "__main__":
    check(sys.argv[1])
    print(f"A cluster of the {sys.argv[1]} build works.")
