"""A broker's configuration file: Kafka's names, typed values, and errors that name the remedy."""

from pathlib import Path

import pytest
from klamm.broker.settings.config import BrokerConfig
from klamm.cluster.topic_config import TopicConfig
from klamm.node.settings.setting import values_of
from klamm.proto.errors import KafkaConfigurationError

MINIMAL = "node.id=1\nlog.dirs=/data\ncontroller.quorum.bootstrap.servers=127.0.0.1:9292\n"


def load(tmp_path: Path, text: str) -> BrokerConfig:
    path = tmp_path / "node.properties"
    path.write_text(text)
    return BrokerConfig.load(path)


def test_the_defaults_listen_on_loopback(tmp_path: Path) -> None:
    config = load(tmp_path, MINIMAL)
    assert (config.node_id, config.log_dirs) == (1, (Path("/data"),))
    assert config.listen == ("127.0.0.1", 9192)
    assert config.advertised is None
    assert config.heartbeat_interval_ms == 500
    assert config.retention_check_interval_ms == 300_000
    assert config.topic_defaults == {}


def test_cluster_wide_topic_defaults_may_stand_in_the_file(tmp_path: Path) -> None:
    config = load(tmp_path, MINIMAL + "log.retention.ms=1000\n")
    assert config.topic_defaults == {"log.retention.ms": "1000"}


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("log.retention.ms=soon", "log.retention.ms"),
        ("listeners=HTTP://127.0.0.1:80", "unknown listener HTTP"),
        ("listeners=127.0.0.1:80", "listeners"),
        ("broker.heartbeat.interval.ms=0", "must be at least 10"),
        ("broker.heartbeat.interval.ms=60001", "must be at most 60000"),
        ("log.retention.check.interval.ms=0", "must be at least 1"),
        ("min.insync.replicas=0", "must be at least 1"),
        ("group.consumer.session.timeout.ms=3000", "between group.consumer.min.session.timeout.ms=45000 and"),
        ("group.consumer.heartbeat.interval.ms=100", "between group.consumer.min.heartbeat.interval.ms=5000 and"),
        ("group.max.session.timeout.ms=100", "group.min.session.timeout.ms=6000: must be between"),
        ("group.consumer.migration.policy=both", "must be one of bidirectional, upgrade, downgrade, disabled"),
    ],
)
def test_a_wrong_line_is_named(tmp_path: Path, line: str, words: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=words):
        load(tmp_path, MINIMAL + line + "\n")


@pytest.mark.parametrize(
    ("line", "upgrade", "downgrade"),
    [
        ("", True, True),
        ("group.consumer.migration.policy=BIDIRECTIONAL", True, True),
        ("group.consumer.migration.policy=upgrade", True, False),
        ("group.consumer.migration.policy=downgrade", False, True),
        ("group.consumer.migration.policy=disabled", False, False),
    ],
)
def test_groups_change_their_type_as_the_policy_says(tmp_path: Path, line: str, upgrade: bool, downgrade: bool) -> None:
    policy = load(tmp_path, MINIMAL + line + "\n").groups.consumer.migration_policy
    assert (policy.allows_upgrade, policy.allows_downgrade) == (upgrade, downgrade)


@pytest.mark.parametrize("shortest_ms", [0, -1])
def test_the_shortest_session_can_be_left_to_the_consumers(tmp_path: Path, shortest_ms: int) -> None:
    config = load(tmp_path, MINIMAL + f"group.min.session.timeout.ms={shortest_ms}\n")
    assert config.groups.min_session_timeout_ms == shortest_ms


