"""Settings of groups and brokers, log levels and subscriptions to client metrics, over the Kafka listener."""

import logging
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from harness.kafka_handlers import PROPERTIES, Handlers
from harness.metadata_cluster import check_round_trips, cluster_of
from klamm.controller.decisions import configs
from klamm.node.security import audit_trail

TOPIC, BROKER, LOGGER, METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND = range(3)
SESSION = "consumer.session.timeout.ms"
TLS = {
    "listeners": "GRPC://127.0.0.1:0,KAFKA://127.0.0.1:0",
    "listener.security.protocol.map": "KAFKA:SSL",
    "ssl.keystore.location": "/old.p12",
    "ssl.keystore.password": "old-secret",
}


def broker(properties: Mapping[str, str] = {}) -> Handlers:
    return Handlers(cluster_of(1, 2), properties={**PROPERTIES, **properties})


def change(kind: int, name: str, values: Mapping[str, str | None], operation: int = SET) -> dict[str, Any]:
    entries = [
        {"name": key, "config_operation": DELETE if value is None else operation, "value": value}
        for key, value in values.items()
    ]
    return {"resource_type": kind, "resource_name": name, "configs": entries}


def alter(handlers: Handlers, kind: int, name: str, values: Mapping[str, str | None], operation: int = SET) -> str:
    """The name of the error, and its message."""
    (result,) = handlers.ask("incremental_alter_configs", resources=[change(kind, name, values, operation)]).responses
    return f"{result.error_code.name}: {result.error_message}" if result.error_code else ""


def describe(handlers: Handlers, kind: int, name: str) -> dict[str, Any]:
    wanted = {"resource_type": kind, "resource_name": name, "configuration_keys": None}
    (result,) = handlers.ask("describe_configs", resources=[wanted], include_synonyms=True).results
    assert not result.error_code, result
    return {config.name: config for config in result.configs}


def sources(config: Any) -> list[tuple[str, str | None, int]]:
    return [(each.name, each.value, each.source) for each in config.synonyms]


def listed(handlers: Handlers, kind: int) -> list[str]:
    return [
        each.resource_name for each in handlers.ask("list_config_resources", resource_types=[kind]).config_resources
    ]


# --- topics ---


def test_a_topic_can_return_to_its_defaults_after_all_its_settings_were_written_back() -> None:
    handlers = broker()
    handlers.cluster.create_topic("orders")
    before = describe(handlers, TOPIC, "orders")
    assert alter(handlers, TOPIC, "orders", {name: config.value for name, config in before.items()}) == ""
    handlers.ask("alter_configs", resources=[change(TOPIC, "orders", {})])
    assert describe(handlers, TOPIC, "orders") == before


# --- groups ---


def test_a_group_has_its_own_value_before_those_of_the_broker() -> None:
    handlers, name = broker({"group.consumer.assignment.interval.ms": "4"}), "consumer.assignment.interval.ms"
    assert len(describe(handlers, GROUP, "g")) == 26
    assert alter(handlers, BROKER, "", {f"group.{name}": "3"}) == ""
    assert alter(handlers, GROUP, "g", {name: "1", SESSION: "50000", "streams.num.warmup.replicas": "3"}) == ""
    own, other = describe(handlers, GROUP, "g"), describe(handlers, GROUP, "other")
    assert (own[SESSION].value, own[SESSION].config_source, own[SESSION].read_only, len(own)) == ("50000", 8, False, 27)
    of_broker = f"group.{name}"
    assert sources(own[name]) == [(name, "1", 8), (of_broker, "3", 3), (of_broker, "4", 4), (of_broker, "0", 5)]
    assert (other[name].value, other[SESSION].value) == ("3", "45000")
    assert listed(handlers, GROUP) == ["g"]
    check_round_trips(handlers.cluster.state)
    handlers.ask("alter_configs", resources=[change(GROUP, "g", {})])
    assert listed(handlers, GROUP) == []


