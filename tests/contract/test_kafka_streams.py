"""Kafka Streams with `exactly_once_v2`: all features of transactions (KIP-98, KIP-447, KIP-890) in one program.

It reads, counts and writes through an internal topic and a changelog, and commits its offsets in the same transactions.
It logs in over TLS, and has only the permissions that docs/reference/permissions.md lists.
It runs with the classic protocol, and
as a streams group (KIP-1071).
"""

import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer
from contract.documented_acls import client_file, grant_documented
from contract.kafka_clients import NEVER_FENCED_ALIVE
from contract.kafka_tools import STREAMS, KafkaTools, NoKafkaToolsError, compiled, streams_jars
from harness.klamm_command import run_klamm
from harness.librdkafka import FREQUENT_METADATA
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.job("java"),
]  # Maven may have to bring the jars first

WORD_COUNT = STREAMS / "WordCount.java"
LINES = 300
WORDS = 10
GROUP = "word-count"
SHORT_SESSIONS = {
    "group.streams.session.timeout.ms": 5_000,
    "group.streams.min.session.timeout.ms": 5_000,
    "group.streams.heartbeat.interval.ms": 500,
    "group.streams.min.heartbeat.interval.ms": 500,
}


@pytest.fixture
def word_count() -> list[str]:
    """The command of the program in java/streams, without its arguments."""
    try:
        tools = KafkaTools()
        return [*tools.java, "-cp", compiled(WORD_COUNT, f"{tools.class_path}:{streams_jars()}/*"), WORD_COUNT.stem]
    except NoKafkaToolsError as error:
        pytest.skip(str(error))


@contextmanager
def running(command: list[str], log: Path) -> Iterator[None]:
    """Runs the program, and ends it like a crash."""
    with log.open("ab") as output, subprocess.Popen(command, stdout=output, stderr=output) as program:
        try:
            yield
            assert program.poll() is None, log.read_text()
        finally:
            program.kill()


def send_lines(settings: dict[str, Any], first: int) -> None:
    """Each line has every word once."""
    producer = Producer(settings | {"enable.idempotence": True})
    for number in range(first, first + LINES):
        producer.produce("lines", " ".join(f"word{word}" for word in range(WORDS)), key=str(number))
    assert producer.flush(WAIT_S) == 0


class Counts:
    """What the program has written and committed: the counts of each word, in their order."""

    def __init__(self, settings: dict[str, Any]) -> None:
        reader = {"group.id": "reader", "isolation.level": "read_committed", "auto.offset.reset": "earliest"}
        self._consumer = Consumer(settings | reader | FREQUENT_METADATA | {"reconnect.backoff.max.ms": 1000})
        self._consumer.subscribe(["counts"])
        self.of: dict[bytes, list[int]] = defaultdict(list)

    def read(self) -> int:
        """Reads on for a moment. Returns how many there are by now."""
        for message in self._consumer.consume(1000, timeout=0.1):
            assert message.error() is None, message.error()
            self.of[message.key() or b""].append(int(message.value() or b""))
        return sum(map(len, self.of.values()))

    def assert_each_once(self, lines: int) -> None:
        assert len(self.of) == WORDS
        for word, found in self.of.items():
            assert found == list(range(1, lines + 1)), f"{word!r} was counted twice, or not at all"

    def close(self) -> None:
        self._consumer.close()


def test_a_word_count_counts_each_line_once_while_it_and_a_broker_are_killed(
    word_count: list[str], tmp_path: Path
) -> None:
    log = tmp_path / "streams.log"
    with LocalCluster(brokers=3, controllers=1, secure=True, controller_config=NEVER_FENCED_ALIVE) as cluster:
        with Admin(**cluster.client_settings("klamm", "admin")) as admin:
            admin.create_topics([NewTopic("lines", 2), NewTopic("counts", 2)])
        grant_documented(cluster, "counter")
        login = client_file(cluster, "counter", tmp_path / "client.properties")
        command = [*word_count, str(login), str(tmp_path / "state")]
        settings = cluster.client_settings("confluent-kafka", "admin")
        counts = Counts(settings)
        send_lines(settings, 0)
        with running(command, log):
            cluster.wait_until(counts.read, timeout_s=WAIT_S, what="the first counts")
            send_lines(settings, LINES)
            killed = cluster.leader_of("counts") or 1
            cluster.kill(killed)
        with running(command, log):
            cluster.start_node(killed)
            send_lines(settings, 2 * LINES)
            wanted = 3 * LINES * WORDS
            cluster.wait_until(lambda: counts.read() >= wanted, timeout_s=WAIT_S, what="a count for each word")
        counts.close()
    counts.assert_each_once(3 * LINES)