@pytest.mark.parametrize(
    ("line", "in_force"),
    [
        ("connections.max.idle.ms=-1", 2**40),
        ("queued.max.request.bytes=-1", 2**40),
        ("queued.max.request.bytes=0", 2**40),
        ("group.initial.rebalance.delay.ms=-1", 0),
        ("log.cleaner.backoff.ms=0", 100),
    ],
)
def test_kafkas_special_values_become_usable_ones(tmp_path: Path, line: str, in_force: int) -> None:
    config = load(tmp_path, MINIMAL + f"listeners=GRPC://127.0.0.1:1,KAFKA://127.0.0.1:2\n{line}\n")
    assert (values_of(config) | values_of(config.kafka))[line.partition("=")[0]] == in_force


def test_an_empty_cleanup_policy_keeps_all_records(tmp_path: Path) -> None:
    defaults = load(tmp_path, MINIMAL + "log.cleanup.policy=\n").topic_defaults
    assert not TopicConfig.resolve({}, defaults).has_retention


def test_process_roles_may_stand_in_the_file_if_they_are_this_programs(tmp_path: Path) -> None:
    config = load(tmp_path, "process.roles=broker\n" + MINIMAL)
    assert "process.roles" not in config.properties
    with pytest.raises(KafkaConfigurationError, match=r"process\.roles=broker,controller: .*klamm node start"):
        load(tmp_path, "process.roles=broker,controller\n" + MINIMAL)


def test_each_log_directory_is_one_of_its_own_and_has_a_folder_for_each_worker(tmp_path: Path) -> None:
    config = load(tmp_path, MINIMAL.replace("/data", "/a, /b,") + "num.workers=2\n")
    assert config.log_dirs == (Path("/a"), Path("/b"))
    assert config.of_worker(config.worker_ids[0]).log_dirs == (Path("/a/worker.1"), Path("/b/worker.1"))
    for wrong in ("/a,/a/", "/a/b,/a"):
        with pytest.raises(KafkaConfigurationError, match="each must be a directory of its own"):
            load(tmp_path, MINIMAL.replace("/data", wrong))


def test_what_is_missing_is_named(tmp_path: Path) -> None:
    with pytest.raises(KafkaConfigurationError, match=r"node\.id is required"):
        load(tmp_path, MINIMAL.replace("node.id=1\n", ""))


def test_a_file_that_is_not_there(tmp_path: Path) -> None:
    with pytest.raises(KafkaConfigurationError, match="cannot read"):
        BrokerConfig.load(tmp_path / "nowhere")


# --- listeners -------------------------------------------------------------------------------------------------


def test_a_broker_listens_for_kafka_clients_unless_its_listeners_leave_them_out(tmp_path: Path) -> None:
    kafka = load(tmp_path, MINIMAL).kafka
    assert kafka is not None
    (listener,) = kafka.listeners
    assert (listener.listen, listener.advertised) == (("127.0.0.1", 9092), None)
    assert load(tmp_path, MINIMAL + "listeners=GRPC://127.0.0.1:9192\n").kafka is None


def test_each_listener_may_be_advertised_elsewhere(tmp_path: Path) -> None:
    both = MINIMAL + "listeners=GRPC://0.0.0.0:1,KAFKA://0.0.0.0:2\n"
    config = load(tmp_path, both + "advertised.listeners=KAFKA://kafka.example:9092,GRPC://grpc.example:9192\n")
    assert config.kafka is not None
    (listener,) = config.kafka.listeners
    assert (listener.listen, listener.advertised) == (("0.0.0.0", 2), ("kafka.example", 9092))
    assert (config.listen, config.advertised) == (("0.0.0.0", 1), ("grpc.example", 9192))


