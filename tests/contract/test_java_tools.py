"""Apache Kafka's own tools, from its published jars, against Klamm's brokers and segment files."""

import json
import re
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from contract.kafka_clients import create_topic
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from contract.share_consumers import accept, configure_group, send, worker
from harness.metadata_everywhere import wait_until_known_everywhere
from harness.waiting import PROMPT_S, WAIT_S, wait_for
from klamm.client.admin import Admin
from klamm.client.producer import Producer as KlammProducer
from klamm.client.structs import ConfigResource, ConfigResourceType, NewTopic
from klamm.deploy.local import LocalCluster

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.job("java"),
]  # Maven may have to bring the jars first

KEYED = ("--reader-property", "parse.key=true", "--reader-property", "key.separator=:")


@pytest.fixture(scope="module")
def tools() -> KafkaTools:
    try:
        return KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))


def test_console_clients_and_groups(tools: KafkaTools, servers: str, name: str) -> None:
    at = ("--bootstrap-server", servers)
    create_topic(servers, name, 2)
    tools.run("kafka-console-producer", *at, "--topic", name, *KEYED, given="".join(f"k{n}:{n}\n" for n in range(20)))
    consume = (*at, "--topic", name, "--from-beginning", "--max-messages", "20", "--timeout-ms", "20000")
    for protocol, options in {"classic": (), "consumer": ("--command-property", "group.protocol=consumer")}.items():
        read = tools.run("kafka-console-consumer", *consume, "--group", f"{name}-{protocol}", *options)
        assert sorted(read.split(), key=int) == [str(n) for n in range(20)]
    groups = [f"{name}-classic", f"{name}-consumer"]
    both = ("--group", groups[0], "--group", groups[1])
    described = tools.run("kafka-consumer-groups", *at, "--describe", *both)
    listed = tools.run("kafka-consumer-groups", *at, "--list", "--type")
    settings = tools.run("kafka-configs", *at, "--describe", "--entity-type", "groups")
    rows = [line.split() for line in described.splitlines() if line.startswith(name)]
    assert {(row[0], row[1], row[5]) for row in rows} == {(group, name, "0") for group in groups}  # no lag
    assert sum(int(row[3]) for row in rows) == 40
    assert {tuple(line.split()) for line in listed.splitlines() if line.startswith(name)} == {
        (groups[0], "Classic"),
        (groups[1], "Consumer"),
    }
    assert {f"Dynamic configs for group {group} are:" for group in groups} <= set(settings.splitlines())
    reset = tools.run(
        "kafka-consumer-groups", *at, "--reset-offsets", *both, "--all-topics", "--to-earliest", "--execute"
    )
    assert [line.split()[3] for line in reset.splitlines() if line.startswith(name)] == ["0"] * 4
    assert "successful" in tools.run("kafka-consumer-groups", *at, "--delete", *both)


def test_share_consumers(tools: KafkaTools, three_servers: str, name: str) -> None:
    create_topic(three_servers, name)
    configure_group(three_servers, name, {"share.auto.offset.reset": "earliest"})
    send(three_servers, name, range(1000))
    at = ("--bootstrap-server", three_servers, "--topic", name, "--group", name)
    settings = ("share.acquire.mode=record_limit", "max.poll.records=3", "fetch.max.wait.ms=50")
    strict = [word for setting in settings for word in ("--command-property", setting)]
    console = ("kafka-console-share-consumer", *at, *strict, "--max-messages", "3", "--timeout-ms", "20000")
    assert tools.run(*console).split() == ["0", "1", "2"]
    assert tools.run(*console, "--reject").split() == ["3", "4", "5"]
    head, values = tools.run("kafka-share-consumer-perf-test", *at, "--num-records", "994").splitlines()
    assert dict(zip(head.split(", "), values.split(", "), strict=True))["data.consumed.in.nMsg"] == "994"