def instance(word_count: list[str], cluster: LocalCluster, folder: Path, port: int) -> list[str]:
    """The command of one instance in a streams group. Nobody calls its endpoint."""
    folder.mkdir()
    login = client_file(cluster, "counter", folder / "client.properties")
    own = f"main.consumer.group.instance.id={folder.name}\napplication.server={folder.name}:{port}\n"
    login.write_text(login.read_text() + own + sample("streams-protocol"))
    return [*word_count, str(login), str(folder / "state")]


def assert_kafka_reads_the_records(cluster: LocalCluster) -> None:
    """With the decoder of kafka-dump-log, which knows each type of record by its number."""
    files = [str(path) for path in cluster.data_folder.rglob("__consumer_offsets-*/*.log") if path.stat().st_size]
    dumped = KafkaTools().run("kafka-dump-log", "--offsets-decoder", "--files", ",".join(files))
    assert {"17", "19", "20", "21", "22", "23"} <= set(re.findall(r'key: {"type":"(\d+)"', dumped))
    for field in (
        '"validatedTopologyEpoch":0',
        '"port":7002',
        '"assignmentEpochs":[',
        f'"name":"{GROUP}-words-changelog"',
    ):
        assert field in dumped


def test_in_a_streams_group_a_standby_takes_over_from_a_killed_instance_and_counts_each_line_once(
    word_count: list[str], tmp_path: Path
) -> None:
    with (
        LocalCluster(brokers=1, controllers=1, secure=True, broker_config=SHORT_SESSIONS) as cluster,
        Admin(**cluster.client_settings("klamm", "admin")) as admin,
    ):
        admin.create_topics([NewTopic("lines", 2), NewTopic("counts", 2)])
        grant_documented(cluster, "counter")
        environment = {
            "KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers,
            "KLAMM_CLIENT_CONFIG": str(settings_path(cluster.data_folder, "klamm", "admin")),
        }
        run_shell(sample("streams-standbys"), tmp_path, environment)
        settings = cluster.client_settings("confluent-kafka", "admin")
        login = ("--command-config", str(client_file(cluster, "admin", tmp_path / "admin.properties")))
        servers = ("--bootstrap-server", settings["bootstrap.servers"])

        def tool(*arguments: str) -> str:
            return KafkaTools().run("kafka-streams-groups", *servers, *login, *arguments)

        def is_stable(members: int) -> bool:
            group = admin.describe_consumer_groups([GROUP])[GROUP]
            return (
                group.state == "Stable" and [len(one.assignment) for one in group.members] == [4 // members] * members
            )

        counts = Counts(settings)
        send_lines(settings, 0)
        with running(instance(word_count, cluster, tmp_path / "left", 7001), tmp_path / "left.log"):
            with running(instance(word_count, cluster, tmp_path / "killed", 7002), tmp_path / "killed.log"):
                cluster.wait_until(counts.read, timeout_s=WAIT_S, what="the first counts")
                cluster.wait_until(lambda: is_stable(2), timeout_s=WAIT_S, what="two tasks for each instance")
                members = tool("--describe", "--group", GROUP, "--members")
                assert len(re.findall(r"ACTIVE: 0:\[\d\]; 1:\[\d\];\s+STANDBY: 1:\[\d\];", members)) == 2, members
                send_lines(settings, LINES)
            send_lines(settings, 2 * LINES)
            wanted = 3 * LINES * WORDS
            cluster.wait_until(lambda: counts.read() >= wanted, timeout_s=WAIT_S, what="a count for each word")
            assert is_stable(1)
            assert re.search(rf"{GROUP}\s+Stable", tool("--list", "--state"))
            assert re.search(rf"{GROUP}\s+lines\s+1\s+0\b", tool("--describe", "--group", GROUP))
            shown = run_klamm("groups", "describe", GROUP, environment=environment).stdout
            assert re.search(r"\nlines +1( +\d+){2} +0 .*StreamThread-1", shown), shown
        counts.close()
        counts.assert_each_once(3 * LINES)
        assert_kafka_reads_the_records(cluster)
        admin.remove_members_from_consumer_group(GROUP)
        tool("--reset-offsets", "--group", GROUP, "--input-topic", "lines", "--to-earliest", "--execute")
        assert {
            one.offset for one in admin.list_consumer_group_offsets(GROUP, [("lines", 0), ("lines", 1)]).values()
        } == {0}
        tool("--delete", "--group", GROUP, "--delete-all-internal-topics")
        assert GROUP not in {group.group_id for group in admin.list_consumer_groups()}
        assert not [name for name in admin.list_topics() if name.startswith(GROUP)]
