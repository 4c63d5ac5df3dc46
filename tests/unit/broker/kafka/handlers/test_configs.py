"""Settings over the Kafka listener: described with all their sources, and altered."""

from typing import Any

import pytest
from harness.kafka_handlers import PROPERTIES, Handlers, versions_of
from harness.metadata_cluster import cluster_of
from kio.schema.errors import ErrorCode
from klamm.broker.kafka.handlers import describe_configs
from klamm.broker.kafka.handlers.describe_configs import _TYPES
from klamm.broker.settings.config_description import ConfigDescriber
from klamm.cluster.topic_config import CLUSTER_CONFIG_KEYS, THROTTLE_RATES, TOPIC_CONFIG_KEYS

TOPIC, BROKER, LOGGER, METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND, SUBTRACT = range(4)


def resource(kind: int, name: str, keys: list[str] | None = None) -> dict[str, Any]:
    return {"resource_type": kind, "resource_name": name, "configuration_keys": keys}


def settings(result: Any) -> dict[str, Any]:
    assert result.error_code is ErrorCode.none, result
    return {config.name: config for config in result.configs}


def altered(*configs: tuple[str, int, str | None], kind: int = TOPIC, name: str = "a") -> dict[str, Any]:
    entries = [{"name": key, "config_operation": operation, "value": value} for key, operation, value in configs]
    return {"resource_type": kind, "resource_name": name, "configs": entries}


def handlers_with_topic() -> Handlers:
    handlers = Handlers(cluster_of(1, 2, 3))
    handlers.cluster.create_topic("a", 1, 3, retention_ms="1")
    handlers.cluster.configure(None, log_retention_ms="3", log_segment_bytes="77777")
    own = altered(("log.retention.ms", SET, "20"), kind=BROKER, name="1")
    response = handlers.ask("incremental_alter_configs", resources=[own])
    assert response.responses[0].error_code is ErrorCode.none
    return handlers


@pytest.mark.parametrize("version", versions_of("describe_configs")[1:])
def test_each_setting_says_where_it_comes_from(version: int) -> None:
    handlers = handlers_with_topic()
    wanted = [resource(TOPIC, "a"), resource(BROKER, "1"), resource(BROKER, "")]
    response = handlers.ask(
        "describe_configs", version, resources=wanted, include_synonyms=True, include_documentation=True
    )
    topic, broker, cluster = (settings(result) for result in response.results)
    assert set(topic) == set(TOPIC_CONFIG_KEYS)
    retention = topic["retention.ms"]
    assert (retention.value, retention.config_source, retention.read_only) == ("1", 1, False)
    assert [(synonym.name, synonym.value, synonym.source) for synonym in retention.synonyms] == [
        ("retention.ms", "1", 1),
        ("log.retention.ms", "20", 2),
        ("log.retention.ms", "3", 3),
        ("log.retention.ms", "1000000", 4),  # the broker's file
        ("log.retention.ms", "-1", 5),
    ]
    assert (topic["segment.bytes"].value, topic["segment.bytes"].config_source) == ("77777", 3)
    assert (topic["min.insync.replicas"].value, topic["min.insync.replicas"].config_source) == ("2", 5)
    assert (broker["log.retention.ms"].value, broker["log.retention.ms"].config_source) == ("20", 2)
    assert (broker["node.id"].value, broker["node.id"].config_source, broker["node.id"].read_only) == ("1", 4, True)
    assert broker["advertised.listeners"].value == "GRPC://localhost:9192,KAFKA://localhost:9092"
    assert broker["auto.create.topics.enable"].value == "true"
    assert broker["default.replication.factor"].value == "3"
    assert int(broker["offsets.topic.num.partitions"].value) > 0
    assert broker["offsets.topic.replication.factor"].value == "3"
    assert broker["transaction.state.log.replication.factor"].value == "3"
    assert broker["transaction.state.log.min.isr"].value == "2"
    assert {name: config.value for name, config in cluster.items()} == {
        "log.retention.ms": "3",
        "log.segment.bytes": "77777",
    }
    if version >= 3:
        assert (retention.config_type, topic["cleanup.policy"].config_type) == (_TYPES["long"], _TYPES["list"])
        assert broker["auto.create.topics.enable"].config_type == _TYPES["boolean"]
        assert broker["transaction.state.log.min.isr"].config_type == _TYPES["int"]
        assert all(config.documentation for config in (*topic.values(), *broker.values()))
        assert all(config.config_type for config in (*topic.values(), *broker.values()))