@pytest.mark.parametrize(
    ("key", "good", "bad"),
    [
        (SESSION, "60000", "60001"),
        (SESSION, "45000", "44999"),
        (SESSION, " 50000", "long"),
        ("consumer.heartbeat.interval.ms", "15000", "15001"),
        ("share.delivery.count.limit", "100", "101"),
        ("share.delivery.count.limit", "1", "0"),
        ("share.record.lock.duration.ms", "5000", "4999"),
        ("share.record.lock.duration.ms", "43200000", "43200001"),
        ("share.retry.backoff.max.ms", "604800000", "604800001"),
        ("share.auto.offset.reset", "by_duration:P1DT2.5S", "by_duration:PT"),
        ("share.isolation.level", "read_committed", "committed"),
        ("streams.num.standby.replicas", "2", "3"),
        ("streams.assignor.name", "sticky", "other"),
        ("streams.rack.aware.assignment.tags", "zone, rack", "zone,zone"),
        ("errors.deadletterqueue.topic.name", "", "__orders"),
        ("share.retry.backoff.ms", "1000", "-1"),
        ("share.acquire.mode", "record_limit", "strict"),
    ],
)
def test_values_of_groups_are_checked_as_by_kafka(key: str, good: str, bad: str) -> None:
    handlers = broker()
    assert alter(handlers, GROUP, "g", {key: good}) == ""
    assert alter(handlers, GROUP, "g", {key: bad}).startswith("invalid_config")
    expected = {key: good}
    if good.startswith("by_duration"):  # its look-ups may download records, which count against the author
        expected[f"{key}.author"] = " User:ANONYMOUS"
    assert handlers.image.group_overrides("g") == expected


def test_the_limits_for_groups_are_those_of_the_brokers_file() -> None:
    lenient = broker({"group.consumer.min.session.timeout.ms": "1"})
    assert "must be greater than consumer.heartbeat" in alter(lenient, GROUP, "g", {SESSION: "5000"})
    assert alter(lenient, GROUP, "g", {SESSION: "6000"}) == ""
    strict = Handlers(lenient.cluster)
    assert describe(strict, GROUP, "g")[SESSION].value == "45000"
    assert alter(strict, GROUP, "g", {"consumer.assignment.interval.ms": "1"}) == ""


def test_a_dead_letter_topic_that_cannot_work_is_refused() -> None:
    handlers, key, enable = broker(), "errors.deadletterqueue.topic.name", "errors.deadletterqueue.group.enable"
    handlers.cluster.create_topic("dlq.jobs")
    assert "is illegal" in alter(handlers, GROUP, "g", {key: "dlq.a b"})
    assert "must begin with 'dlq.'" in alter(handlers, GROUP, "g", {key: "jobs"})
    assert "does not exist: create it" in alter(handlers, GROUP, "g", {key: "dlq.missing"})
    assert f"give it the setting {enable}=true" in alter(handlers, GROUP, "g", {key: "dlq.jobs"})
    both = [change(GROUP, "g", {key: "dlq.jobs"}), change(TOPIC, "dlq.jobs", {enable: "true"})]
    assert not any(each.error_code for each in handlers.ask("incremental_alter_configs", resources=both).responses)
    both = [change(GROUP, "h", {key: "dlq.jobs"}), change(TOPIC, "dlq.jobs", {"cleanup.policy": "compact"})]
    assert "is compacted" in handlers.ask("incremental_alter_configs", resources=both).responses[0].error_message
    assert "is compacted" in alter(handlers, GROUP, "h", {key: "dlq.jobs"})
    assert alter(handlers, TOPIC, "dlq.jobs", {enable: None}) == ""
    assert alter(handlers, GROUP, "g", {"share.delivery.count.limit": "3"}) == ""  # other settings stay changeable
    lenient = {f"{key}.prefix": "", "errors.deadletterqueue.auto.create.topics.enable": "true"}
    assert alter(handlers, BROKER, "", lenient) == ""
    assert alter(handlers, GROUP, "g", {key: "missing"}) == ""


def test_names_of_groups_and_their_number_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(configs, "GROUPS_WITH_SETTINGS_MAX", 1)
    handlers, values = broker(), {SESSION: "50000"}
    assert "did you mean" in alter(handlers, GROUP, "g", {"consumer.sesion.timeout.ms": "1"})
    resources = [change(GROUP, name, values) for name in ("", "x" * 1001, "a", "b")]
    responses = handlers.ask("incremental_alter_configs", resources=resources).responses
    assert [each.error_code.name for each in responses] == [*["invalid_request"] * 2, "none", "policy_violation"]
    assert alter(handlers, GROUP, "a", {SESSION: "60000"}) == ""


