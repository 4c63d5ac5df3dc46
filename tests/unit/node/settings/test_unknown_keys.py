"""No key of a file is dropped in silence: it is honoured, named in the log, or refused with what to do."""

import pytest
from klamm.broker.settings.config import BROKER_DEFINITION, BrokerConfig
from klamm.controller.config import CONTROLLER_DEFINITION, ControllerConfig
from klamm.deploy.node.config import CombinedConfig
from klamm.node.settings.config_errors import ConfigErrors
from klamm.node.settings.kafka_names import KAFKA_BROKER_SETTINGS
from klamm.node.settings.kafka_properties import TRANSLATED
from klamm.node.settings.misspelt_protection import refuse_misspelt_protection
from klamm.node.settings.node_config import parse_properties
from klamm.node.settings.unsupported import UNSUPPORTED, Ignored, Refused, unsupported
from klamm.proto.errors import KafkaConfigurationError

FILE = {"node.id": "1", "log.dirs": "/data", "controller.quorum.voters": "1@localhost:9093"}
HONOURED = BROKER_DEFINITION.keys.keys() | CONTROLLER_DEFINITION.keys.keys() | TRANSLATED
ROLES = (BrokerConfig, ControllerConfig, CombinedConfig)
type Role = type[BrokerConfig] | type[ControllerConfig] | type[CombinedConfig]


def remarks(text: str, role: Role = CombinedConfig) -> tuple[str, ...]:
    return role.from_properties(FILE | parse_properties(text)).remarks


def refusal(text: str, role: Role = CombinedConfig) -> str:
    with pytest.raises(KafkaConfigurationError) as refused:
        remarks(text, role)
    return str(refused.value)


def with_fate(kind: type) -> list[str]:
    return sorted(name for name in KAFKA_BROKER_SETTINGS - HONOURED if isinstance(unsupported(name), kind))


def test_every_setting_of_kafka_has_exactly_one_fate() -> None:
    assert [name for name in KAFKA_BROKER_SETTINGS - HONOURED if unsupported(name) is None] == []
    assert HONOURED & UNSUPPORTED.keys() == set(), "take what is honoured out of unsupported.py"


@pytest.mark.parametrize("role", ROLES)
def test_one_line_names_all_that_is_ignored(role: Role) -> None:
    ignored = with_fate(Ignored)
    (line,) = remarks("".join(f"{name}=1\n" for name in ignored), role)
    assert line == f"these settings of Apache Kafka have no effect in Klamm: {', '.join(ignored)}"


@pytest.mark.parametrize("role", ROLES)
def test_one_message_names_all_that_is_refused(role: Role) -> None:
    refused = with_fate(Refused)
    lines = refusal("".join(f"{name}=other\n" for name in refused), role).splitlines()
    assert sorted(line.partition(":")[0] for line in lines) == refused


def test_a_refused_setting_may_ask_for_what_klamm_does_anyway() -> None:
    assert remarks("remote.log.storage.system.enable=False\ncreate.topic.policy.class.name=\nbroker.rack=") == ()


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize(
    ("name", "misleading", "harmless"),
    [
        ("cordoned.log.dirs", "/data", ""),
        ("cordoned.log.dirs", "*", ""),
        ("log.cleaner.threads", "0", "1"),
        ("confluent.log.placement.constraints", '{"version":1}', ""),
        ("confluent.tier.enable", "true", "false"),
        ("rsm.config.encryption.enabled", "true", "false"),
    ],
)
def test_a_value_that_promises_to_place_or_protect_records_is_refused(
    role: Role, name: str, misleading: str, harmless: str
) -> None:
    assert refusal(f"{name}={misleading}", role).startswith(f"{name}: ")
    remarks(f"{name}={harmless}\nconfig.strict.enable=true", role)


def test_keys_that_kafka_ignores_give_one_line() -> None:
    """Compose files give settings of clients to brokers. The nearest name is only told if it is near."""
    (line,) = remarks("max.request.size=1\nbuffer.memory=2\nnum.partition=3")
    assert line == (
        "these are not settings of a node, and have no effect: buffer.memory, max.request.size, num.partition (did you "
        "mean 'num.partitions'?)"
    )
    assert "security.protocol" in remarks("security.protocol=SSL\nsasl.mechanism=PLAIN")[0]


def test_a_strict_file_has_no_unknown_key() -> None:
    assert "did you mean 'broker.rack'" in refusal("config.strict.enable=true\nbroker.rak=a")


@pytest.mark.parametrize("meant", ["remote.log.backup.retention.ms", "remote.log.storage.url"])
def test_a_misspelt_setting_of_the_bucket_is_not_taken_for_one_of_kafkas(meant: str) -> None:
    assert f"did you mean {meant!r}" in refusal(f"config.strict.enable=true\n{meant[:-1]}=1")