def test_share_groups(tools: KafkaTools, three_servers: str, name: str) -> None:
    def rows(*words: str) -> list[list[str]]:
        printed = tools.run("kafka-share-groups", "--bootstrap-server", three_servers, *words)
        return [line.split() for line in printed.splitlines() if line.startswith(name)]

    def start_and_lag() -> list[list[str]]:
        return [row[-2:] for row in rows("--describe", "--offsets", *group)]

    def is_empty() -> bool:
        return rows("--list", "--state") == [[name, "Empty"]]

    group = ("--group", name)
    reset = ("--reset-offsets", *group, "--topic", name, "--to-earliest", "--execute")
    create_topic(three_servers, name)
    send(three_servers, name, range(10))
    assert rows(*reset) == [[name, name, "0", "0"]]
    with closing(worker(three_servers, name, {"client.id": "worker"})) as member:
        assert accept(member, 10) == list(range(10))
        send(three_servers, name, range(10, 15))
        assert start_and_lag() == [["10", "5"]]
        assert rows("--list", "--state") == [[name, "Stable"]]
        assert [row[-3:] for row in rows("--describe", "--members", *group)] == [["worker", "1", f"{name}:0"]]
        assert [row[-2:] for row in rows("--describe", "--state", *group)] == [["Stable", "1"]]
    wait_for(is_empty, timeout_s=PROMPT_S)
    assert rows(*reset) == [[name, name, "0", "0"]]
    assert start_and_lag() == [["0", "15"]]
    with closing(worker(three_servers, name)) as member:
        assert accept(member, 15) == list(range(15))
    wait_for(is_empty, timeout_s=PROMPT_S)
    assert rows("--delete-offsets", *group, "--topic", name) == [[name, "Successful"]]
    assert start_and_lag() == []
    assert rows("--delete", *group) == []
    assert rows("--list") == []


def test_topics_settings_and_offsets(tools: KafkaTools, plain_cluster: LocalCluster, name: str) -> None:
    at = ("--bootstrap-server", plain_cluster.kafka_bootstrap_servers)
    sized = ("--partitions", "3", "--replication-factor", "3", "--config", "retention.ms=100000")
    assert "Created topic" in tools.run("kafka-topics", *at, "--create", "--topic", name, *sized)
    wait_until_known_everywhere(plain_cluster)
    wanted = "retention.ms=7200000,cleanup.policy=[compact,delete]"
    altered = tools.run("kafka-configs", *at, "--alter", "--topic", name, "--add-config", wanted)
    assert "Completed updating" in altered
    wait_until_known_everywhere(plain_cluster)
    shown = tools.run("kafka-topics", *at, "--describe", "--topic", name)
    assert "PartitionCount: 3\tReplicationFactor: 3" in shown
    assert shown.count("Leader: ") == 3
    settings = tools.run("kafka-configs", *at, "--describe", "--topic", name)
    assert "retention.ms=7200000" in settings
    assert "cleanup.policy=compact,delete" in settings
    verified = tools.run("kafka-verifiable-producer", *at, "--topic", f"{name}-verified", "--max-messages", "50")
    assert json.loads(verified.splitlines()[-1])["acked"] == 50
    offsets = tools.run("kafka-get-offsets", *at, "--topic", f"{name}-verified")
    assert sum(int(line.split(":")[2]) for line in offsets.splitlines()) == 50
    assert tools.run("kafka-broker-api-versions", *at).count("(id: ") == 3
    tools.run("kafka-topics", *at, "--delete", "--topic", name)
    wait_until_known_everywhere(plain_cluster)
    assert name not in tools.run("kafka-topics", *at, "--list").split()


def test_a_reassignment_is_executed_throttled_and_verified(
    tools: KafkaTools, plain_cluster: LocalCluster, name: str, tmp_path: Path
) -> None:
    """The copy waits for its rate, and nothing else does. Once all is moved, the tool removes the throttles."""
    servers, free = plain_cluster.kafka_bootstrap_servers, f"{name}-free"
    wanted = tmp_path / "reassignment.json"
    wanted.write_text(json.dumps({"version": 1, "partitions": [{"topic": name, "partition": 0, "replicas": [2, 3]}]}))
    at = ("--bootstrap-server", servers, "--reassignment-json-file", str(wanted))
    with (
        Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin,
        KlammProducer(bootstrap_servers=plain_cluster.bootstrap_servers, acks="all") as producer,
    ):
        admin.create_topics([NewTopic(topic, replica_assignments={0: [1]}) for topic in (name, free)])
        wait_until_known_everywhere(plain_cluster)
        for _ in range(10):
            for sent in [producer.send(topic, b"x" * 10_000) for topic in (name, free)]:
                sent.get(WAIT_S)
        started = tools.run("kafka-reassign-partitions", *at, "--execute", "--throttle", "100")
        assert "throttle limit was set to 100 B/s" in started and "Successfully started" in started
        admin.alter_partition_reassignments({(free, 0): [2, 3]})
        plain_cluster.wait_until(lambda: _replicas(plain_cluster, free) == [2, 3], what=f"{free}-0 to be moved")
        producer.send(name, b"written while it moves").get(WAIT_S)
        assert 1 in _replicas(plain_cluster, name)
        faster = tools.run("kafka-reassign-partitions", *at, "--execute", "--additional", "--throttle", "100000000")
        assert "Successfully started" in faster
        plain_cluster.wait_until(lambda: _replicas(plain_cluster, name) == [2, 3], what=f"{name}-0 to be moved")
        wait_until_known_everywhere(plain_cluster)
        assert "is completed" in tools.run("kafka-reassign-partitions", *at, "--verify")
        wait_until_known_everywhere(plain_cluster)
        resources = (ConfigResource(ConfigResourceType.TOPIC, name), ConfigResource(ConfigResourceType.BROKER, "1"))
        described = admin.describe_configs(resources)
        of_topic, of_broker = (
            {entry.source for entry in described[resource] if ".throttled." in entry.name} for resource in resources
        )
        assert of_topic == {"DEFAULT"}
        assert not of_broker  # as in Kafka, a rate is described only while it is set