@pytest.mark.parametrize(("kind", "key"), [(TOPIC, "flush.messages"), (GROUP, SESSION)])
def test_a_missing_name_is_an_invalid_request_whatever_the_value(kind: int, key: str) -> None:
    assert alter(broker(), kind, "", {key: "200000"}).startswith("invalid_request: Name a topic or group")


# --- brokers ---


def test_a_brokers_own_value_comes_before_the_clusters_and_its_files() -> None:
    handlers, name = broker({"max.connections": "4"}), "max.connections"
    assert alter(handlers, BROKER, "", {name: "3", "num.io.threads": "16"}) == ""
    assert alter(handlers, BROKER, "2", {name: "7"}) == ""
    assert describe(handlers, BROKER, "1")[name].value == "3"
    assert alter(handlers, BROKER, "1", {name: "2"}) == ""
    own = describe(handlers, BROKER, "1")[name]
    assert (own.value, own.config_source, own.read_only) == ("2", 2, False)
    assert sources(own) == [(name, "2", 2), (name, "3", 3), (name, "4", 4), (name, "20000", 5)]
    of_cluster = {key: each.value for key, each in describe(handlers, BROKER, "").items()}
    assert of_cluster == {name: "3", "num.io.threads": "16"}


@pytest.mark.parametrize(
    ("name", "key", "value", "why"),
    [
        ("1", "max.connections", "-1", "must be at least 0"),
        ("", "max.connections.per.ip", "0", "would lock out"),
        ("", "max.connections.per.ip.overrides", "10.0.0.1", "host:limit"),
        ("", "group.consumer.assignment.interval.ms", "15001", "must be between"),
        ("", "listener.name.other.max.connections", "1", "no such listener"),
        ("", "log.retention.hours", "1", "Cannot update"),
        ("1", "listeners", "KAFKA://127.0.0.1:1", "Cannot update"),
        ("1", "listener.name.nodes.ssl.keystore.location", "/a", "Cannot update"),
        ("1", "ssl.keystore.location", "/a", "only for one listener"),
        ("", "listener.name.kafka.ssl.keystore.password", "a", "name a broker"),
        ("2", "listener.name.kafka.ssl.keystore.password", "a", "the broker that they are for"),
        ("1", "listener.name.kafka.ssl.keystore.password", "${env:A}", "placeholder"),
        ("1", "listener.name.kafka.ssl.keystore.location", "/", "path of a file"),
        ("1", "listener.name.grpc.ssl.keystore.password", "a", "no effect"),
        ("1", "listener.name.kafka.ssl.client.auth", "required", "refuses all clients"),
        ("1", "principal.builder.class", "org.example.Builder", "runs no code"),
        ("1", "ssl.endpoint.identification.algorithm", "https", "only from a broker's file"),
        ("1", "listener.name.kafka.ssl.endpoint.identification.algorithm", "https", "only from a broker's file"),
        ("1", "sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512", "only from a broker's file"),
        ("1", "cordoned.log.dirs", "/data", "every directory"),
        ("", "log.cleaner.threads", "0", "does not stop compaction"),
    ],
)
def test_what_a_broker_could_not_use_is_not_stored(name: str, key: str, value: str, why: str) -> None:
    handlers = broker(TLS)
    error = alter(handlers, BROKER, name, {key: value, "log.retention.ms": "5"})
    assert error.startswith("invalid_request") and why in error
    assert not handlers.image.configured(BROKER)


@pytest.mark.parametrize("value", ["", None])
def test_a_refused_setting_can_be_emptied_or_deleted(value: str | None) -> None:
    assert alter(broker(), BROKER, "1", {"cordoned.log.dirs": value}) == ""