@pytest.mark.parametrize(
    ("role", "line"),
    [
        (BrokerConfig, "auto.leader.rebalance.enable=false"),
        (ControllerConfig, "log.retention.hours=1"),
        (ControllerConfig, "ssl.client.auth=required"),
        (ControllerConfig, "num.workers=2"),
    ],
)
def test_a_setting_of_the_other_role_has_no_effect(role: Role, line: str) -> None:
    (remark,) = remarks(line, role)
    assert remark.endswith(f"have no effect: {line.partition('=')[0]}")


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("listener.security.protocol", "listener.security.protocol.map"),
        ("listeners.security.protocol.map", "listener.security.protocol.map"),
        ("node.sockets.dir", "node.socket.dir"),
    ],
)
def test_a_near_miss_of_a_security_setting_stops_the_start(written: str, meant: str) -> None:
    line = f"unknown key {written!r} protects nothing; did you mean {meant!r}?"
    assert refusal(f"{written}=a") == line


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("authorizer.class", "authorizer.class.name"),
        ("authoriser.class.name", "authorizer.class.name"),
        ("AUTHORIZER_CLASS_NAME", "authorizer.class.name"),
        ("ssl.client.authentication", "ssl.client.auth"),
        ("listener.name.kafka.ssl.clients.auth", "listener.name.kafka.ssl.client.auth"),
        ("listener.name.controller.ssl.client.aut", "listener.name.controller.ssl.client.auth"),
        ("listeners.name.kafka.ssl.client.auth", "listener.name.kafka.ssl.client.auth"),
        ("listener.name.KAFKA.ssl.client.auth", "listener.name.kafka.ssl.client.auth"),
        ("listener.name.kafak.sasl.enabled.mechanisms", "listener.name.kafka.sasl.enabled.mechanisms"),
        ("listener.names.kafka.plain.sasl.jaas.config", "listener.name.kafka.plain.sasl.jaas.config"),
        ("listener.name.controler.ssl.client.auth", "listener.name.controller.ssl.client.auth"),
    ],
)
def test_a_typo_that_would_leave_the_node_open_stops_its_start(role: Role, written: str, meant: str) -> None:
    line = f"unknown key {written!r} would leave this node open; did you mean {meant!r}?"
    assert refusal(f"{written}=a", role) == line
    assert line in refusal(f"{written}=a\n{meant}=", role)


@pytest.mark.parametrize("written", ["sasl.enabled.mechanism", "ssl.enabled.mechanisms"])
def test_a_near_miss_of_a_setting_of_sasl_stops_only_a_node_that_uses_sasl(written: str) -> None:
    """A compose file of kafka-ui has the second key, and no listener with logins."""
    line = f"unknown key {written!r} protects nothing; did you mean 'sasl.enabled.mechanisms'?"
    assert line in refusal(f"{written}=PLAIN\nlistener.security.protocol.map=KAFKA:SASL_PLAINTEXT")
    (remark,) = remarks(f"{written}=PLAIN")
    assert remark.endswith(f"have no effect: {written} (did you mean 'sasl.enabled.mechanisms'?)")


def test_a_near_miss_of_a_listeners_security_setting_stops_the_start() -> None:
    assert "did you mean 'sasl.enabled.mechanisms'?" in refusal("listener.name.kafka.sasl.enabled.mechanism=PLAIN")


def test_a_misspelt_list_of_secure_listeners_stops_the_start() -> None:
    with pytest.raises(KafkaConfigurationError, match="'listners' protects nothing"):
        BrokerConfig.from_properties({"node.id": "1", "log.dirs": "/data", "listners": "SASL_PLAINTEXT://:9092"})


def test_such_a_typo_beside_the_right_name_only_gets_a_warning() -> None:
    (line,) = remarks("authorizer.class=a\nauthorizer.class.name=none")
    assert "have no effect: authorizer.class (did you mean" in line


def test_a_listener_of_other_nodes_is_not_taken_for_such_a_typo() -> None:
    settings = {
        "listener.security.protocol.map": "CLIENTS1:SSL, CLIENTS2:SSL",
        "listener.name.clients2.ssl.client.auth": "required",
        "listener.name.outside.ssl.client.auth": "required",
    }
    errors = ConfigErrors()
    refuse_misspelt_protection(settings, ["CLIENTS1"], errors)
    assert not errors.faulty


def test_no_real_setting_is_taken_for_such_a_typo() -> None:
    names = {*BROKER_DEFINITION.keys, *CONTROLLER_DEFINITION.keys, *KAFKA_BROKER_SETTINGS}
    settings = {f"{prefix}{name}": "" for name in names for prefix in ("", "listener.name.kafka.")}
    errors = ConfigErrors()
    refuse_misspelt_protection(settings, ["KAFKA"], errors)
    assert not errors.faulty


def test_a_near_miss_beside_the_right_name_weakens_nothing() -> None:
    assert len(remarks("allow.everyone.if.no.acl.found=false\nallow.everyone.if.no.acls.found=false")) == 1


def test_a_setting_of_one_listener_shares_the_fate_of_the_general_one() -> None:
    assert remarks("listener.name.kafka.num.network.threads=9")[0].endswith("listener.name.kafka.num.network.threads")
    assert "runs no code" in refusal("listener.name.kafka.principal.builder.class=Own")


def test_a_stray_line_is_counted_but_not_shown() -> None:
    """It may be a part of a key or of a JAAS text that lacks a backslash."""
    (line,) = remarks('MIIEvQ==\nuser_admin="secret";')
    assert line.endswith("have no effect: lines without the name of a setting: 2")


def test_super_users_without_an_authorizer_get_a_warning() -> None:
    (line,) = remarks("super.users=User:admin")
    assert "restricts no client" in line
    (line,) = remarks("super.users=User:admin\nauthorizer.class.name=none")
    assert "every client may do everything" in line


def test_zookeepers_authorizer_checks_acls() -> None:
    config = CombinedConfig.from_properties(FILE | {"authorizer.class.name": "kafka.security.authorizer.AclAuthorizer"})
    assert config.broker.authorization.enabled and config.controller.authorization.enabled


@pytest.mark.parametrize("role", ROLES)
def test_a_file_for_zookeeper_is_told_about_controllers(role: Role) -> None:
    with pytest.raises(KafkaConfigurationError, match=r"^zookeeper.connect: Klamm has controllers[^\n]*$"):
        role.from_properties({"broker.id": "0", "log.dirs": "/data", "zookeeper.connect": "zoo:2181"})
    assert "zookeeper.connect" in remarks("zookeeper.connect=zoo:2181", role)[0]