@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ("listeners=KAFKA://127.0.0.1:9092", "add GRPC://host:port"),
        ("listeners=GRPC://127.0.0.1:0,KAFKA://0.0.0.0:9092", "advertised.listeners"),
        ("listeners=GRPC://127.0.0.1:0,KAFKA://[::]:9092", "clients cannot connect to ::"),
        ("listeners=GRPC://0.0.0.0:9192", r"advertised\.listeners=GRPC://<this machine's address>:9192"),
        ("listeners=GRPC://0.0.0.0:0", r"advertised\.listeners=GRPC://<this machine's address>:9192"),
        ("listeners=GRPC://a:1\nadvertised.listeners=GRPC://0.0.0.0:1", "clients cannot connect to 0.0.0.0"),
        ("listeners=GRPC://127.0.0.1:0\nadvertised.listeners=KAFKA://a:1", "KAFKA must also be in listeners"),
        ("advertised.listeners=SASL://a:1", "SASL must also be in listeners"),
        ("listeners=HTTP://a:9092", "Kafka clients connect to KAFKA://"),
        ("replica.selector.class=Nearest", "replica.selector.class"),
        ("socket.request.max.bytes=0", "socket.request.max.bytes"),
    ],
)
def test_listeners_that_could_not_work_are_refused(tmp_path: Path, lines: str, words: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=words):
        load(tmp_path, MINIMAL + lines + "\n")


REMOTE = MINIMAL.replace("127.0.0.1:9292", "127.0.0.1:9292,10.0.0.1:9292")


@pytest.mark.parametrize(
    ("listeners", "name"),
    [
        ("", "GRPC"),
        ("listeners=GRPC://localhost:9192\n", "GRPC"),
        ("listeners=GRPC://[::1]:9192\n", "GRPC"),
        ("listeners=GRPC://10.0.0.4:9192,KAFKA://127.0.0.1:9092\n", "KAFKA"),
    ],
)
def test_a_loopback_address_is_not_advertised_to_brokers_on_other_machines(
    tmp_path: Path, listeners: str, name: str
) -> None:
    """If a controller is on another machine, so are brokers and clients, and loopback leads them to their own one."""
    with pytest.raises(KafkaConfigurationError) as refused:
        load(tmp_path, REMOTE + listeners)
    assert f"{name} would be advertised as " in str(refused.value)
    assert "10.0.0.1:9292" in str(refused.value)


def test_a_broker_among_other_machines_names_its_own_address(tmp_path: Path) -> None:
    load(tmp_path, REMOTE + "listeners=GRPC://10.0.0.4:9192,KAFKA://broker-4:9092\n")
    behind = "listeners=GRPC://127.0.0.1:9192\nadvertised.listeners=GRPC://proxy:9192\n"
    assert load(tmp_path, REMOTE + behind).advertised == ("proxy", 9192)


def test_an_operator_who_says_so_may_advertise_a_loopback_address(tmp_path: Path) -> None:
    """For example, a container whose port is published on the machine of its clients."""
    published = "listeners=GRPC://0.0.0.0:9192,KAFKA://0.0.0.0:9092\n"
    advertised_line = "advertised.listeners=GRPC://broker-1:9192,KAFKA://localhost:9092\n"
    kafka = load(tmp_path, REMOTE + published + advertised_line).kafka
    assert kafka is not None and kafka.listeners[0].advertised == ("localhost", 9092)


def test_limits_of_the_kafka_listener_have_kafkas_names(tmp_path: Path) -> None:
    config = load(
        tmp_path,
        MINIMAL
        + "socket.request.max.bytes=2000\nqueued.max.request.bytes=3000\nconnections.max.idle.ms=4000\n"
        + "max.connections=5\nmax.connections.per.ip=6\nfetch.max.bytes=7000\n"
        + "max.incremental.fetch.session.cache.slots=8\n"
        + "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n",
    )
    kafka = config.kafka
    assert kafka is not None
    assert (kafka.request_bytes_max, kafka.queued_request_bytes_max, kafka.connections_idle_ms_max) == (
        2000,
        3000,
        4000,
    )
    assert (kafka.connections_max, kafka.connections_per_ip_max) == (5, 6)
    assert (config.fetch_bytes_max, config.fetch_sessions_max, config.rack_aware_fetch) == (7000, 8, True)
    assert not load(tmp_path, MINIMAL).rack_aware_fetch
