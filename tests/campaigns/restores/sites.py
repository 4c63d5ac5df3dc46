"""A site has a secure cluster with a registry and a bucket. Its methods are the steps of an operator."""

import shutil
import subprocess
import time
from collections.abc import Callable, Mapping
from functools import cached_property
from pathlib import Path
from typing import Final

from harness.klamm_command import run_klamm
from klamm.client import Admin, NewTopic
from klamm.client.security import FILE_VARIABLE
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path
from klamm.deploy.machine.security_files import ADMIN, APP

from campaigns.restores import programs

PARTITIONS: Final = 2
BACKUP_INTERVAL_S: Final = 3
REGISTRY: Final = "registry-1"
_WAIT_S_MAX: Final = 90
_POLL_S: Final = 0.3
_SETTINGS: Final = {
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": PARTITIONS,
    "transaction.state.log.num.partitions": PARTITIONS,
    "remote.log.backup.interval.ms": 1000 * BACKUP_INTERVAL_S,
    "log.retention.check.interval.ms": 3000,
    "log.cleaner.backoff.ms": 3000,
    "group.min.session.timeout.ms": programs.SESSION_MS,
    "group.share.min.session.timeout.ms": programs.SESSION_MS,
    "group.share.session.timeout.ms": programs.SESSION_MS,
    "group.share.min.heartbeat.interval.ms": programs.HEARTBEAT_MS,
    "group.share.heartbeat.interval.ms": programs.HEARTBEAT_MS,
}
_TOPICS: Final[Mapping[str, Mapping[str, str]]] = {
    programs.ORDERS: {"remote.storage.enable": "true", "local.retention.ms": "3000", "segment.ms": "5000"},
    programs.BALANCES: {"cleanup.policy": "compact", "segment.ms": "5000", "min.cleanable.dirty.ratio": "0.01"},
    programs.INVOICES: {},
    programs.DEAD_ORDERS: {},
    programs.RECEIPTS: {},
    programs.ENTRIES: {},
}


class Site:
    """Call `cluster.start`, and in any case `close`. Without `bucket_settings`, its bucket is a folder."""

    def __init__(self, folder: Path, brokers: int, bucket_settings: Mapping[str, str]) -> None:
        self.cluster = LocalCluster(
            brokers,
            controllers=1,
            data_folder=folder,
            settings={**_SETTINGS, **bucket_settings},
            combined=True,
            secure=True,
            registry=True,
            bucket=not bucket_settings,
        )
        self.as_source = f"--from-config={settings_path(folder, 'java', ADMIN)}"
        self.as_target = f"--bootstrap-servers={self.cluster.bootstrap_servers}"
        self.login = {FILE_VARIABLE: str(settings_path(folder, "klamm", ADMIN))}

    @cached_property
    def admin(self) -> Admin:
        return Admin(**self.cluster.client_settings("klamm", ADMIN))

    def close(self) -> None:
        if "admin" in vars(self):
            self.admin.close()
        self.cluster.close()

    def share_secrets_with(self, other: Site) -> None:
        """Gives a site that has not started yet the same certificates and passwords."""
        shutil.copytree(self.cluster.data_folder / "security", other.cluster.data_folder / "security")

    def set_up(self) -> None:
        """Creates topics, the queue and the clients' permissions. All later clusters must inherit them."""
        self.admin.create_topics([NewTopic(name, PARTITIONS, topic_configs=_TOPICS[name]) for name in _TOPICS])
        self.admin.ensure_queue(
            programs.QUEUE,
            topics=[programs.JOBS],
            partitions=PARTITIONS,
            dead_letter_topic=programs.DEAD_JOBS,
            backoff_ms=1000,
            lock_ms=5000,
        )
        for topic in (*_TOPICS, programs.JOBS, programs.DEAD_JOBS):
            self.cluster.allow(APP, "read", "write", "describe_configs", topic=topic)
        self.cluster.allow(APP, "read", group="*")
        self.cluster.allow(APP, "write", transactional_id="*")

    def kill(self) -> None:
        for node in (*self.cluster.layout.brokers, *self.cluster.layout.registries):
            if self.cluster.is_running(node):
                self.cluster.kill(node.name)

    def become_copy_of(self, source: Site) -> None:
        """Starts the nodes without the registry, and replaces all their topics, as in docs/operations/standby.md."""
        for broker in self.cluster.layout.brokers:
            self.cluster.start_node(broker.name)
        topics = [name for name in self.admin.list_topics() if not name.startswith("__")]
        self.run("topics", "delete", *topics, "--yes")
        self.run("migrate", "copy", source.as_source, "--once", "--overwrite", "--yes")

    def await_healthy(self) -> None:
        try:
            wait_until(lambda: self.cluster.describe().healthy, "a healthy cluster")
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.cluster.describe().problems}") from None

    def run(self, *words: str) -> str:
        """Runs a `klamm` command that must succeed, and returns its output."""
        done = self.attempt(*words)
        assert done.returncode == 0, f"klamm {' '.join(words)} has failed: {done.stderr}"
        return done.stdout

    def attempt(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a `klamm` command as the super user, and adds it to commands.log."""
        done = run_klamm(*words, self.as_target, environment=self.login, is_known=True)
        with self.cluster.data_folder.with_name("commands.log").open("a") as log:
            print(time.strftime("%T"), self.cluster.data_folder.name, *words, f"\n{done.stdout}{done.stderr}", file=log)
        return done


def wait_until(condition: Callable[[], object], what: str) -> None:
    """Waits for a condition, and asks rarely enough to leave the processors to the clusters."""
    deadline = time.monotonic() + _WAIT_S_MAX
    while not condition():
        assert time.monotonic() < deadline, f"waited {_WAIT_S_MAX} s in vain for {what}"
        time.sleep(_POLL_S)