def test_passwords_are_never_shown(tmp_path: Path) -> None:
    handlers, store = broker(TLS), tmp_path / "new.p12"
    store.touch()
    location, password = (f"listener.name.kafka.ssl.keystore.{word}" for word in ("location", "password"))
    assert alter(handlers, BROKER, "1", {location: str(store), password: "new-secret"}) == ""
    described = describe(handlers, BROKER, "1")
    assert sources(described[location])[:2] == [(location, str(store), 2), ("ssl.keystore.location", "/old.p12", 4)]
    assert (described[password].is_sensitive, described[password].config_source) == (True, 2)
    of_nodes = described["listener.name.nodes.ssl.keystore.location"]
    assert (of_nodes.value, of_nodes.read_only) == (None, True)
    assert "-secret" not in repr(described)


def test_outcomes_of_the_broker_and_of_the_controllers_keep_their_order() -> None:
    wanted = [
        change(GROUP, "a", {SESSION: "50000"}),
        change(GROUP, "b", {SESSION: "1"}),
        change(LOGGER, "1", {}),
        *[change(GROUP, "twice", {SESSION: "1"})] * 2,
        change(GROUP, "c", {SESSION: "50000"}),
    ]
    errors = [each.error_code.name for each in broker().ask("incremental_alter_configs", resources=wanted).responses]
    assert errors == ["none", "invalid_config", "none", "invalid_request", "invalid_request", "none"]


# --- loggers ---


@pytest.fixture
def log(caplog: pytest.LogCaptureFixture) -> Iterator[pytest.LogCaptureFixture]:
    caplog.set_level(logging.INFO)
    yield caplog
    for name in ("klamm.broker.groups", audit_trail.logger.name):
        logging.getLogger(name).setLevel(logging.NOTSET)


def test_a_logger_follows_its_package_and_the_audit_trail_stays(log: pytest.LogCaptureFixture) -> None:
    handlers, module = broker(), logging.getLogger("klamm.broker.groups.coordinator")
    offset, changes = handlers.image.end_offset, {"root": "ERROR", "klamm.broker.groups": "DEBUG"}
    handlers.ask("incremental_alter_configs", resources=[change(LOGGER, "1", changes)], validate_only=True)
    assert describe(handlers, LOGGER, "1")["root"].value == "INFO"
    assert alter(handlers, LOGGER, "1", changes) == ""
    levels = describe(handlers, LOGGER, "1")
    assert (levels["root"].value, levels[module.name].value, levels["root"].config_source) == ("ERROR", "DEBUG", 6)
    assert module.isEnabledFor(logging.DEBUG)
    assert alter(handlers, LOGGER, "1", {"klamm.broker.groups": None}) == ""
    assert not module.isEnabledFor(logging.WARNING)
    assert sum("what=log_level" in message for message in log.messages) == 3
    assert (handlers.image.end_offset, listed(handlers, LOGGER)) == (offset, ["1", "2"])


def test_changes_of_log_levels_are_refused_as_by_kafka(log: pytest.LogCaptureFixture) -> None:
    handlers = broker()
    assert alter(handlers, LOGGER, "1", {"root": "ERROR", "nobody": "INFO"}).startswith("invalid_config")
    assert alter(handlers, LOGGER, "1", {"root": "LOUD"}).startswith("invalid_config")
    assert alter(handlers, LOGGER, "1", {"root": None}).startswith("invalid_request")
    assert alter(handlers, LOGGER, "1", {"root": "ERROR"}, APPEND).startswith("invalid_request")
    assert alter(handlers, LOGGER, "2", {"root": "ERROR"}).startswith("invalid_request")
    (result,) = handlers.ask("alter_configs", resources=[change(LOGGER, "1", {"root": "ERROR"})]).responses
    assert (result.error_code.name, logging.root.level) == ("invalid_request", logging.INFO)


# --- client metrics ---


def test_there_are_no_subscriptions_and_a_new_one_is_refused_with_the_reason() -> None:
    handlers = broker()
    refusal = alter(handlers, METRICS, "m", {"metrics": "*"})
    assert refusal.startswith("invalid_request") and "does not collect metrics" in refusal
    assert describe(handlers, METRICS, "m") == {}
    assert listed(handlers, METRICS) == []
    assert not handlers.ask("list_config_resources", 0).config_resources
