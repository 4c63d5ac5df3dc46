"""Every example of the reference runs. They share the cluster that the overview pages describe."""

import asyncio
import contextlib
import inspect
import re
import shlex
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from docs.reference_examples import examples
from harness.free_ports import free_range
from harness.klamm_command import KLAMM, run_klamm
from harness.samples import SDK_SERVERS, run_shell
from harness.waiting import wait_for
from klamm.client import Admin
from klamm.testing import Kit

pytestmark = pytest.mark.job("site")

SERVERS = ("console", "registry")
WITH_ACLS = (
    "--setting=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--setting=super.users=User:ANONYMOUS",
)
FILES = {
    "shop-password": "an example password\n",
    "test_shop.py": (
        "from klamm.client import Producer\n\n"
        "def test_an_order_is_written():\n"
        "    with Producer() as producer:\n"
        "        producer.send('orders', b'tea').get()\n"
    ),
}


class SharedCluster:
    """The cluster of `klamm up`, which an example may stop or delete."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._is_running = False

    def start(self) -> None:
        if self._is_running:
            return
        options = []
        if not (self.folder / ".klamm").exists():
            first = free_range(16)
            options = ["--testing", "--registry", "--bucket", "--controllers=1", *WITH_ACLS]
            kinds = ("broker", "controller", "kafka", "http", "registry")
            options += [f"--{kind}-port={first + step}" for kind, step in zip(kinds, (0, 3, 4, 7, 15), strict=True)]
        self.run(" ".join(["klamm up", *options]))

    def stop(self) -> None:
        if self._is_running:
            self.run("klamm down")

    def run(self, line: str) -> None:
        """Runs a line of an example. One without pipes and files runs in this process, which is quicker."""
        words = shlex.split(line, comments=True)
        if not words:
            return
        if words[1] in SERVERS:
            self._serve(words)
        elif {"|", ">"} & set(words) or words[1] in ("run", "check", "demo", "recover"):
            run_shell(line, self.folder)
        else:
            done = run_klamm(*words[1:], folder=self.folder, is_known=True)
            assert done.returncode == 0, f"$ {line}\n{done.stdout}{done.stderr}"
        self._is_running = words[1] == "up" or (self._is_running and words[1] != "down")

    def _serve(self, words: list[str]) -> None:
        port = free_range(1)
        words[words.index("--port") + 1] = str(port)

        def accepts() -> bool:
            assert server.poll() is None, "it has ended"
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        with subprocess.Popen([KLAMM, *words[1:]], cwd=self.folder) as server:
            try:
                wait_for(accepts)
            finally:
                server.send_signal(signal.SIGINT)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    shared = SharedCluster(tmp_path_factory.mktemp("examples"))
    for name, text in FILES.items():
        (shared.folder / name).write_text(text)
    yield shared
    shared.stop()


@pytest.fixture
def kit(cluster: SharedCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Kit]:
    monkeypatch.chdir(cluster.folder)
    monkeypatch.setenv("KLAMM_PROFILE_FOLDER", str(tmp_path / "profiles"))
    monkeypatch.setenv("PATH", str(KLAMM.parent), prepend=":")
    cluster.start()
    with Kit.attach(cluster.folder / ".klamm") as attached:
        attached.reset()
        yield attached


def add_what_it_expects(example: str, kit: Kit) -> None:
    if re.search("orders|billing|backup", example):
        kit.topic("orders", partitions=1).seed([{"item": "tea"}, {"item": "milk"}], key="ann")
    if "billing" in example:
        with Admin(bootstrap_servers=kit.grpc_bootstrap_servers) as admin:
            admin.alter_consumer_group_offsets("billing", {("orders", 0): 2})
    if "mailers" in example and "ensure_queue" not in example:
        kit.queue("mailers", "mails").send("welcome Ann")


def run_commands(example: str, cluster: SharedCluster) -> None:
    with contextlib.ExitStack() as stack:
        if "kafka1:9092" in example:
            source = stack.enter_context(Kit(brokers=1, spare=False))
            source.topic("payments").seed(["1"])
            example = example.replace("kafka1:9092", source.bootstrap_servers)
        if example.startswith("klamm up"):
            cluster.stop()
        for line in example.splitlines():
            cluster.run(line)


def run_program(example: str, kit: Kit) -> None:
    """Runs the code, and then the tests that it defines. The shared cluster has all that their marks ask for."""
    names: dict[str, Any] = {"__name__": "example"}
    exec(compile(example, "example.py", "exec"), names)
    for test in (each for name, each in names.items() if name.startswith("test_")):
        if inspect.iscoroutinefunction(test):
            asyncio.run(test(kit))
        else:
            test(kit)
        assert kit.unfired_faults() == []


@pytest.mark.parametrize("page", examples(), ids=lambda page: page.removeprefix("reference/").removesuffix(".md"))
def test_the_examples_run(page: str, cluster: SharedCluster, kit: Kit, monkeypatch: pytest.MonkeyPatch) -> None:
    for example in examples()[page]:
        add_what_it_expects(example, kit)
        for servers in (SDK_SERVERS, "one:9192,two:9192"):
            example = example.replace(servers, kit.grpc_bootstrap_servers)
        if "/commands/" in page:
            run_commands(example, cluster)
        else:
            for name, value in kit.environment().items():
                monkeypatch.setenv(name, value)
            run_program(example, kit)
