"""Clients that have seen a lost history miss nothing of the new one, and get none of its numbers again (rule 51)."""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from contract.printing_consumer import LIBRARIES, TOPIC
from harness.migration import migrate
from klamm.client import Admin, NewTopic, Producer, TopicPartition
from klamm.client.operations.lag import group_lag
from klamm.deploy.local import LocalCluster
from klamm.tables import scan

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]

ORDERS = TopicPartition(TOPIC, 0)
WAIT_S = 120
SETTINGS = {"remote.log.backup.interval.ms": 500, "offsets.topic.num.partitions": 1}


class Reader:
    """The process of one library's consumer, whose group has the name of the library."""

    def __init__(self, cluster: LocalCluster, library: str, output: Path) -> None:
        servers = cluster.bootstrap_servers if library == "sdk" else cluster.kafka_bootstrap_servers
        self._command = [sys.executable, "-P", str(Path(__file__).with_name("printing_consumer.py")), library, servers]
        if library == "java":
            arguments = ("--bootstrap-server", servers, "--topic", TOPIC, "--group", library)
            self._command = KafkaTools().command("kafka-console-consumer", *arguments)
        self._cluster = cluster
        self._library = library
        self._output = output
        self.start()

    def start(self) -> None:
        with self._output.open("a") as output:
            self.process = subprocess.Popen(self._command, stdout=output)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def expect(self, values: list[str]) -> None:
        def printed() -> set[str]:
            return set(self._output.read_text().splitlines())

        what = f"{self._library} reads {values[-1]}"
        self._cluster.wait_until(lambda: values[-1] in printed(), timeout_s=WAIT_S, what=what)
        assert not set(values) - printed(), self._library


def send(cluster: LocalCluster, word: str, count: int) -> list[str]:
    values = [f"{word} {number}" for number in range(count)]
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for sent in [producer.send(TOPIC, value.encode()) for value in values]:
            sent.get(WAIT_S)
    return values


@contextmanager
def lost_seconds(cluster: LocalCluster) -> Iterator[None]:
    """Restores the cluster, at its old addresses, to how it was before the block."""
    assert cluster.bucket_url is not None
    bucket = cluster.bucket_url.removeprefix("file://")
    cluster.stop()  # which makes a last round
    saved = shutil.copytree(bucket, f"{bucket}-saved")
    cluster.start()
    yield
    cluster.kill(1)
    shutil.rmtree(bucket)
    shutil.move(saved, bucket)
    cluster.restore_from_bucket()


@pytest.mark.parametrize("is_restarted", [False, True], ids=["running", "restarted"])
def test_rule_51_consumers_of_all_libraries_read_every_new_record(is_restarted: bool, tmp_path: Path) -> None:
    try:
        KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(1, 1, combined=True, bucket=True, settings=SETTINGS))
        admin = stack.enter_context(Admin(bootstrap_servers=cluster.bootstrap_servers))
        admin.create_topics([NewTopic(TOPIC, 1, 1)])
        readers = []
        for library in ("java", *LIBRARIES):
            admin.alter_consumer_group_offsets(library, {ORDERS: 0})
            readers.append(stack.enter_context(closing(Reader(cluster, library, tmp_path / library))))
        kept = send(cluster, "kept", 100)
        for reader in readers:
            reader.expect(kept)

        with lost_seconds(cluster):
            lost = send(cluster, "lost", 50)
            for reader in readers:
                reader.expect(lost)
                reader.process.send_signal(signal.SIGSTOP)  # so that the producer is back first
        assert not any(group.members for group in admin.describe_consumer_groups(["java", *LIBRARIES]).values())
        new = send(cluster, "new", 80)

        for reader in readers:
            if is_restarted:
                reader.process.terminate()
            reader.process.send_signal(signal.SIGCONT)
        for reader in readers if is_restarted else ():
            reader.process.wait(WAIT_S)
            reader.start()
        for reader in readers:
            reader.expect(new)


def register(cluster: LocalCluster, field: str, subject: str = "payments-value") -> tuple[int, int]:
    """Returns the id and the version of a new schema."""
    schema = {"type": "record", "name": "Order", "fields": [{"name": field, "type": "int", "default": 0}]}
    body = json.dumps({"schema": json.dumps(schema)}).encode()
    url = f"{cluster.registry_url}/subjects/{subject}/versions"
    with urlopen(Request(url, body, {"Content-Type": "application/json"})) as response:
        registered = json.load(response)
    return registered["id"], registered["version"]


def test_rule_51_a_restored_registry_gives_no_id_or_version_again() -> None:
    with LocalCluster(1, 1, combined=True, bucket=True, registry=True, settings=SETTINGS) as cluster:
        assert register(cluster, "kept") == (1, 1)
        with lost_seconds(cluster):
            assert register(cluster, "refund") == (2, 2)
        assert min(register(cluster, "payment")) > 2
        schema_id, version = register(cluster, "parcel", "parcels-value")
        assert schema_id > 2 and version == 1
        assert register(cluster, "kept") == (1, 1)


def test_a_standby_that_has_records_in_the_gap_of_its_restored_primary_stops() -> None:
    with ExitStack() as stack:
        primary = stack.enter_context(LocalCluster(1, 1, combined=True, bucket=True, settings=SETTINGS))
        standby = stack.enter_context(LocalCluster(1, 1, combined=True))
        copy = partial(
            migrate, "copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers
        )
        send(primary, "kept", 4)
        with lost_seconds(primary):
            send(primary, "lost", 2)
            copy()
        stopped = copy(exit_code=1)
        assert "--again" in stopped.stdout + stopped.stderr


def test_rule_51_a_forced_promotion_leaves_a_gap_that_the_way_back_copies() -> None:
    with ExitStack() as stack:
        primary, standby = (stack.enter_context(LocalCluster(1, 1, combined=True)) for _ in range(2))
        admin = stack.enter_context(Admin(bootstrap_servers=primary.bootstrap_servers))
        admin.create_topics([NewTopic(TOPIC, 1, 1)])
        send(primary, "kept", 4)
        admin.alter_consumer_group_offsets("behind", {ORDERS: 1})
        admin.alter_consumer_group_offsets("caught-up", {ORDERS: 4})
        migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers)
        migrate("promote", "--force", "--yes", "*", source=None, target=standby.bootstrap_servers)
        send(standby, "new", 2)

        admin.delete_topics([TOPIC])
        migrate("copy", "--once", source=standby.kafka_bootstrap_servers, target=primary.bootstrap_servers)
        migrate("verify", source=standby.kafka_bootstrap_servers, target=primary.bootstrap_servers)
        (gap,) = admin.describe_topics([TOPIC])[0].partitions[0].gaps
        groups = admin.describe_consumer_groups(["behind", "caught-up"])
        lags = {name: (lag.current_offset, lag.lag) for name in groups for lag in group_lag(admin, groups[name])}
        assert lags == {"behind": (1, 5), "caught-up": (gap.stop, 2)}
        parts = scan(TOPIC, raw=True, bootstrap_servers=primary.bootstrap_servers).split(2)
        offsets = [part.reader().read_all()["_offset"].to_pylist() for part in parts]
        assert offsets == [[0, 1, 2], [3, gap.stop, gap.stop + 1]]
        for wanted, start in (("+5", gap.stop + 1), ("-3", 3)):
            table = scan(TOPIC, offset=wanted, raw=True, bootstrap_servers=primary.bootstrap_servers)
            assert table.ranges == {ORDERS: (start, gap.stop + 2)}