@pytest.mark.parametrize("owner", ["1", ""])
@pytest.mark.parametrize("name", sorted(THROTTLE_RATES))
def test_a_throttle_is_described_only_while_it_is_set(name: str, owner: str) -> None:
    handlers = Handlers(cluster_of(1, 2, 3))
    for operation, value, expected in ((SET, "1000", ["1000"]), (DELETE, None, [])):
        handlers.ask(
            "incremental_alter_configs", resources=[altered((name, operation, value), kind=BROKER, name=owner)]
        )
        (result,) = handlers.ask("describe_configs", resources=[resource(BROKER, "1", [name])]).results
        assert [config.value for config in result.configs] == expected


def test_values_are_told_as_they_are_understood_and_not_as_they_were_typed() -> None:
    typed = {"auto.create.topics.enable": "FALSE", "fetch.max.bytes": "+2000", "log.flush.interval.ms": " 07 "}
    handlers = Handlers(cluster_of(1, 2, 3), properties=PROPERTIES | typed)
    handlers.cluster.create_topic("a", 1, 3, unclean_leader_election_enable="True", cleanup_policy="delete, compact")
    response = handlers.ask("describe_configs", resources=[resource(TOPIC, "a"), resource(BROKER, "1")])
    topic, broker = (settings(result) for result in response.results)
    assert topic["unclean.leader.election.enable"].value == "true"
    assert topic["cleanup.policy"].value == "delete,compact"
    assert topic["flush.ms"].value == broker["log.flush.interval.ms"].value == "7"
    assert (broker["auto.create.topics.enable"].value, broker["fetch.max.bytes"].value) == ("false", "2000")


@pytest.mark.parametrize("version", versions_of("describe_configs")[1:])
def test_some_keys_without_synonyms_and_what_has_no_settings(version: int) -> None:
    handlers = handlers_with_topic()
    wanted = [
        resource(TOPIC, "a", ["retention.ms", "unknown"]),
        resource(TOPIC, "a", []),
        resource(TOPIC, "b"),
        resource(TOPIC, "b d"),
        resource(BROKER, "2"),
        resource(BROKER, "x"),
        resource(LOGGER, "2"),
        resource(METRICS, ""),
        resource(GROUP, ""),
        resource(0, "z"),
        resource(-7, "z"),
    ]
    response = handlers.ask("describe_configs", version, resources=wanted)
    some, everything, *others = response.results
    assert list(settings(some)) == ["retention.ms"]
    assert some.configs[0].synonyms == ()
    assert set(settings(everything)) == set(TOPIC_CONFIG_KEYS)
    assert [result.error_code.name for result in others] == [
        "unknown_topic_or_partition",
        "invalid_topic_exception",
        *["invalid_request"] * 7,
    ]
    assert [(result.resource_type, result.resource_name) for result in response.results] == [
        (each["resource_type"], each["resource_name"]) for each in wanted
    ]
    assert all(result.error_message and not result.configs for result in others)


@pytest.mark.parametrize("version", versions_of("describe_configs")[1:])
def test_a_group_goes_by_the_settings_of_its_broker(version: int) -> None:
    """`kafka-configs --describe --entity-type groups` asks for the settings of every group."""
    wanted = [resource(GROUP, "g"), resource(GROUP, "g", ["consumer.session.timeout.ms"])]
    response = handlers_with_topic().ask("describe_configs", version, resources=wanted, include_synonyms=True)
    everything, some = map(settings, response.results)
    assert {name: config.value for name, config in everything.items() if name.startswith("consumer.")} == {
        "consumer.assignment.interval.ms": "0",
        "consumer.heartbeat.interval.ms": "5000",
        "consumer.session.timeout.ms": "45000",
    }
    timeout = some["consumer.session.timeout.ms"]
    assert (timeout.config_source, timeout.read_only) == (5, False)
    assert [synonym.name for synonym in timeout.synonyms] == ["group.consumer.session.timeout.ms"]


@pytest.mark.parametrize("version", versions_of("incremental_alter_configs"))
def test_some_keys_are_altered(version: int) -> None:
    handlers = handlers_with_topic()
    handlers.cluster.create_topic("b", 1, 1)
    handlers.cluster.configure(None, log_cleanup_policy="delete")
    wanted = [
        altered(("retention.ms", DELETE, None), ("segment.ms", SET, "9"), ("cleanup.policy", APPEND, "compact")),
        altered(("segment.ms", SET, None), name="b"),
        altered(("log.retention.ms", DELETE, None), kind=BROKER, name="1"),
        altered(("log.retention.ms", SET, "4"), kind=BROKER, name=""),
        altered(("x", SET, "4"), name="unknown"),
        altered(("x", SET, "INFO"), kind=LOGGER, name="1"),
    ]
    offset = handlers.image.end_offset
    response = handlers.ask("incremental_alter_configs", version, resources=wanted, validate_only=True)
    expected = ["none", "invalid_request", "none", "none", "unknown_topic_or_partition", "invalid_config"]
    assert [each.error_code.name for each in response.responses] == expected
    assert handlers.image.end_offset == offset
    response = handlers.ask("incremental_alter_configs", version, resources=wanted)
    assert [each.error_code.name for each in response.responses] == expected
    assert [(each.resource_type, each.resource_name) for each in response.responses] == [
        (each["resource_type"], each["resource_name"]) for each in wanted
    ]
    assert handlers.image.topic_overrides("a") == {"segment.ms": "9", "cleanup.policy": "delete,compact"}
    assert handlers.image.broker_config(handlers.broker.broker_id)["log.retention.ms"] == "4"
    assert handlers.waits[-1] == handlers.image.end_offset