def _replicas(cluster: LocalCluster, topic: str) -> list[int]:
    partition = cluster.partition(topic)
    return [] if partition is None else list(partition.replicas)


def test_tools_report_what_a_cluster_lacks_and_which_release_it_is_like(tools: KafkaTools, servers: str) -> None:
    at = ("--bootstrap-server", servers)
    levels = tools.run("kafka-features", *at, "describe")
    assert "FinalizedVersionLevel: 4.4-IV2" in levels
    raised = tools.run("kafka-features", *at, "upgrade", "--release-version", "4.4")
    assert "metadata.version was upgraded to 33" in raised
    assert "share.version was upgraded to 2" in raised
    lowered = tools.call("kafka-features", *at, "downgrade", "--feature", "metadata.version=24")
    assert "cannot be lowered" in lowered.stdout + lowered.stderr
    assert re.search(r"transaction\.version\s.*FinalizedVersionLevel: 2", levels)
    assert re.search(r"share\.version\s.*FinalizedVersionLevel: 2", levels)
    assert re.search(r"streams\.version\s.*FinalizedVersionLevel: 1", levels)
    refused = {
        "SecurityDisabledException": ("kafka-acls", *at, "--list"),
        "BrokerIdNotRegisteredException": ("kafka-cluster", "unregister", *at, "--id", "99"),
        "ControllerIdNotRegisteredException": ("kafka-cluster", "unregister-controller", *at, "--id", "99"),
    }
    for error, command in refused.items():
        done = tools.call(*command)
        assert error in done.stdout + done.stderr


@pytest.mark.hole("tls-alert")
def test_java_with_tls_gives_up_at_once_at_a_listener_without(
    tools: KafkaTools, one_broker: LocalCluster, tmp_path: Path
) -> None:
    settings = tmp_path / "client.properties"
    settings.write_text("security.protocol=SSL\nrequest.timeout.ms=20000\ndefault.api.timeout.ms=20000\n")
    at = ("--bootstrap-server", one_broker.kafka_bootstrap_servers, "--command-config", str(settings))
    refused = tools.call("kafka-topics", *at, "--list")
    assert "SSL handshake failed" in refused.stdout + refused.stderr


def test_the_failure_of_a_tool_is_noticed(tools: KafkaTools) -> None:
    """All of them run in one JVM, which has to notice it, and to go on."""
    mistaken = tools.call("kafka-topics", "--no-such-option")
    assert mistaken.returncode == 1 and "no-such-option" in mistaken.stderr
    assert tools.run("kafka-storage", "random-uuid")