@pytest.mark.parametrize("name", ["1", ""])
def test_what_a_brokers_file_alone_can_set_is_refused_as_such(name: str) -> None:
    """Kafka refuses keys that cannot be changed dynamically. The controllers would report these as misspelt."""
    handlers = handlers_with_topic()
    own = altered(("log.dirs", SET, "/data"), ("log.cleaner.enable", SET, "1"), kind=BROKER, name=name)
    [response] = handlers.ask("incremental_alter_configs", resources=[own]).responses
    assert response.error_code is ErrorCode.invalid_request
    assert response.error_message.startswith("Cannot update these configs dynamically: log.cleaner.enable, log.dirs")
    misspelt = altered(("log.retention.msx", SET, "1"), kind=BROKER, name=name)
    of_topic = altered(("log.dirs", SET, "/data"))
    responses = handlers.ask("incremental_alter_configs", resources=[misspelt, of_topic]).responses
    assert [each.error_code for each in responses] == [ErrorCode.invalid_config] * 2


@pytest.mark.parametrize("version", versions_of("alter_configs"))
def test_all_keys_are_replaced(version: int) -> None:
    handlers = handlers_with_topic()
    wanted = [
        altered(("segment.ms", SET, "9")),
        altered(("segment.ms", SET, None), name="unknown"),
        altered(kind=BROKER, name=""),
    ]
    response = handlers.ask("alter_configs", version, resources=wanted)
    errors = [each.error_code.name for each in response.responses]
    assert errors == ["none", "unknown_topic_or_partition", "none"]
    assert handlers.image.topic_overrides("a") == {"segment.ms": "9"}
    assert handlers.image.cluster_config() == {}
    twice = [altered(("segment.ms", SET, "8")), altered(("segment.ms", SET, "7"))]
    response = handlers.ask("alter_configs", version, resources=twice)
    assert [each.error_code for each in response.responses] == [ErrorCode.invalid_request] * 2
    assert handlers.ask("alter_configs", version, resources=[]).responses == ()
    assert handlers.image.topic_overrides("a") == {"segment.ms": "9"}


def test_every_key_has_a_type_that_kafka_knows() -> None:
    for key in (*TOPIC_CONFIG_KEYS.values(), *CLUSTER_CONFIG_KEYS.values()):
        assert key.type in _TYPES, key


def test_what_is_asked_for_twice_is_answered_once_and_not_without_end(monkeypatch: pytest.MonkeyPatch) -> None:
    handlers = handlers_with_topic()
    for name in ("b", "c"):
        handlers.cluster.create_topic(name, 1, 3)
    wanted = [resource(TOPIC, name) for name in ("a", "b", "a", "x", "c", "x", "b")]
    results = handlers.ask("describe_configs", resources=wanted).results
    assert [result.resource_name for result in results] == ["a", "b", "x", "c"]
    a, b, _, c = results
    assert (settings(a)["retention.ms"].value, settings(b)["retention.ms"].value) == ("1", "20")
    assert b.configs == c.configs
    monkeypatch.setattr(describe_configs, "RESPONSE_BYTES_MAX", 2)
    results = handlers.ask("describe_configs", resources=wanted).results
    assert [result.error_code.name for result in results] == ["none", *["invalid_request"] * 3]


def test_topics_with_equal_settings_are_described_once(monkeypatch: pytest.MonkeyPatch) -> None:
    handlers = handlers_with_topic()
    for name, replication_factor in (("b", 3), ("c", 3), ("single", 1), ("d", 3)):
        handlers.cluster.create_topic(name, 1, replication_factor)
    wanted = [*(resource(TOPIC, name) for name in ("a", "b", "c", "single")), resource(TOPIC, "d", ["retention.ms"])]
    alone = [handlers.ask("describe_configs", resources=[topic]).results[0] for topic in wanted]
    described = []
    describe = ConfigDescriber.describe

    def noting(describer: ConfigDescriber, image: Any, kind: int, name: str, *options: Any) -> Any:
        described.append(name)
        return describe(describer, image, kind, name, *options)

    monkeypatch.setattr(ConfigDescriber, "describe", noting)
    assert list(handlers.ask("describe_configs", resources=wanted).results) == alone
    assert described == ["a", "b", "single", "d"]