def test_dump_log_reads_our_segments(tools: KafkaTools, one_broker: LocalCluster, name: str) -> None:
    """Records, the indexes of a finished segment, and what coordinators wrote of groups and of transactions."""
    servers = one_broker.kafka_bootstrap_servers
    create_topic(servers, name, **{"segment.bytes": "1048576"})
    producer = Producer({"bootstrap.servers": servers, "transactional.id": name, "batch.num.messages": 100})
    producer.init_transactions(WAIT_S)
    producer.begin_transaction()
    for number in range(15_000):
        producer.produce(name, b"%0100d" % number, key=b"key %d" % number)
    producer.commit_transaction(WAIT_S)
    consumer = Consumer({"bootstrap.servers": servers, "group.id": name})
    consumer.commit(offsets=[TopicPartition(name, 0, 7)], asynchronous=False)
    consumer.close()
    folder = one_broker.layout.node(1).data_folder
    segment = folder / f"{name}-0" / "00000000000000000000.log"
    states = [path for path in folder.glob("__transaction_state-*/*.log") if name.encode() in path.read_bytes()]
    offsets = [path for path in folder.glob("__consumer_offsets-*/*.log") if name.encode() in path.read_bytes()]
    indexes = ",".join(str(segment.with_suffix(suffix)) for suffix in (".index", ".timeindex"))
    dumped = tools.run("kafka-dump-log", "--files", str(segment), "--print-data-log", "--deep-iteration")
    records = [line for line in dumped.splitlines() if line.startswith("| offset")]
    assert len(records) > 5_000
    assert f"key: key 42 payload: {42:0100d}" in records[42]
    checked = tools.call("kafka-dump-log", "--files", indexes, "--verify-index-only")
    assert "timeindex" in checked.stdout
    assert not [line for line in checked.stderr.splitlines() if not line.startswith("SLF4J")], "what it found amiss"
    decoded = tools.run("kafka-dump-log", "--files", str(offsets[0]), "--offsets-decoder")
    assert f'"group":"{name}","topic":"{name}","partition":0' in decoded

    def written() -> list[str]:
        """The states of the transaction. The last one is written a little after the others."""
        output = tools.run("kafka-dump-log", "--files", str(states[0]), "--transaction-log-decoder")
        assert f'"topic":"{name}","partitionIds":[0]' in output
        own = "\n".join(line for line in output.splitlines() if name in line)  # other tests may share the partition
        return re.findall(r'"transactionStatus":"(\w+)"', own)

    expected = ["Empty", "Ongoing", "PrepareCommit", "CompleteCommit"]
    wait_for(lambda: len(written()) == len(expected))
    assert written() == expected


def test_transactions_of_kip_890_and_the_tool_that_finds_and_ends_hanging_ones(
    tools: KafkaTools, servers: str, name: str
) -> None:
    at = ("--bootstrap-server", servers)
    create_topic(servers, name)
    load = ("--topic", name, "--num-records", "500", "--throughput", "500", "--record-size", "10")
    perf = ("--producer-props", f"bootstrap.servers={servers}", "--transactional-id", f"{name}-perf")
    assert "500 records sent" in tools.run("kafka-producer-perf-test", *load, *perf, "--transaction-duration-ms", "50")
    hanging = Producer({"bootstrap.servers": servers, "transactional.id": name})
    hanging.init_transactions(WAIT_S)
    hanging.begin_transaction()
    offsets: list[int] = []
    hanging.produce(name, "hanging", on_delivery=lambda _, message: offsets.append(message.offset()))
    assert hanging.flush(WAIT_S) == 0
    partition = ("--topic", name, "--partition", "0")
    listed = tools.run("kafka-transactions", *at, "list")
    states = {line.split()[0]: line.split()[-1] for line in listed.splitlines() if line.startswith(name)}
    assert states == {f"{name}-perf": "CompleteCommit", name: "Ongoing"}
    assert f"{name}-0" in tools.run("kafka-transactions", *at, "describe", "--transactional-id", name)
    assert str(offsets[0]) in tools.run("kafka-transactions", *at, "describe-producers", *partition).split()
    settings = {"bootstrap.servers": servers, "group.id": name, "enable.partition.eof": True}
    with closing(Consumer({**settings, "isolation.level": "read_committed"})) as reader:
        reader.assign([TopicPartition(name, 0, offsets[0])])
        end = reader.poll(WAIT_S)
        assert end is not None and end.error().code() == KafkaError._PARTITION_EOF, "it is open"
        tools.run("kafka-transactions", *at, "abort", *partition, "--start-offset", str(offsets[0]))
        producer = Producer({"bootstrap.servers": servers})
        producer.produce(name, "after")
        assert producer.flush(WAIT_S) == 0
        after = reader.poll(PROMPT_S)
        assert after is not None and after.value() == b"after"
    consume = (*at, *partition, "--from-beginning", "--isolation-level", "read_committed", "--max-messages", "501")
    read = tools.run("kafka-console-consumer", *consume, "--timeout-ms", "20000").splitlines()
    assert len(read) == 501 and read[-1] == "after"
